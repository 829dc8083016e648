//! A hostile client runs beside honest ones on three nodes: no node exits, no shard halts, memory
//! stays bounded, and honest clients see no error. Their latency is checked only if a duration is
//! given, because a short run beside other tests is too noisy.
//!
//! `make hostile MINUTES=30` starts a long run. `RAFTKV_TEST_HOSTILE_SECONDS` sets the duration
//! (default: 20), `RAFTKV_TEST_ATTACKS` the attacks (such as `silent,uploads`; default: all), and
//! `RAFTKV_TEST_CALLERS` the number of honest callers (default: 4). `RAFTKV_TEST_ANY_LATENCY`
//! disables the latency check.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod attacks;
mod honest;
mod plugin;

use std::{
    env,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use attacks::{ATTACKS, Target};
use honest::{Honest, Latencies};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, sized};
use serde_json::json;
use tokio::{task::JoinSet, time::sleep};

/// The most memory that a node may use.
const MEMORY: u64 = 1536 << 20;
/// Honest clients may wait this many times as long as before, at the 99th percentile.
const TIMES_AS_LONG: u32 = 5;
/// The time before the attack is a quarter of the attack's, and at most this.
const LONGEST_CALM: Duration = Duration::from_secs(60);
/// Requests during the warm-up are not measured.
const WARM_UP: Duration = Duration::from_secs(5);
/// The interval between checks of the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The configured duration, if any.
fn seconds() -> Option<u64> {
    env::var("RAFTKV_TEST_HOSTILE_SECONDS").ok().map(|text| text.parse().unwrap())
}

/// The attacks that were asked for.
fn chosen() -> Vec<&'static attacks::Attack> {
    let names = env::var("RAFTKV_TEST_ATTACKS").unwrap_or_default();
    let is_meant = |attack: &&attacks::Attack| {
        names.is_empty() || names.split(',').any(|name| name == attack.name)
    };
    let chosen: Vec<_> = ATTACKS.iter().filter(is_meant).collect();
    assert!(!chosen.is_empty(), "no attack is called {names}");
    chosen
}

/// Three nodes, with one shard whose plugin can loop endlessly.
fn cluster() -> Cluster {
    let cluster =
        ClusterOptions::new().node(NodeOptions::new().compiling_itself().shards(4)).start();
    let answer = cluster.node(0).http().request("POST", "/admin/plugin", &plugin::endless());
    assert_eq!(answer.unwrap().status, 200);
    let body = json!({"version": "1.0.0", "shards": ["shard_3"]}).to_string();
    let answer = cluster.request(0, "POST", "/admin/plugin/endless/activate?timeout=60", &body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    cluster
}

/// Monitors the nodes for `time`, and returns the peak memory of any node.
async fn watch(cluster: &mut Cluster, time: Duration) -> u64 {
    let until = Instant::now() + time;
    let mut most = 0;
    while Instant::now() < until {
        for place in 0..3 {
            let node = cluster.node_mut(place);
            assert!(node.exit_status().is_none(), "node{} has ended", place + 1);
            most = most.max(node.resident_bytes());
        }
        assert!(most < MEMORY, "a node has {} MiB", most >> 20);
        sleep(LOOK_EVERY).await;
    }
    most
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_hostile_client_ends_no_node_and_starves_nobody() {
    let time = Duration::from_secs(seconds().unwrap_or(sized(12, 20)));
    let mut cluster = cluster();
    let target = Arc::new(Target::prepare(&cluster).await);
    let callers = env::var("RAFTKV_TEST_CALLERS").map_or(4, |text| text.parse().unwrap());
    let honest = Honest::start(&cluster, callers);
    // The first writes remove expired keys, which would flatter the comparison.
    watch(&mut cluster, WARM_UP.min(time / 4)).await;
    honest.forget();
    watch(&mut cluster, LONGEST_CALM.min(time / 4)).await;
    let before = honest.latencies();
    println!("before: {before}");

    let stop = Arc::new(AtomicBool::new(false));
    let mut attackers = JoinSet::new();
    for attack in chosen() {
        let (target, stop) = (Arc::clone(&target), Arc::clone(&stop));
        attackers.spawn(async move {
            let mut times = 0;
            while !stop.load(Relaxed) {
                // The attack's own result is ignored: only its effect on other clients matters.
                let _ = tokio::time::timeout(Duration::from_secs(20), (attack.run)(&target)).await;
                times += 1;
                sleep(attack.pause).await;
            }
            println!("{}: {times} times", attack.name);
        });
    }
    let most = watch(&mut cluster, time).await;
    let during = honest.latencies();
    println!("under attack: {during}; at most {} MiB of memory", most >> 20);
    stop.store(true, Relaxed);
    while attackers.join_next().await.transpose().unwrap().is_some() {}

    honest.stop();
    cluster.wait_until_ready();
    cluster.assert_replicas_identical().await;
    let Latencies { p99, .. } = during;
    let is_bearable = p99 < before.p99 * TIMES_AS_LONG;
    let is_compared = seconds().is_some() && env::var_os("RAFTKV_TEST_ANY_LATENCY").is_none();
    assert!(is_bearable || !is_compared, "{during} instead of {before}");
}
