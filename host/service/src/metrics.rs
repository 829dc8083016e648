//! The node's metrics, in Prometheus's text format. `docs/metrics.md` lists them.
//!
//! Only events are stored here. State is read at each scrape and passed in as `NodeFigures`, so the
//! series of a removed shard, node or plugin disappear with it.
//!
//! A shard costs at most 25 lines, so that a node with 1,000 shards stays under 30,000. For that
//! reason no histogram has a `shard` label.

mod history;
mod keyspace;
mod node;
mod operations;
mod page;
mod plugin;
mod watch;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use prometheus::TextEncoder;

pub(crate) use history::HistoryFigures;
pub use keyspace::{KeyspaceCounts, KeyspaceFigures};
pub use node::{NodeFigures, PeerFigures, ReplicaFigures, StorageFigures, ZoneFigures};
use operations::Operations;
pub use operations::{BUCKETS_MICROS, Cause, OperationKind, ShardMetrics};
use page::Page;
pub use plugin::PluginFigures;
pub use watch::WatchFigures;

/// The Raft log's engine registers metrics with this prefix. They describe its internals, and some
/// break Prometheus's naming rules.
const ENGINE_PREFIX: &str = "raft_engine_";
/// The only one of them that is served, under a name of ours.
const ENGINE_FSYNC: &str = "raft_engine_sync_log_duration_seconds";

/// The node's counters.
#[derive(Default)]
pub struct Metrics {
    operations: Operations,
    /// By kind and reason.
    decisions: Mutex<BTreeMap<(String, String), u64>>,
    /// By shard.
    fenced: Mutex<BTreeMap<String, u64>>,
    stuck_operations: AtomicUsize,
    disks: Mutex<DiskFigures>,
    history: Mutex<HistoryFigures>,
}

/// The space on the disks of a node's folders. *Room* is what may be written before a disk is nearly full.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFigures {
    /// Bytes free on the disk with the least room.
    pub free_bytes: u64,
    /// That disk's room.
    pub room_bytes: u64,
    /// The room for the database.
    pub state_room_bytes: u64,
    /// The room for a new replica, which passes through the folder of snapshots.
    pub replica_room_bytes: u64,
    /// Whether the node refuses new data.
    pub is_nearly_full: bool,
}

impl Metrics {
    /// The counters of a shard. They start again at zero when its plugin changes.
    pub fn shard(&self, name: &str, plugin: &str) -> Arc<ShardMetrics> {
        self.operations.shard(name, plugin)
    }

    /// Removes the series of these shards.
    pub fn forget_shards(&self, names: &[&str]) {
        for name in names {
            self.operations.forget_shard(name);
            self.fenced.lock().remove(*name);
        }
    }

    /// Counts an operation that failed before it reached a shard.
    pub fn count_refusal(&self, cause: Cause) {
        self.operations.count_refusal(cause);
    }

    /// Counts an operation that the balancer began.
    pub fn count_decision(&self, kind: &str, reason: &str) {
        *self.decisions.lock().entry((kind.to_owned(), reason.to_owned())).or_default() += 1;
    }

    /// Counts a replica that the consistency check has quarantined.
    pub fn count_fenced(&self, shard: &str) {
        *self.fenced.lock().entry(shard.to_owned()).or_default() += 1;
    }

    /// Notes how many cluster operations make no progress.
    pub fn set_stuck_operations(&self, operations: usize) {
        self.stuck_operations.store(operations, Relaxed);
    }

    /// How many cluster operations make no progress; 0 unless this node drives them.
    pub fn stuck_operations(&self) -> usize {
        self.stuck_operations.load(Relaxed)
    }

    /// For each kind of operation that has occurred, its count in each bucket of [`BUCKETS_MICROS`]
    /// and beyond the last.
    pub fn durations(&self) -> impl Iterator<Item = (&'static str, Vec<u64>)> {
        self.operations.durations()
    }

    /// The failed operations of each cause that has occurred.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.operations.errors().filter(|(_, count)| *count > 0)
    }

    /// Stores the latest disk measurements.
    pub fn set_disks(&self, disks: DiskFigures) {
        *self.disks.lock() = disks;
    }

    /// The latest disk measurements.
    pub fn disks(&self) -> DiskFigures {
        *self.disks.lock()
    }

    pub(crate) fn set_history(&self, history: HistoryFigures) {
        *self.history.lock() = history;
    }

    pub(crate) fn history(&self) -> HistoryFigures {
        self.history.lock().clone()
    }

    /// All metrics of a node in this state, including those in the process's default registry.
    pub fn text(&self, node: &NodeFigures) -> String {
        let mut page = Page::default();
        self.operations.write(&mut page);
        self.write_control(&mut page);
        self.write_disk(&mut page);
        self.history().write(&mut page);
        node.write(&mut page);
        let mut text = page.into_text();
        append_registered(&mut text);
        text
    }

    fn write_control(&self, page: &mut Page) {
        let help = "Cluster operations without recent progress; 0 unless this node drives them";
        page.gauge("raftkv_operations_stuck", help).set(self.stuck_operations());
        let help = "Cluster operations that the balancer began on this node";
        let mut family = page.counter("raftkv_balancer_decisions_total", help);
        for ((kind, reason), count) in self.decisions.lock().iter() {
            family.sample(&[("kind", kind.as_str()), ("reason", reason.as_str())], count);
        }
        let help = "Replicas quarantined because their state differed from the others'";
        let mut family = page.counter("raftkv_replicas_fenced_total", help);
        for (shard, count) in self.fenced.lock().iter() {
            family.sample(&[("shard", shard.as_str())], count);
        }
    }

    fn write_disk(&self, page: &mut Page) {
        let disks = self.disks();
        let help = "Bytes free on the node's disk with the least room";
        page.gauge("raftkv_storage_disk_free_bytes", help).set(disks.free_bytes);
        let help = "Bytes that may be written before the node refuses new data";
        page.gauge("raftkv_storage_disk_room_bytes", help).set(disks.room_bytes);
        let help = "1 if the node refuses new data because its disk is nearly full";
        page.gauge("raftkv_storage_disk_nearly_full", help).set(u8::from(disks.is_nearly_full));
    }
}

/// Appends the process metrics, and those that other modules register by themselves.
fn append_registered(text: &mut String) {
    let mut families = prometheus::gather();
    for family in families.iter_mut().filter(|family| family.get_name() == ENGINE_FSYNC) {
        family.set_name("raftkv_raft_fsync_duration_seconds".to_owned());
        family.set_help("Duration of one fsync of the Raft log".to_owned());
    }
    families.retain(|family| !family.get_name().starts_with(ENGINE_PREFIX));
    if let Err(error) = TextEncoder::new().encode_utf8(&families, text) {
        tracing::warn!("cannot encode metrics: {error}");
    }
}

#[cfg(test)]
mod tests;
