//! Random seeds are equal on a shard's replicas, and nowhere else.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{ClusterOptions, NodeOptions};

/// A command or migration stores its seed; a command or query answers the stored one.
const DICE: &str = r#"(module (@custom "raftkv" "name=dice\nversion=1.0.0\nabi=1.1\nlayout=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func $run (param $draws i32)
      (loop $pull
        (if (i64.lt_s (call $next (i32.const 64) (i32.const 4096)) (i64.const 0)) (then (return)))
        (if (local.get $draws) (then
          (drop (call $context (i32.const 0) (i32.const 64)))
          (call $put (i32.const 0) (i32.const 0) (i32.const 32) (i32.const 32))))
        (drop (call $get (i32.const 0) (i32.const 0) (i32.const 32) (i32.const 32)))
        (call $respond (i32.const 32) (i32.const 32))
        (br $pull)))
    (func (export "apply") (export "migrate") (call $run (i32.const 1)))
    (func (export "query") (call $run (i32.const 0))))"#;

fn with(module: &str) -> NodeOptions {
    NodeOptions::new().shards(1).plugin_module(wat::parse_str(module).unwrap())
}

async fn seeds(client: &RaftKVClient) -> BTreeSet<Bytes> {
    let mut seeds = BTreeSet::new();
    for _ in 0..20 {
        assert!(seeds.insert(client.apply("k", "").await.unwrap()));
    }
    seeds
}

#[tokio::test]
async fn two_clusters_share_no_seed_of_a_command_or_a_migration() {
    let next = DICE.replace("1.0.0", "2.0.0").replace("layout=1", "layout=2");
    let next = wat::parse_str(next).unwrap();
    let mut all = BTreeSet::new();
    for _ in 0..2 {
        let node = with(DICE).start();
        let client = node.client().await;
        all.extend(seeds(&client).await);
        // Its way down draws another seed, so a rollback would lose the first.
        let activation = br#"{"version": "2.0.0", "shards": "all", "allow_breaking": true}"#;
        for (path, body) in
            [("/admin/plugin", &next[..]), ("/admin/plugin/dice/activate", activation)]
        {
            let answer = node.http().request("POST", path, body).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
        all.insert(client.query("k", "").await.unwrap());
    }
    assert_eq!(all.len(), 2 * 21);
}

#[tokio::test]
async fn replicas_and_replays_draw_the_same_seed() {
    let mut cluster = ClusterOptions::new().node(with(DICE)).start();
    let drawn = cluster.client().await.apply("k", "").await.unwrap();
    (0..3).for_each(|place| cluster.kill(place));
    cluster.launch_all();
    cluster.wait_until_ready();
    assert_eq!(cluster.client().await.query("k", "").await.unwrap(), drawn);
    cluster.assert_replicas_identical().await;
}
