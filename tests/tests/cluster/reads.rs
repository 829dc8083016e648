//! Reads while a leader has stored a write and not published its index yet.

use std::{fs, path::PathBuf, time::Duration};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, workspace};
use tokio::task::JoinHandle;

const WITHIN: Duration = Duration::from_secs(30);

/// While this file exists, the node's applier blocks after its next write.
fn hold_file(cluster: &Cluster, place: usize) -> PathBuf {
    cluster.node(place).folder().join("hold")
}

fn start(nodes: usize, node: NodeOptions) -> Cluster {
    let node = node.shards(1).config("[limits]\nrequest-timeout-ms = 2500\n");
    let mut cluster = ClusterOptions::new().nodes(nodes).node(node).create();
    for place in 0..nodes {
        let point = format!("stored=hold({})", hold_file(&cluster, place).display());
        cluster.node_mut(place).add_env("RAFTKV_FAILPOINTS", point);
    }
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.stop_balancer();
    cluster
}

/// Puts `new` under `k`, and waits until the leader's applier has stored it and blocks.
async fn store(cluster: &Cluster, leader: usize) -> JoinHandle<()> {
    fs::write(hold_file(cluster, leader), "").unwrap();
    let mut connection = cluster.node(leader).http();
    // It may time out, and takes effect all the same.
    let put = tokio::task::spawn_blocking(move || drop(connection.request("PUT", "/kv/k", b"new")));
    eventually("the write to be stored", WITHIN, async || {
        (cluster.request(leader, "GET", "/kv/k?stale=true", "").text() == "new").then_some(())
    })
    .await;
    put
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_does_not_answer_with_less_than_was_read_at_the_leader() {
    let cluster = start(3, NodeOptions::new());
    cluster.client().await.put("k", "old").await.unwrap();
    let get = |place| cluster.request(place, "GET", "/kv/k", "");
    // This fills the row caches.
    (0..3).for_each(|place| assert_eq!(get(place).text(), "old"));
    let leader = cluster.leader_of("shard_0").await;
    let put = store(&cluster, leader).await;
    assert_eq!(get(leader).text(), "new");
    let answer = get((leader + 1) % 3);
    assert!(matches!(answer.status, 503 | 504) || answer.text() == "new", "{}", answer.text());
    fs::remove_file(hold_file(&cluster, leader)).unwrap();
    put.await.unwrap();
    (0..3).for_each(|place| assert_eq!(get(place).text(), "new"));
}

/// Uses stale reads, because a linearizable read would first advance the shard's time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_is_given_the_time_of_the_rows_that_it_reads() {
    const TTL: Duration = Duration::from_millis(1);
    // This version has no wakes, which would advance the time.
    let cluster =
        start(1, NodeOptions::new().plugin(workspace().join("tests/fixtures/kv-0.4.0.wasm")));
    let client = cluster.client().await;
    client.put_with_ttl("lease", "held", TTL).await.unwrap();
    let granted = std::time::Instant::now();
    let seen = async || {
        let pairs = client.scan("lease").stale().collect().await.unwrap();
        (cluster.request(0, "GET", "/kv/lease?stale=true", "").status, pairs.len())
    };
    assert_eq!(seen().await, (200, 1), "the shard's time stands still without writes");
    eventually("the TTL to pass", WITHIN, async || (granted.elapsed() > 20 * TTL).then_some(()))
        .await;
    let put = store(&cluster, 0).await;
    assert_eq!(seen().await, (404, 0));
    fs::remove_file(hold_file(&cluster, 0)).unwrap();
    put.await.unwrap();
}
