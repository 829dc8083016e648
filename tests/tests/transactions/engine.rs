//! The effects of a transaction's calls, for a plugin that knows nothing of transactions.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, wait_for};
use serde_json::json;

use crate::fixture::{create_keyspace, key_in, post};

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
