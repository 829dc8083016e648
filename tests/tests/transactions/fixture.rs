//! Requests over HTTP, which nothing retries, and keys in chosen shards.

use raft_kv_proto::slot_of;
use raft_kv_tests::{Node, cli, http::Response};
use serde_json::Value;

/// The slots of a keyspace from [`create_keyspace`]. Its shards have equal ranges of them, in order.
pub const SLOTS: u32 = 16;

/// The output of a command of `raft-kv-client` that has to succeed.
#[track_caller]
pub fn run(node: &Node, words: &str) -> String {
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    ran.text()
}

#[track_caller]
pub fn create_keyspace(node: &Node, name: &str, plugin: &str, shards: u32) {
    run(
        node,
        &format!("keyspace create {name} --plugin {plugin} --slots {SLOTS} --shards {shards}"),
    );
}

/// A key with this prefix in one of the [`SLOTS`].
pub fn key_in(slot: u32, prefix: &str) -> String {
    let mut keys = (0..10_000).map(|number| format!("{prefix}{number}"));
    keys.find(|key| slot_of(key.as_bytes(), SLOTS) == slot).unwrap()
}

pub fn post(node: &Node, target: &str, body: &Value) -> Response {
    node.http().request("POST", target, body.to_string().as_bytes()).unwrap()
}
