//! Messages and outside calls: on a node, in the test kit, and in the build.

use std::{collections::BTreeMap, fs, thread, time::Duration};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::{MockEndpoint, NodeOptions, wait_for, workspace};

use super::Project;
use crate::{objects::client, stdout_of};

/// The note that each of the probe's ways leaves.
const NOTES: &str = include_str!("messages/notes.json");

/// Builds a source as `NAME.wasm`, and gives the imports for messages that it has.
fn build(project: &Project, name: &str, source: &str) -> Vec<&'static str> {
    project.write(source);
    stdout_of(&mut project.tool("build"));
    let module = fs::read(project.folder.join("target/probe.wasm")).unwrap();
    fs::write(project.folder.join(name).with_extension("wasm"), &module).unwrap();
    let text = String::from_utf8_lossy(&module);
    let is_imported =
        |name: &&str| text.contains(&format!("raftkv_v1{}{name}", name.len() as u8 as char));
    ["send_for", "origin"].into_iter().filter(is_imported).collect()
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn messages_end_alike_on_a_node_and_in_the_kit() {
    let project = Project::new("probe");
    assert!(build(&project, "plain", include_str!("messages/plain.ts")).is_empty());
    assert_eq!(build(&project, "probe", include_str!("messages/probe.ts")), ["send_for", "origin"]);
    let write = |file: &str, text: &str| fs::write(project.folder.join(file), text).unwrap();
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    write("tests/notes.json", NOTES);
    write("tests/probe.test.ts", include_str!("messages/probe.test.ts"));
    thread::scope(|scope| {
        scope.spawn(|| stdout_of(&mut project.tool("test")));
        on_a_node(&project);
    });
    write("commands.txt", r#"run {"how":"moved"}"#);
    let shown = stdout_of(&mut project.tool("test probe.wasm"));
    assert!(shown.contains(r#"to "GET /302" at the endpoint api with the callback"#), "{shown}");
}

fn on_a_node(project: &Project) {
    let api = MockEndpoint::start(|request: &Request| {
        let response = Response::new(request.path[1..].parse().unwrap());
        let kind = request.header("content-type").unwrap_or_default();
        Some(response.with_header("X-Type", kind).with_body(request.body.clone()))
    });
    let node =
        NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", "")).start();
    let endpoint = node.endpoint();
    let run = |words: &str| client(&endpoint, words);
    stdout_of(&mut project.tool(&format!("deploy probe.wasm --endpoints {endpoint}")));
    run("keyspace create other --plugin probe");
    run("keyspace create jobs --plugin queue");
    run("put old value");
    for grantee in ["--to other", "--to jobs", "--to default", "--endpoint api"] {
        run(&format!("keyspace grant probe {grantee}"));
    }
    let notes: BTreeMap<String, String> = serde_json::from_str(NOTES).unwrap();
    for how in notes.keys() {
        run(&format!("--keyspace probe object call {how} run how={how}"));
    }
    for (how, expected) in notes {
        let noted = wait_for(&how, Duration::from_secs(60), || {
            let noted = run(&format!("--keyspace probe object call {how} noted"));
            let noted: String = serde_json::from_str(&noted).unwrap();
            (noted == expected || !expected.starts_with(&noted)).then_some(noted)
        });
        assert_eq!(noted, expected, "{how}");
    }
    let stored = run("scan greeting") + &run("scan old");
    assert!(stored.contains("hello") && !stored.contains("old"), "{stored}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_shop_passes_its_tests() {
    let project = Project::new("shop");
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    for file in ["src/index.ts", "tests/shop.test.ts"] {
        fs::copy(workspace().join("plugins/shop-ts").join(file), project.folder.join(file))
            .unwrap();
    }
    stdout_of(&mut project.tool("test"));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_build_names_mistakes_in_messages() {
    let of_types = [
        ("a(cx: Cx) { cx.to(Cart, 'k').nothing(); }", "'nothing' does not exist"),
        ("b(cx: Cx) { cx.to(Cart, 'k').add('2'); }", "'string' is not assignable"),
        ("c(cx: Cx) { cx.to(Cart, 'k').reply(this.got, 1).add(2); }", "is not callable"),
        ("d(cx: Cx) { cx.to(Cart, 'k').reply(this.got); }", "[count: number]"),
        ("e(cx: Cx) { cx.http('api').reply(this.got, 1).get('/'); }", "is not assignable"),
        ("f(cx: QueryCx) { cx.http('api').get('/'); }", "'http' does not exist"),
        ("g(cx: Cx): number { return cx.to(Cart, 'k').add(2); }", "gives no result"),
        ("h(cx: Cx) { cx.to('Cart', 'k'); }", "Name the class itself"),
    ];
    let of_the_builder = [
        ("a(cx: Cx) { cx.to(Stock, 'k').take(); }", "Stock is no object type"),
        ("b(cx: Cx) { cx.to(Cart, 'k').after(5); }", "this sends nothing"),
        ("c(cx: Cx) { cx.to(Cart, 'k').reply(() => {}).add(2); }", "so it is a method"),
        ("d(cx: Cx) { cx.to(Cart, 'k').reply(this.d).add(2); }", "declare a callback as"),
        ("e(cx: Cx, outcome: Outcome) {}", "only outcomes call a callback"),
        ("/** @message */ f() {}", "a handler is a command"),
        ("g(cx: Cx) { cx.http('pay/ments').get('/'); }", "is no name of a keyspace"),
        ("/* @message */ h(cx: Cx) {}", "clients could call this"),
    ];
    let project = Project::new("shop");
    let head =
        "import type { Cx, Outcome, QueryCx } from 'raftkv-plugin'; class Stock { take() {} }
        export default class Cart { add(cx: Cx, count: number) { return count; }
        private got(cx: Cx, outcome: Outcome<string>, count: number) {}";
    project.assert_mistakes(head, &of_types);
    project.assert_mistakes(head, &of_the_builder);

    let unrelated = "a(cx: Cx): void { cx.http('api').get('/'); return cx.timer('t').cancel(); }";
    project.write(&format!("{head} {unrelated} }}"));
    let said = String::from_utf8(project.tool("build").output().unwrap().stderr).unwrap();
    assert!(said.contains("to type 'void'") && !said.contains(".reply"), "{said}");
}
