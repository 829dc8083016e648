//! Nodes of commit f71c7aaa that crashed while a rollback converted their rows back, as `scripts/record-retreats.sh`
//! recorded them. Level 4 notes the retreat in a text, and level 5 in the operation's report.

use std::time::Duration;

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};
use serde_json::Value;

use super::{
    WITHIN, assert_at_level,
    recorded::{Record, run},
};

const ROWS: u32 = 4000;

fn start(record: &Record, level: u32, options: NodeOptions) -> Node {
    let folder = record.path(&format!("level-{level}"));
    let node = record.start(options.data_dir(folder), Duration::ZERO);
    assert_at_level(&node, 5);
    node
}

/// The rollback is the newest operation.
fn rollback(node: &Node) -> Value {
    let operations = cli::run(&node.endpoint(), ["operation", "list", "--output", "json"]).json();
    operations.into_iter().max_by_key(|operation| operation["id"].as_u64()).unwrap()
}

fn wait_for_end(node: &Node) -> Value {
    wait_for("the rollback to end", WITHIN, || {
        Some(rollback(node)).filter(|operation| operation["state"] != "running")
    })
}

fn assert_prices(node: &Node, version: &str, price: u32) {
    assert_eq!(node.status()["shards"][0]["plugin"]["version"], version);
    assert_eq!(run(node, &format!("call shop 0,{ROWS},{price} --query")), format!("{ROWS}\n"));
}

#[test]
fn a_retreat_goes_on_and_converts_each_row_once() {
    let record = Record::new("retreats-0.3.0.tar.xz");
    for level in [4, 5] {
        let node = start(&record, level, NodeOptions::new());
        let ended = wait_for_end(&node);
        assert_eq!(ended["state"], "done", "{ended}");
        assert_prices(&node, "1.0.0", 3);
    }
}

#[test]
fn a_cancelled_retreat_says_that_rows_were_converted_and_keeps_their_values() {
    let record = Record::new("retreats-0.3.0.tar.xz");
    for level in [4, 5] {
        let hold = tempfile::NamedTempFile::new().unwrap();
        let failpoint = format!("trial=hold({})", hold.path().display());
        let node = start(&record, level, NodeOptions::new().env("RAFTKV_FAILPOINTS", failpoint));
        let target = format!("/admin/operation/{}?timeout=1", rollback(&node)["id"]);
        let cancelled = node.http().request("DELETE", &target, b"").unwrap();
        assert!(matches!(cancelled.status, 200 | 202), "{cancelled:?}");
        // The held trial keeps the retreat from finishing, and the cancellation does not wait for it.
        let ended = wait_for_end(&node);
        drop(hold);
        assert_eq!(ended["state"], "rolled_back", "{ended}");
        assert!(ended.to_string().contains("some rows were converted back"), "{ended}");
        assert_prices(&node, "2.0.0", 300);
    }
}
