//! The effects of transactions on a shard: messages, and rows that count as data.

use std::{fs, time::Duration};

use raft_kv_tests::{NodeOptions, wait_for};
use serde_json::json;
use tempfile::TempDir;

use crate::fixture::{create_keyspace, key_in, post, run};

const POSTMAN: &str = include_str!("../../fixtures/postman.wat");

#[test]
fn only_a_committed_transaction_writes_and_sends_messages() {
    let node = NodeOptions::new().shards(1).plugin_module(wat::parse_str(POSTMAN).unwrap()).start();
    let (low, high) = (key_in(0, "key"), key_in(15, "key"));
    for (keyspace, shards) in [("one", 1), ("two", 2)] {
        create_keyspace(&node, keyspace, "postman", shards);
        let transact = |text: &str, last: &str| {
            let calls = json!([
                {"key": low, "command": format!("+{text}")},
                {"key": low, "command": format!(">00+{text}")},
                {"key": low, "query": "?"},
                {"key": high, "command": last},
            ]);
            post(&node, &format!("/ks/{keyspace}/transact"), &json!({"calls": calls})).json()
        };
        assert_eq!(transact("refused", "!")["error"]["call"], 3);
        assert_eq!(transact("a", "+")["results"][2]["response"], "a");
        assert_eq!(transact("trapped", "?")["error"]["call"], 3);
        assert_eq!(transact("b", "+")["results"][2]["response"], "ab");
        // Messages arrive in order, so that of an aborted transaction would come before the last.
        let received = wait_for("the last message", Duration::from_secs(60), || {
            let answer = post(&node, &format!("/ks/{keyspace}/query/t"), &json!(0));
            Some(answer.text()).filter(|text| text.ends_with('b'))
        });
        assert_eq!(received, "ab");
    }
}

#[test]
fn the_locks_of_readers_do_not_block_a_restore() {
    let folder = TempDir::new().unwrap();
    let [hold, backup] =
        ["hold", "backup"].map(|name| folder.path().join(name).display().to_string());
    fs::write(&hold, "").unwrap();
    let points = format!("finish=refuse(held);recover=hold({hold})");
    let node =
        NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", &points).start();
    let (low, high) = (key_in(0, "held"), key_in(15, "held"));
    create_keyspace(&node, "old", "kv", 1);
    run(&node, &format!("--keyspace old put {low} saved"));
    run(&node, &format!("--keyspace old backup create {backup}"));
    create_keyspace(&node, "new", "kv", 2);
    let gets = json!({"operations": [{"get": {"key": low}}, {"get": {"key": high}}]});
    assert_eq!(post(&node, "/ks/new/kv-atomic", &gets).status, 200);
    assert!(run(&node, "shard locks").contains("new.0"));
    run(&node, &format!("--keyspace new restore {backup}"));
    assert_eq!(run(&node, "shard locks"), "no slot is locked\n");
    assert_eq!(run(&node, &format!("--keyspace new get {low}")).trim_end(), "saved");
}
