//! The node's metrics, in Prometheus's text format. `docs/metrics.md` lists them.
//!
//! Only events are stored here. State is read at each scrape and passed in as `NodeFigures`, so the
//! series of a removed shard, node or plugin disappear with it.
//!
//! A shard costs at most 25 lines, so that a node with 1,000 shards stays under 30,000. For that
//! reason no histogram has a `shard` label.

mod node;
mod operations;
mod page;
mod plugin;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use prometheus::TextEncoder;

pub use node::{NodeFigures, PeerFigures, ReplicaFigures, StorageFigures};
use operations::Operations;
pub use operations::{Cause, OperationKind, ShardMetrics};
use page::Page;
pub use plugin::PluginFigures;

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
    disk_free: AtomicU64,
    disk_room: AtomicU64,
    is_disk_full: AtomicBool,
}

impl Metrics {
    /// The counters of a shard. They start again at zero when its plugin changes.
    pub fn shard(&self, name: &str, plugin: &str) -> Arc<ShardMetrics> {
        self.operations.shard(name, plugin)
    }

    /// Removes the series of all other shards.
    pub fn keep_shards(&self, names: &BTreeSet<&str>) {
        self.operations.keep_shards(names);
        self.fenced.lock().retain(|name, _| names.contains(name.as_str()));
    }

    /// Counts an operation that failed before it reached a shard.
    pub fn count_refusal(&self, cause: Cause) {
        self.operations.count_refusal(cause);
    }

    /// Counts an operation that the balancer began.
    pub fn count_decision(&self, kind: &str, reason: &str) {
        *self.decisions.lock().entry((kind.to_owned(), reason.to_owned())).or_default() += 1;
    }

    /// Counts a replica that the consistency check took out of service.
    pub fn count_fenced(&self, shard: &str) {
        *self.fenced.lock().entry(shard.to_owned()).or_default() += 1;
    }

    /// Notes how many cluster operations make no progress.
    pub fn set_stuck_operations(&self, operations: usize) {
        self.stuck_operations.store(operations, Relaxed);
    }

    /// Notes how much is free on the disk, how much of that may be used, and whether that is too
    /// little.
    pub fn set_disk(&self, free_bytes: u64, room_bytes: u64, is_nearly_full: bool) {
        self.disk_free.store(free_bytes, Relaxed);
        self.disk_room.store(room_bytes, Relaxed);
        self.is_disk_full.store(is_nearly_full, Relaxed);
    }

    /// Bytes free on the data folder's disk.
    pub fn disk_free(&self) -> u64 {
        self.disk_free.load(Relaxed)
    }

    /// Bytes that may be written before the disk counts as nearly full.
    pub fn disk_room(&self) -> u64 {
        self.disk_room.load(Relaxed)
    }

    /// Whether the disk is nearly full.
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Relaxed)
    }

    /// All metrics of a node in this state, including those in the process's default registry.
    pub fn text(&self, node: &NodeFigures) -> String {
        let mut page = Page::default();
        self.operations.write(&mut page);
        self.write_control(&mut page);
        self.write_disk(&mut page);
        node.write(&mut page);
        let mut text = page.into_text();
        append_registered(&mut text);
        text
    }

    fn write_control(&self, page: &mut Page) {
        let help = "Cluster operations without recent progress; 0 unless this node drives them";
        page.gauge("raftkv_operations_stuck", help).set(self.stuck_operations.load(Relaxed));
        let help = "Cluster operations that the balancer began on this node";
        let mut family = page.counter("raftkv_balancer_decisions_total", help);
        for ((kind, reason), count) in self.decisions.lock().iter() {
            family.sample(&[("kind", kind.as_str()), ("reason", reason.as_str())], count);
        }
        let help = "Replicas taken out of service because their state differed from the others'";
        let mut family = page.counter("raftkv_replicas_fenced_total", help);
        for (shard, count) in self.fenced.lock().iter() {
            family.sample(&[("shard", shard.as_str())], count);
        }
    }

    fn write_disk(&self, page: &mut Page) {
        let help = "Bytes free on the data folder's disk";
        page.gauge("raftkv_storage_disk_free_bytes", help).set(self.disk_free());
        let help = "Bytes that may be written before the node takes only reads and deletes";
        page.gauge("raftkv_storage_disk_room_bytes", help).set(self.disk_room());
        let help = "1 if the node takes only reads and deletes because its disk is nearly full";
        page.gauge("raftkv_storage_disk_nearly_full", help).set(u8::from(self.is_disk_full()));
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
