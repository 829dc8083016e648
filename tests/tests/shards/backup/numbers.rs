//! Versions and generations after restores.

use std::collections::BTreeSet;

use raft_kv_client::{RaftKVClient, Version};
use raft_kv_tests::{Node, NodeOptions};

use super::{backup, restore};

/// The versions of twenty puts of one key.
async fn write(client: &RaftKVClient) -> Vec<Version> {
    let mut versions = Vec::new();
    for _ in 0..20 {
        versions.push(client.put("key", "value").await.unwrap());
    }
    versions
}

/// The generation that all shards of a node have.
fn generation(node: &Node) -> u64 {
    let status = node.status();
    let shards = status["shards"].as_array().unwrap();
    assert!(shards.iter().all(|shard| shard["generation"] == shards[0]["generation"]), "{status}");
    u64::from_str_radix(shards[0]["generation"].as_str().unwrap(), 16).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_in_a_chain_has_higher_versions_and_its_own_generation() {
    let (first, folders) = (Node::start(), tempfile::tempdir().unwrap());
    let folder = |cluster: usize| folders.path().join(cluster.to_string());
    let client = first.client().await;
    client.put("key", "value").await.unwrap();
    backup(&client, &folder(0), None).await;
    let mut lost = write(&client).await;
    let mut generations = BTreeSet::from([0]);
    // The same backup twice, and then twice that of a restored cluster.
    for (cluster, from) in (1..).zip([0, 0, 2, 2]) {
        let node = NodeOptions::new().shards(3).start();
        let client = node.client().await;
        restore(&client, &folder(from)).await.unwrap();
        backup(&client, &folder(cluster), None).await;
        let versions = write(&client).await;
        assert!(versions[0].0 > lost[19].0, "cluster {cluster}: {versions:?} after {lost:?}");
        assert!(generations.insert(generation(&node)), "cluster {cluster}: {generations:?}");
        lost = versions;
    }
    assert_eq!(generation(&first), 0);
}

/// Answers each command and query with the generation in its context.
const GENERATION: &str = r#"(module (@custom "raftkv" "name=generation\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
      (loop $pull
        (if (i64.lt_s (call $next (i32.const 64) (i32.const 64)) (i64.const 0)) (then (return)))
        (drop (call $context (i32.const 0) (i32.const 64)))
        (call $respond (i32.const 24) (i32.const 8))
        (br $pull))))"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_reads_the_generation_which_outlasts_a_crash() {
    let mut node = NodeOptions::new().plugin_module(wat::parse_str(GENERATION).unwrap()).start();
    let (client, folder) = (node.client().await, tempfile::tempdir().unwrap());
    assert_eq!(client.apply("key", "").await.unwrap(), [0; 8][..]);
    backup(&client, folder.path(), None).await;
    restore(&client, folder.path()).await.unwrap();
    let read = client.apply("key", "").await.unwrap();
    assert_ne!(read, [0; 8][..]);
    assert_eq!(read, generation(&node).to_le_bytes()[..]);
    node.kill();
    node.restart();
    assert_eq!(client.query("key", "").await.unwrap(), read);
}
