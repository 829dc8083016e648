//! The counters on the hot path: clients' operations and their durations.
//!
//! Counting any number of operations that end together takes three atomic additions
//! if they succeed, and no lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::page::Page;

/// The kinds of operation that metrics distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationKind {
    /// `Kv.Put`.
    Put,
    /// `Kv.Get`.
    Get,
    /// `Kv.Delete`.
    Delete,
    /// `Kv.Scan`, once for each shard it reads.
    Scan,
    /// A command for any plugin.
    Apply,
    /// A query for any plugin.
    Query,
    /// `Kv.Increment`.
    Increment,
    /// `Kv.Atomic`.
    Atomic,
}

pub(super) const KINDS: [(OperationKind, &str); 8] = [
    (OperationKind::Put, "put"),
    (OperationKind::Get, "get"),
    (OperationKind::Delete, "delete"),
    (OperationKind::Scan, "scan"),
    (OperationKind::Apply, "apply"),
    (OperationKind::Query, "query"),
    (OperationKind::Increment, "increment"),
    (OperationKind::Atomic, "atomic"),
];

impl OperationKind {
    /// The value of the label `op`.
    pub fn name(self) -> &'static str {
        KINDS[self as usize].1
    }
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The request is wrong.
    InvalidArgument,
    /// The user lacks a role on the key.
    PermissionDenied,
    /// Another node leads the shard, or none does.
    NotLeader,
    /// The shard no longer owns the key.
    StaleRouting,
    /// The shard cannot serve now.
    ShardUnavailable,
    /// The plugin returned an error, such as a version mismatch.
    PluginRefused,
    /// The plugin trapped, panicked or exceeded a limit.
    PluginFault,
    /// A bound was reached.
    ResourceExhausted,
    /// A replica's disk is nearly full.
    DiskFull,
    /// The write may or may not have taken effect.
    OutcomeUnknown,
    /// The caller left, or its deadline passed, before the answer was there.
    Cancelled,
    /// The node failed.
    Internal,
    /// Any other error.
    Other,
}

pub(super) const CAUSES: [(Cause, &str); 13] = [
    (Cause::InvalidArgument, "invalid_argument"),
    (Cause::PermissionDenied, "permission_denied"),
    (Cause::NotLeader, "not_leader"),
    (Cause::StaleRouting, "stale_routing"),
    (Cause::ShardUnavailable, "shard_unavailable"),
    (Cause::PluginRefused, "plugin_refused"),
    (Cause::PluginFault, "plugin_fault"),
    (Cause::ResourceExhausted, "resource_exhausted"),
    (Cause::DiskFull, "disk_full"),
    (Cause::OutcomeUnknown, "outcome_unknown"),
    (Cause::Cancelled, "cancelled"),
    (Cause::Internal, "internal"),
    (Cause::Other, "other"),
];

impl Cause {
    /// The value of the label `cause`.
    pub fn name(self) -> &'static str {
        CAUSES[self as usize].1
    }
}

/// Upper bounds of the duration histogram, in microseconds.
pub const BUCKETS_MICROS: [u64; 16] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000,
];

/// Shards are spread over this many copies of the node-wide counters, so that threads which serve
/// different shards seldom write to the same cache line.
const STRIPES: usize = 32;

/// A histogram that takes many equal observations at once.
#[derive(Debug, Default)]
struct Durations {
    /// Not cumulative. The last one has no upper bound.
    buckets: [AtomicU64; BUCKETS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

impl Durations {
    fn observe(&self, duration: Duration, count: u64) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BUCKETS_MICROS.iter().take_while(|bound| nanos > **bound * 1000).count();
        self.buckets[bucket].fetch_add(count, Relaxed);
        self.sum_micros.fetch_add(nanos.saturating_mul(count).saturating_add(500) / 1000, Relaxed);
    }
}

/// One copy of the counters that have no `shard` label. It outlives its shards, so they never fall.
#[derive(Debug, Default)]
struct Stripe {
    durations: [Durations; KINDS.len()],
    errors: [AtomicU64; CAUSES.len()],
}

/// The counters of one shard.
#[derive(Debug)]
pub struct ShardMetrics {
    ok: [AtomicU64; KINDS.len()],
    failed: [AtomicU64; KINDS.len()],
    /// The failures that the plugin caused.
    failed_in_plugin: AtomicU64,
    stripe: Arc<Stripe>,
    plugin: String,
}

impl ShardMetrics {
    /// Counts operations that ended together: they failed if there is a cause.
    pub fn observe(&self, kind: OperationKind, count: u64, took: Duration, cause: Option<Cause>) {
        self.stripe.durations[kind as usize].observe(took, count);
        if let Some(cause) = cause {
            self.failed[kind as usize].fetch_add(count, Relaxed);
            self.stripe.errors[cause as usize].fetch_add(count, Relaxed);
            if matches!(cause, Cause::PluginRefused | Cause::PluginFault) {
                self.failed_in_plugin.fetch_add(count, Relaxed);
            }
        } else {
            self.ok[kind as usize].fetch_add(count, Relaxed);
        }
    }

    /// Operations that the plugin ran so far: the shard's load. A refused compare-and-set costs a
    /// log entry like a successful one.
    pub fn answered(&self) -> u64 {
        self.ok.iter().chain([&self.failed_in_plugin]).map(|count| count.load(Relaxed)).sum()
    }
}

/// The counters of all shards.
#[derive(Default)]
pub(super) struct Operations {
    shards: Mutex<BTreeMap<String, Arc<ShardMetrics>>>,
    stripes: [Arc<Stripe>; STRIPES],
    next_stripe: AtomicUsize,
}

impl Operations {
    pub(super) fn shard(&self, name: &str, plugin: &str) -> Arc<ShardMetrics> {
        let mut shards = self.shards.lock();
        if let Some(known) = shards.get(name).filter(|known| known.plugin == plugin) {
            return Arc::clone(known);
        }
        let stripe = &self.stripes[self.next_stripe.fetch_add(1, Relaxed) % STRIPES];
        let shard = Arc::new(ShardMetrics {
            ok: Default::default(),
            failed: Default::default(),
            failed_in_plugin: AtomicU64::new(0),
            stripe: Arc::clone(stripe),
            plugin: plugin.to_owned(),
        });
        shards.insert(name.to_owned(), Arc::clone(&shard));
        shard
    }

    pub(super) fn forget_shard(&self, name: &str) {
        self.shards.lock().remove(name);
    }

    pub(super) fn count_refusal(&self, cause: Cause) {
        self.stripes[0].errors[cause as usize].fetch_add(1, Relaxed);
    }

    pub(super) fn write(&self, page: &mut Page) {
        self.write_totals(page);
        self.write_durations(page);
        let mut family = page.counter("raftkv_operation_errors_total", "Failed operations");
        for (cause, count) in self.errors() {
            family.sample(&[("cause", cause)], count);
        }
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let count =
            |(cause, name): (Cause, _)| (name, self.sum(|stripe| &stripe.errors[cause as usize]));
        CAUSES.into_iter().map(count)
    }

    pub(super) fn durations(&self) -> impl Iterator<Item = (&'static str, Vec<u64>)> {
        let all = KINDS.into_iter().map(|(kind, op)| (op, Vec::from_iter(self.buckets(kind))));
        all.filter(|(_, counts)| counts.iter().any(|count| *count > 0))
    }

    /// Not cumulative.
    fn buckets(&self, kind: OperationKind) -> impl Iterator<Item = u64> {
        (0..=BUCKETS_MICROS.len())
            .map(move |bucket| self.sum(|stripe| &stripe.durations[kind as usize].buckets[bucket]))
    }

    fn sum(&self, counter: impl Fn(&Stripe) -> &AtomicU64) -> u64 {
        self.stripes.iter().map(|stripe| counter(stripe).load(Relaxed)).sum()
    }

    fn write_totals(&self, page: &mut Page) {
        // Copied, so that a scrape does not delay a new routing table.
        let shards = self.shards.lock().clone();
        let mut family = page.counter("raftkv_operations_total", "Operations answered, by result");
        for (name, shard) in &shards {
            let (name, plugin) = (name.as_str(), shard.plugin.as_str());
            for (kind, op) in KINDS {
                let ok = shard.ok[kind as usize].load(Relaxed);
                let failed = shard.failed[kind as usize].load(Relaxed);
                // Both results appear together: `rate` misses the first value of a new series.
                if ok + failed == 0 && !matches!(kind, OperationKind::Put | OperationKind::Get) {
                    continue;
                }
                for (result, count) in [("error", failed), ("ok", ok)] {
                    let labels =
                        [("op", op), ("plugin", plugin), ("result", result), ("shard", name)];
                    family.sample(&labels, count);
                }
            }
        }
    }

    fn write_durations(&self, page: &mut Page) {
        let help = "Time from receiving an operation to answering it";
        let mut family = page.histogram("raftkv_operation_duration_seconds", help);
        let seconds = |micros: u64| micros as f64 / 1e6;
        for (kind, op) in KINDS {
            let bounds = BUCKETS_MICROS.into_iter().map(|micros| seconds(micros).to_string());
            let mut count = 0;
            for (within, bound) in self.buckets(kind).zip(bounds.chain(["+Inf".to_owned()])) {
                count += within;
                family.part("_bucket", &[("op", op), ("le", bound.as_str())], count);
            }
            let sum = self.sum(|stripe| &stripe.durations[kind as usize].sum_micros);
            family.part("_sum", &[("op", op)], seconds(sum));
            family.part("_count", &[("op", op)], count);
        }
    }
}
