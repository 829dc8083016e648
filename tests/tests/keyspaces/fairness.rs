//! A keyspace that burns all its fuel stops no other.

use std::time::Duration;

use raft_kv_client::{Error, NewKeyspace, PluginErrorKind, RaftKVClient};
use raft_kv_tests::{Metrics, Node, NodeOptions, eventually};
use tokio::task::JoinSet;

const WITHIN: Duration = Duration::from_secs(60);
const SETTINGS: &str = "
[limits]
long-reads = 8
request-timeout-ms = 600000
[raft]
proposal-bytes = 16777216
";

/// A plugin whose commands and queries run out of fuel. Divisions take long for the fuel that they cost.
pub fn endless() -> Vec<u8> {
    let divisions = "(i64.div_u (i64.load (i32.const 0)))".repeat(8);
    let text = format!(
        r#"(module
    (@custom "raftkv" "name=endless\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (memory (export "memory") 17)
    (data (i32.const 0) "\01")
    (func (export "apply") (export "query")
        (br_if 0 (i64.lt_s (call $next (i32.const 1024) (i32.const 1048576)) (i64.const 0)))
        (loop $again (i32.const 8) (i64.load (i32.const 8)) {divisions} (i64.store) (br $again))))"#
    );
    wat::parse_str(text).unwrap()
}

/// Waits until the node has refused a request at a bound.
async fn wait_for_refusal(node: &Node, bound: &str) {
    let label = format!("bound=\"{bound}\"");
    eventually(bound, WITHIN, async || {
        (Metrics::of(node).sum("raftkv_bound_reached_total", &[&label]) > 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_are_served_while_a_keyspace_with_many_shards_has_minutes_of_work_waiting() {
    let node = NodeOptions::new().default_plugin().shards(1).config(SETTINGS).start();
    let connect = async |timeout| {
        let builder = RaftKVClient::builder().endpoints([node.endpoint()]);
        builder.request_timeout(timeout).connect().await.unwrap()
    };
    let (client, greedy) = (connect(WITHIN).await, connect(10 * WITHIN).await);
    let admin = client.admin();
    admin.upload(endless()).await.unwrap();
    let endless = |name: &str, fuel| NewKeyspace::new(name).plugin("endless").fuel(fuel);
    for keyspace in [
        endless("writer", 4_000_000_000).shards(32),
        endless("reader", 100_000_000),
        endless("costly", 10_000_000),
    ] {
        admin.create_keyspace(keyspace).await.unwrap();
    }

    let mut writes = JoinSet::new();
    for key in 0..300 {
        let writer = greedy.keyspace("writer");
        writes.spawn(async move { writer.apply(key.to_string(), vec![0; 64 << 10]).await });
    }
    wait_for_refusal(&node, "proposal-bytes").await;
    let mut reads = JoinSet::new();
    for _ in 0..12 {
        let reader = connect(10 * WITHIN).await.keyspace("reader");
        let queries = async move {
            futures::future::join_all((0..200).map(|_| reader.query("key", ""))).await
        };
        reads.spawn(queries);
    }
    wait_for_refusal(&node, "long-reads").await;

    admin.create_keyspace(NewKeyspace::new("cache").slots(1)).await.unwrap();
    // HTTP shows a refusal, which the client library would retry.
    let mut http = node.http();
    for keyspace in ["default", "cache"].repeat(3) {
        let put = http.request("PUT", &format!("/ks/{keyspace}/kv/key"), &[7; 128 << 10]).unwrap();
        assert_eq!(put.status, 200, "{}", put.text());
        let scan = http.get(&format!("/ks/{keyspace}/kv?prefix=key")).unwrap();
        assert_eq!(scan.status, 200, "{}", scan.text());
        let costly = client.keyspace("costly");
        for ran in [costly.apply("key", "").await, costly.query("key", "").await] {
            assert!(
                matches!(ran, Err(Error::Plugin { kind: PluginErrorKind::OutOfFuel, .. })),
                "{ran:?}"
            );
        }
    }
    let status = node.status();
    let shards = status["shards"].as_array().unwrap().iter();
    let behind = shards.filter(|one| one["applied_index"].as_u64() < one["commit_index"].as_u64());
    assert!(behind.count() > 1, "the others have overtaken nothing: {status}");
}
