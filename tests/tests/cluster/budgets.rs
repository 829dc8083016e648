//! The log retained for a dead peer is bounded across all shards.

use std::{fs, time::Duration};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, files::files_below};
use tokio::task::JoinSet;

/// The budget for the logs of all shards.
const LOG_BYTES: usize = 16 << 20;
/// The folder also holds truncated and rewritten entries that are not reclaimed yet.
const FOLDER_BYTES: u64 = 4 * LOG_BYTES as u64;
const VALUE_BYTES: usize = 64 << 10;
const VALUES: usize = 1600;
const WITHIN: Duration = Duration::from_secs(30);

fn raft_bytes(cluster: &Cluster, place: usize) -> u64 {
    let folder = cluster.node(place).data_dir().join("raft");
    let bytes = |file| fs::metadata(folder.join(file)).map_or(0, |found| found.len());
    files_below(&folder).into_iter().map(bytes).sum()
}

async fn terms(cluster: &Cluster, place: usize) -> Vec<u64> {
    let status = cluster.status(place).await;
    status.shards.iter().map(|shard| shard.term).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_kept_for_a_dead_node_is_bounded_over_all_shards() {
    let settings = format!("[raft]\nnode-log-bytes = {LOG_BYTES}\n");
    let node = NodeOptions::new().shards(8).config(&settings);
    let mut cluster = ClusterOptions::new().node(node).start();
    // A leader transfer would change a term.
    cluster.stop_balancer();
    cluster.kill(2);
    let client = cluster.client().await;
    // These writes wait until every shard has a leader.
    for number in 0..200 {
        client.put(format!("k{number}"), "v").await.unwrap();
    }
    let before = terms(&cluster, 0).await;
    let mut callers = JoinSet::new();
    for caller in 0..8 {
        let client = client.clone();
        callers.spawn(async move {
            for number in 0..VALUES / 8 {
                client.put(format!("k{caller}-{number}"), vec![7; VALUE_BYTES]).await.unwrap();
            }
        });
    }
    while callers.join_next().await.transpose().unwrap().is_some() {}
    assert_eq!(terms(&cluster, 0).await, before, "no leader was lost meanwhile");
    eventually("the logs to be truncated", WITHIN, async || {
        (0..2).all(|place| raft_bytes(&cluster, place) <= FOLDER_BYTES).then_some(())
    })
    .await;
    cluster.restart(2);
    cluster.wait_until_ready();
    cluster.assert_replicas_identical().await;
}
