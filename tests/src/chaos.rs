//! Random faults of nodes and random changes of shards, for tests that run both under load.

mod kind;
mod operator;

use std::{
    cell::Cell,
    ops::Range,
    time::{Duration, Instant},
};

use futures::future::{join_all, try_join_all};
use raft_kv_client::{Change, ClusterShard, Error, RaftKVClient};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use crate::{Cluster, Loss, Metrics, Node, Signal, eventually, sized};

pub use kind::FaultKind;
pub use operator::{Operator, Step, renumbered};

/// The limit of any wait during or after the faults.
pub const ENDS_WITHIN: Duration = Duration::from_secs(120);
/// The milliseconds of a short fault, and of the time between two faults.
pub const BRIEFLY: Range<u64> = 200..2000;
/// Of one keyspace.
const MAX_SHARDS: usize = 4;
/// Enough to reach most shards.
const PROBED_KEYS: usize = 32;

/// The length of a run: the seconds in `RAFTKV_TEST_CHAOS`, or `default_seconds`.
pub fn duration(default_seconds: u64) -> Duration {
    let given = std::env::var("RAFTKV_TEST_CHAOS");
    Duration::from_secs(given.map_or(default_seconds, |text| text.parse().unwrap()))
}

/// Whether a change was made. A fault or the balancer may get in its way.
#[track_caller]
pub fn is_done<T>(result: Result<T, Error>) -> bool {
    match result {
        Ok(_) => true,
        Err(
            error @ (Error::Conflict { .. } | Error::NotFound { .. } | Error::RolledBack { .. }),
        ) => {
            println!("  {error}");
            false
        }
        Err(error) => panic!("{error:?}"),
    }
}

/// A kind of change to shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reshape {
    Split,
    Merge,
    Move,
}

impl Reshape {
    /// A change of one keyspace's shards, if they allow one of this kind.
    pub fn choose(self, shards: &[ClusterShard], nodes: usize, rng: &mut StdRng) -> Option<Change> {
        let chosen = shards.choose(rng)?;
        let shard = chosen.shard_id.clone();
        let slots: u32 = chosen.slots.iter().map(|range| range.end - range.start).sum();
        match self {
            Self::Split => (slots > 1 && shards.len() < MAX_SHARDS).then(|| {
                let new_shards = vec![shard.clone(), format!("part_{}", rng.random::<u32>())];
                Change::SplitShard { shard, new_shards }
            }),
            Self::Merge => {
                let other = shards.iter().find(|other| other.shard_id != shard)?;
                let sources = vec![other.shard_id.clone(), shard.clone()];
                Some(Change::MergeShards { sources, target: shard })
            }
            Self::Move => {
                let from = chosen.replicas.choose(rng)?.clone();
                let mut nodes = (1..=nodes).map(|number| format!("node{number}"));
                let to = nodes.find(|node| !chosen.replicas.contains(node))?;
                Some(Change::MigrateShard { shard, from, to })
            }
        }
    }
}

/// The record of a fault of one node.
#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub node: String,
    /// Until the node was ready again.
    pub time: Range<Instant>,
    /// If the node installed a snapshot before the next fault: when that was noticed.
    pub snapshot_by: Option<Instant>,
}

/// Partial faults for a plan, in random order: one, or all at full size.
pub fn partial_faults(rng: &mut StdRng) -> Vec<(FaultKind, Range<u64>)> {
    let kinds = FaultKind::PARTIAL.sample(rng, sized(1, FaultKind::PARTIAL.len()));
    kinds.map(|kind| (*kind, 1000..sized(3000, 8000))).collect()
}

/// Injects one fault at a time, until `is_over` and all of `plan` has happened. The plan is repeated, and
/// holds each fault's kind and the range of its milliseconds. No fault ends before all other nodes have taken writes.
pub async fn inject_faults(
    cluster: &mut Cluster,
    plan: &[(FaultKind, Range<u64>)],
    mut rng: StdRng,
    is_over: &Cell<bool>,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    sleep(Duration::from_millis(rng.random_range(BRIEFLY))).await;
    for (round, (kind, millis)) in plan.iter().cloned().cycle().enumerate() {
        if round >= plan.len() && is_over.get() {
            break;
        }
        let place = rng.random_range(0..cluster.size());
        let places = if kind == FaultKind::Blackout { 0..cluster.size() } else { place..place + 1 };
        let nodes: Vec<_> = places.clone().map(|place| format!("node{}", place + 1)).collect();
        let length = Duration::from_millis(rng.random_range(millis));
        assert_no_replica_failed(cluster);
        let installed = if kind.ends_process() { 0.0 } else { snapshots(cluster, place) };
        println!("{kind:?} {} for {length:?}", nodes.join(", "));
        let start = Instant::now();
        kind.begin(cluster, place, &mut rng);
        let mut others = cluster.endpoints();
        others.remove(place);
        tokio::join!(sleep(length), write_through(others));
        // The calm grows with the fault: a merge needs all replicas to have caught up.
        let overrun = start.elapsed().saturating_sub(length);
        kind.end(cluster, place);
        await_return(cluster, places.clone()).await;
        let time = start..Instant::now();
        sleep(Duration::from_millis(rng.random_range(BRIEFLY)) + 2 * overrun).await;
        for (place, node) in places.zip(nodes) {
            let snapshot_by = (snapshots(cluster, place) > installed).then(Instant::now);
            faults.push(Fault { kind, node, time: time.clone(), snapshot_by });
        }
    }
    faults
}

/// Cuts the power of these nodes at once.
pub fn cut_power<'a>(nodes: impl IntoIterator<Item = &'a mut Node>, loss: Loss, rng: &mut StdRng) {
    let nodes: Vec<_> = nodes.into_iter().collect();
    nodes.iter().filter(|node| node.is_running()).for_each(|node| node.signal(Signal::KILL));
    for node in nodes {
        println!("  {loss:?}: {:?}", node.cut_power(loss, rng));
    }
}

/// Requires that each of these nodes takes writes to the keyspace `default`. They delete absent keys, which
/// no checker notices.
pub async fn write_through(endpoints: Vec<String>) {
    join_all(endpoints.into_iter().map(async |endpoint| {
        let client = eventually(format!("{endpoint} to listen"), ENDS_WITHIN, async || {
            let builder = RaftKVClient::builder().endpoints(endpoint.clone()).direct(false);
            builder.request_timeout(ENDS_WITHIN).connect().await.ok()
        })
        .await;
        let deletes = (0..PROBED_KEYS).map(|number| client.delete(format!("absent/{number}")));
        if let Err(error) = try_join_all(deletes).await {
            panic!("{endpoint} takes no write while the fault lasts: {error}");
        }
    }))
    .await;
}

async fn await_return(cluster: &mut Cluster, places: Range<usize>) {
    for place in places {
        let node = cluster.node_mut(place);
        eventually("the node to come back", ENDS_WITHIN, async || {
            assert_eq!(node.exit_status(), None, "node{} has ended", place + 1);
            node.is_ready().then_some(())
        })
        .await;
    }
}

fn snapshots(cluster: &Cluster, place: usize) -> f64 {
    Metrics::of(cluster.node(place)).sum("raftkv_snapshots_total", &[r#"kind="install""#])
}

/// The cluster would rebuild such a replica, and so hide it from the comparison at the end.
pub fn assert_no_replica_failed(cluster: &Cluster) {
    for place in 0..cluster.size() {
        let metrics = Metrics::of(cluster.node(place));
        for metric in ["raftkv_replicas_fenced_total", "raftkv_replicas_quarantined"] {
            assert_eq!(metrics.sum(metric, &[]), 0.0, "{metric} of node{}", place + 1);
        }
    }
}
