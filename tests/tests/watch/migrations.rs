//! The SDK's gradual steps and named timers, in built modules on a node.

use std::{ops::Range, thread, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};

use crate::fixture;

const LIMIT: Duration = Duration::from_secs(300);
/// The rows of one call, well within its fuel.
const PAGE: u64 = 5000;

/// Versions 1.0.0 to 3.0.0 of `fixtures/prices.rs`.
fn build_versions() -> Vec<Vec<u8>> {
    let build = |layout: u32, options: &str| {
        let source = include_str!("../../fixtures/prices.rs");
        let export = format!("raft_kv_sdk::plugin!(Shop, {options} layout: LAYOUT_{layout});");
        fixture::build("prices", &format!("{layout}.0.0"), &[source, &export].concat())
    };
    let error = build(1, "").unwrap_err();
    assert!(error.contains("plugin!(Machine, wake)"), "{error}");
    (1..=3).map(|layout| build(layout, "wake,").unwrap()).collect()
}

fn client(node: &Node, line: &str) -> Result<(), String> {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    if ran.code == 0 { Ok(()) } else { Err(ran.text() + &ran.stderr) }
}

fn post(node: &Node, target: &str, body: &[u8]) -> String {
    let response = node.http().request("POST", target, body).unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
    response.text()
}

fn pages(items: Range<u64>, price: u64) -> impl Iterator<Item = String> {
    let end = items.end;
    items.step_by(PAGE as usize).map(move |from| format!("{from},{},{price}", end.min(from + PAGE)))
}

fn set(node: &Node, items: Range<u64>, price: u64) {
    for page in pages(items, price) {
        post(node, "/apply/shop", page.as_bytes());
    }
}

fn count(node: &Node, items: Range<u64>, price: u64) -> u64 {
    let count = |page: String| post(node, "/query/shop", page.as_bytes()).parse::<u64>().unwrap();
    pages(items, price).map(count).sum()
}

fn wait_for_line(node: &Node, words: &str) {
    wait_for(words, LIMIT, || node.stderr().contains(words).then_some(()));
}

/// Converts one slot from euros to cents, with a kill in the middle. All items but the first and the
/// last cost 3 euros then.
fn convert_with_a_restart(versions: &[Vec<u8>], items: u64) -> Node {
    let mut node = NodeOptions::new().shards(1).plugin_module(versions[0].clone()).start();
    for module in &versions[1..] {
        post(&node, "/admin/plugin", module);
    }
    let (middle, last) = (items / 2, items - 1);
    set(&node, 0..items, 3);
    // Its conversion overflows, which holds the cursor there.
    set(&node, middle..middle + 1, u64::MAX);
    let refusal = client(&node, "plugin activate prices 2.0.0").unwrap_err();
    assert!(refusal.contains("overflow"), "{refusal}");
    client(&node, "plugin activate prices 2.0.0 --force --allow-breaking").unwrap();
    set(&node, last..items, 700);
    assert_eq!(count(&node, 0..middle, 300), middle);
    wait_for_line(&node, "the next row failed");
    wait_for("a warning of the stuck step", LIMIT, || {
        let shown = cli::run(&node.endpoint(), ["keyspace", "show", "default"]);
        (shown.text() + &shown.stderr).contains("gradual step").then_some(())
    });
    for command in ["status", "keyspace list"] {
        let warned = cli::run(&node.endpoint(), command.split(' ')).stderr;
        assert!(warned.contains("keyspace default: a timer or a gradual step"), "{warned}");
    }

    node.kill();
    node.restart();
    assert_eq!(count(&node, 0..middle, 300) + count(&node, middle + 1..last, 300), items - 2);
    let refusal = client(&node, "plugin activate prices 3.0.0").unwrap_err();
    assert!(refusal.contains("is still being converted to layout 2"), "{refusal}");

    // The first timer panics. Neither it nor the conversion holds up the second.
    post(&node, "/apply/shop", b"0");
    post(&node, "/apply/shop", b"501");
    wait_for("the second timer", LIMIT, || (count(&node, 0..1, 500) == 1).then_some(()));
    wait_for_line(&node, "failed, and is retried in 1 s");

    set(&node, middle..middle + 1, 300);
    wait_for_line(&node, "is converted to layout 2");
    assert_eq!((count(&node, 1..last, 300), count(&node, last..items, 700)), (items - 2, 1));
    node
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_gradual_step_serves_survives_a_kill_and_is_rolled_back() {
    let node = convert_with_a_restart(&build_versions(), 4096);
    client(&node, "plugin rollback prices").unwrap();
    assert_eq!([3, 5, 7].map(|euros| count(&node, 0..4096, euros)), [4094, 1, 1]);
}

#[test]
#[ignore = "converts 600,000 rows: make test-large"]
fn a_gradual_step_converts_a_slot_above_the_limit_of_a_switch() {
    let mut node = convert_with_a_restart(&build_versions(), 600_000);
    client(&node, "plugin activate prices 3.0.0").unwrap();
    assert_eq!(count(&node, 0..600_000, 300), 599_998);
    client(&node, "plugin rollback prices").unwrap();

    let endpoint = node.endpoint();
    let going_back =
        thread::spawn(move || cli::run(&endpoint, "plugin activate prices 1.0.0".split(' ')));
    wait_for_line(&node, "converts its rows back");
    node.kill();
    node.restart();
    going_back.join().unwrap();
    wait_for_line(&node, "runs prices 1.0.0");
    assert_eq!([3, 5, 7].map(|euros| count(&node, 0..600_000, euros)), [599_998, 1, 1]);
}

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn an_undo_reports_lost_values_however_long_the_list_of_breaks_is() {
    let node = NodeOptions::new().shards(1).start();
    for module in &build_versions()[..2] {
        post(&node, "/admin/plugin", module);
    }
    // The breaks of 32 shards with such names exceed a message.
    let name = "k".repeat(48);
    client(&node, &format!("keyspace create {name} --plugin prices --shards 32")).unwrap();
    for slot in 0..32 {
        let mut keys = (0..10_000).map(|number| format!("k{number}"));
        let key = keys.find(|key| raft_kv_proto::slot_of(key.as_bytes(), 32) == slot).unwrap();
        post(&node, &format!("/ks/{name}/apply/{key}"), b"0,1,150");
    }
    for canary in [0, 31] {
        // A canary without requests fails.
        let line = format!(
            "--keyspace {name} plugin activate prices 1.0.0 --allow-breaking --canary {name}.{canary} --canary-time 1s"
        );
        let said = client(&node, &line).unwrap_err();
        assert!(said.contains(&format!("partly undone: {name}.{canary} ")), "{said}");
    }
}
