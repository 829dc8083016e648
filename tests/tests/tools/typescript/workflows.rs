//! Workflows, end users and webhooks: on a node, in the test kit, and in the build.

use std::{fs, thread, time::Duration};

use raft_kv_tests::{NodeOptions, wait_for};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const TRIPS: &str = include_str!("workflows/trips.ts");

#[test]
#[ignore = "needs other tools: make test-tools"]
fn workflows_run_in_the_kit_and_on_a_node() {
    let project = Project::new("trips");
    project.write(TRIPS);
    stdout_of(&mut project.tool("build"));
    let write = |file: &str, text: &str| fs::write(project.folder.join(file), text).unwrap();
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    write("tests/trips.test.ts", include_str!("workflows/trips.test.ts"));
    let patch = "if (wf.patched('ask')) await wf.to(Hotel, 'inn').free(); const held";
    let changed = TRIPS.replace("[reserve(wf, how)", "[reserve(wf, 'inn')");
    let changed = changed.replace("const held", patch).replace("signal<Int>", "signal<1 | 2>");
    write("tests/changed.ts", &changed);
    thread::scope(|scope| {
        scope.spawn(|| stdout_of(&mut project.tool("test")));
        on_a_node(&project);
    });
}

fn on_a_node(project: &Project) {
    let node = NodeOptions::new().shards(1).start();
    let endpoint = node.endpoint();
    let run = |words: &str| client(&endpoint, words);
    stdout_of(&mut project.tool(&format!("deploy target/trips.wasm --endpoints {endpoint}")));
    run("keyspace create other --plugin trips");
    run("keyspace grant trips --to other");
    run("keyspace grant trips --to default");
    run(r#"--keyspace trips object call a begin ways=["answers","out"]"#);
    let ended = |name: &str| {
        wait_for(name, Duration::from_secs(60), || {
            let state = run(&format!("--keyspace trips object call a progress run={name}"));
            Some(serde_json::from_str::<Value>(&state).unwrap())
                .filter(|run| run["status"] != "running" || !run["error"].is_null())
        })
    };
    assert_eq!(ended("answers")["result"], json!([0, true, 1, 1, [49], 200]));
    assert_eq!(ended("out")["error"]["name"], "held");
}

const OF_TYPES: &[(&str, &str)] = &[
    ("static async a(wf: Workflow) { this.sum++; }", "A workflow has no fields"),
    ("static async b(wf: Workflow) { await wf.to(Cart, 'k').hidden(); }", "calls a public method"),
    ("static async c(wf: Workflow) { await wf.to(Cart, 'k').add('2'); }", "is not assignable"),
    ("d(cx: Cx) { Cart.pay(cx, 1); }", "Begin a workflow with `cx.start("),
    ("e(cx: Cx) { cx.start('run', 'pay'); }", "Name a `static async` method"),
    ("f(cx: Cx) { cx.start('run', Cart.pay, '1'); }", "is not assignable"),
    ("g(cx: QueryCx) { cx.cancel('run'); }", "Only a command can"),
    ("static async h(wf: Workflow) { await fetch('/'); }", "`wf.http(name)`"),
];

const OF_THE_BUILDER: &[(&str, &str)] = &[
    ("async a(wf: Workflow) {}", "`static async name(wf: Workflow"),
    ("b(cx: Cx) { cx.start('run', async () => {}); }", "resumed by its workflow's name"),
    ("c(cx: Cx) { cx.start('run', Other.pay); }", "no workflow of Cart"),
    ("d(cx: Cx) { cx.signal('run', 'payed'); }", "warning: no workflow of this class awaits"),
    ("static async e(wf: Workflow) { wf.sleep(1); }", "write `await`"),
    ("static async f(wf: Workflow) { [1].forEach((n) => wf.sleep(n)); }", "awaits nothing"),
    ("static async g(wf: Workflow) { await [1].map((n) => wf.sleep(n)); }", "Promise.all"),
    ("static async h(wf: Workflow) { await wf.to(Cart, 'k'); }", "this is no step"),
    ("static async i(wf: Workflow) { await wf.restart(); }", "`return wf.restart"),
    ("static async j(wf: Workflow, n: number) { return wf.restart('1'); }", "(n: number)"),
    ("static async k(wf: Workflow) { await wf.signal<string>('paid'); }", "has another type"),
    ("static async l(wf: Workflow) { return wf.http('api').get('/'); }", "use its `status`"),
    (
        "static async m(wf: Workflow) { try {} catch (e) { if (e instanceof Conflict) return; } }",
        "`instanceof StepRefused`",
    ),
    ("static async v(wf: Workflow, undo: (() => void)[]) {}", "mark a helper `private`"),
    ("static async w(wf: Workflow) { await wf.http('api').get('pay'); }", "a path begins with /"),
    ("/** @web */ static async n(wf: Workflow) {}", "such a method can start a workflow"),
    ("/** @web */ private o() {}", "needs a public method"),
    ("/* @web */ p() {}", "write exactly `/** @web */`"),
    ("/** Never make this @web */ q() {}", "within a sentence"),
    ("/** @webhook */ r(cx: Cx, id: string) {}", "declare a webhook as"),
    ("s(cx: Cx, request: WebhookRequest) {}", "write `/** @webhook */`"),
    ("/** @webhook */ t(cx: Cx) { cx.to(Cart, 'k').t(); }", "only its webhook calls"),
];

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_build_names_mistakes_in_workflows_and_marks() {
    let project = Project::new("shop");
    let head = "import { Conflict, type Cx, type QueryCx, type WebhookRequest, type Workflow } from 'raftkv-plugin';
        class Other { static async pay(wf: Workflow) {} }
        export default class Cart { sum = 0; add(cx: Cx, count: number) {} private hidden() {}
        static async pay(wf: Workflow, sum: number) { await wf.signal<Date>('paid'); }";
    project.assert_mistakes(head, OF_TYPES);
    project.assert_mistakes(head, OF_THE_BUILDER);
}
