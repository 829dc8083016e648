//! One node stays down during heavy writes to many shards. The logs retained for it stay within the
//! per-node budgets, whatever the number of shards, and no shard changes its leader.
//!
//! `RAFTKV_TEST_SHARDS` sets the number of shards (default: 24) and `RAFTKV_TEST_MIB` the amount
//! written (default: 192). From 4096 MiB on, the node's default budgets apply.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::BTreeMap,
    env, fs,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures::{StreamExt, stream};
use raft_kv_tests::{Cluster, ClusterOptions, Node, NodeOptions, eventually, files::files_below};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = 32 << 10;
/// Keys are overwritten, so the state stays bounded.
const KEYS: u64 = 8192;
const CALLERS: usize = 64;
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Log space is reclaimed periodically, so logs may exceed their budget by the writes of this
/// interval.
const GIVEN_BACK_WITHIN: Duration = Duration::from_secs(15);
/// The deadline for logs to shrink to their budget after the writes stop.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// The deadline for every shard to elect a new leader, on a busy machine.
const LED_WITHIN: Duration = Duration::from_secs(60);
/// A node's memory use without logs, caches and memtables.
const BASE_BYTES: u64 = 512 * MIB;

fn number(name: &str, usual: u64) -> u64 {
    env::var(name).map_or(usual, |text| text.parse().unwrap())
}

fn bytes_below(folder: &Path) -> u64 {
    let size = |file| fs::metadata(folder.join(file)).map_or(0, |metadata| metadata.len());
    files_below(folder).into_iter().map(size).sum()
}

/// The term of each group on a node, if all have a leader that lives.
fn terms(node: &Node) -> Option<BTreeMap<String, u64>> {
    let status = node.status();
    let shards = status["shards"].as_array()?;
    if shards.iter().any(|shard| ["", "node3"].contains(&shard["leader"].as_str().unwrap())) {
        return None;
    }
    let metrics = node.http().get("/metrics").ok()?.text();
    let terms = metrics.lines().filter_map(|line| line.strip_prefix("raftkv_raft_term{"));
    let terms = terms.map(|line| line.split_once("} ").unwrap());
    Some(terms.map(|(shard, term)| (shard.to_owned(), term.parse().unwrap())).collect())
}

fn cached_bytes(node: &Node) -> u64 {
    let metrics = node.http().get("/metrics").unwrap().text();
    let bytes = metrics.lines().find_map(|line| line.strip_prefix("raftkv_raft_cached_bytes "));
    bytes.unwrap().parse().unwrap()
}

async fn settled_terms(cluster: &Cluster) -> [BTreeMap<String, u64>; 2] {
    eventually("a leader for every shard", LED_WITHIN, async || {
        Some([terms(cluster.node(0))?, terms(cluster.node(1))?])
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stays_down_costs_the_others_no_more_than_their_bounds() {
    let shards = number("RAFTKV_TEST_SHARDS", 24);
    let written = number("RAFTKV_TEST_MIB", 192) * MIB;
    let (log, cache) = ((written / 4).min(1024 * MIB), (written / 16).min(256 * MIB));
    let settings = format!("[raft]\nnode-log-bytes = {log}\nnode-cache-bytes = {cache}\n");
    let node = NodeOptions::new().shards(shards as u32).config(&settings);
    let mut cluster = ClusterOptions::new().node(node.arg("--slots").arg("1024")).start();
    // Prevents leader transfers.
    cluster.stop_balancer();
    cluster.kill(2);
    let client = cluster.client().await;
    client.put("first", "v").await.unwrap();
    let before = settled_terms(&cluster).await;
    let began = Instant::now();
    let done = AtomicU64::new(0);
    let puts = stream::iter(0..written / VALUE_BYTES).map(|n| {
        let (client, done) = (&client, &done);
        async move {
            let value = vec![n as u8; VALUE_BYTES as usize];
            client.put(format!("key {}", n % KEYS), value).await.unwrap();
            done.fetch_add(VALUE_BYTES, Relaxed);
        }
    });
    let writing = puts.buffer_unordered(CALLERS).for_each(|()| async {});
    let (mut most_log, mut most_memory, mut most_cached) = (0, 0, 0);
    let watching = async {
        while done.load(Relaxed) < written {
            for place in [0, 1] {
                let node = cluster.node(place);
                most_log = most_log.max(bytes_below(&node.data_dir().join("raft")));
                most_memory = most_memory.max(node.resident_bytes());
                most_cached = most_cached.max(cached_bytes(node));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::join!(writing, watching);
    let took = began.elapsed();
    println!("{shards} shards, {} MiB written in {took:?}", written / MIB);
    println!("at most {} MiB of logs, {} MiB of memory", most_log / MIB, most_memory / MIB);
    assert_eq!(settled_terms(&cluster).await, before, "a shard has changed its leader");
    let meanwhile = written as f64 * GIVEN_BACK_WITHIN.div_duration_f64(took);
    assert!(most_log <= log + meanwhile as u64, "{} MiB", most_log / MIB);
    assert!(most_cached <= 2 * cache, "{} MiB of entries in memory", most_cached / MIB);
    assert!(most_memory <= BASE_BYTES + 2 * cache, "{} MiB", most_memory / MIB);
    eventually("the logs to be within their bound", SETTLED_WITHIN, async || {
        let logs = [0, 1].map(|place| bytes_below(&cluster.node(place).data_dir().join("raft")));
        logs.iter().all(|bytes| *bytes <= 2 * log).then_some(())
    })
    .await;
    cluster.restart(2);
    cluster.wait_until_ready();
    cluster.assert_replicas_identical().await;
}
