//! Gives this node's counters, history, locks and plugins' log lines. `admin/inspection.rs` asks for them.

mod history;
mod locks;
mod recorder;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::PluginLogOrder;

use super::Leaderships;
use crate::{
    NodeActivity, OperationActivity, PluginActivity, PluginKeeper, ReplicaActivity,
    admin::NodeLog,
    metrics::{BUCKETS_MICROS, PluginFigures},
    part::part,
};

pub use history::{History, NodeHistory, NodeSample};
pub(crate) use locks::{Locks, oldest_locks};
#[cfg(test)]
pub(crate) use recorder::NumberedCall;
pub(crate) use recorder::{NodeRecords, Recorder};

/// The most shards in each list of a node's activity.
const MAX_SHARDS: usize = 10_000;

part! {
    /// Reads this node's counters and log lines.
    pub(crate) struct Inspector {
        uses raft, network, machine, metrics, info, routing, admission;
        takes leaderships: Arc<Leaderships>;
    }
}

impl Inspector {
    pub(super) fn activity_here(&self) -> Bytes {
        let table = self.routing.table();
        let load = table.shards().iter().map(|route| (route, route.metrics.answered()));
        let load = load.filter(|(_, count)| *count > 0);
        let mut load = load.map(|(route, count)| (route.name.to_string(), count));
        let mut replicas = table.shards().iter().filter_map(|route| {
            let status = self.raft.status(route.group)?;
            let tally = self.machine.shard(route.group)?.tally();
            let replica = ReplicaActivity {
                commit_index: status.commit.0,
                applied_index: status.applied.0,
                calls: tally.commands() + tally.queries(),
                faults: tally.faults(),
                first_fault: tally.first_fault().to_owned(),
                keyspace: route.keyspace.0,
                last_fault_age_ms: tally.last_fault_at().map(|at| at.elapsed().as_millis() as u64),
            };
            Some((route.name.to_string(), replica))
        });
        let operation = |(op, buckets): (&str, _)| OperationActivity { op: op.to_owned(), buckets };
        let activity = NodeActivity {
            uptime_ms: self.info.started.elapsed().as_millis() as u64,
            warnings: self.warnings(),
            bucket_micros: BUCKETS_MICROS.to_vec(),
            operations: self.metrics.durations().map(operation).collect(),
            errors: self.metrics.errors().map(|(cause, count)| (cause.to_owned(), count)).collect(),
            load: load.by_ref().take(MAX_SHARDS).collect(),
            replicas: replicas.by_ref().take(MAX_SHARDS).collect(),
            truncated: load.next().is_some() || replicas.next().is_some(),
            plugins: PluginKeeper::plugin_figures(&self.machine).into_iter().map(plugin).collect(),
            transfers: self.leaderships.recent_transfers(),
        };
        activity.encode_to_vec().into()
    }

    fn warnings(&self) -> Vec<String> {
        let conditions = [
            (self.routing.stands_still(), "has stalled Raft threads: check its disk"),
            (
                self.machine.applying_for() > self.admission.limits.timeout,
                "is stuck applying log entries: check its disk and the plugins' fuel",
            ),
            (
                self.metrics.disks().is_nearly_full && !self.network.is_down(),
                "has a nearly full disk, so its shards refuse writes: make room, or move replicas",
            ),
            (
                self.machine.storage().is_stalled(),
                "slows writes until its database's compactions catch up",
            ),
            (self.raft.clock_status().is_off, "has a wrong clock: check its time service"),
            (
                self.metrics.stuck_operations() > 0,
                "drives an operation that makes no progress: see its message, or cancel it",
            ),
        ];
        conditions
            .into_iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, text)| text.to_owned())
            .collect()
    }

    pub(super) fn log_here(&self, order: &PluginLogOrder) -> Bytes {
        NodeLog::of(self.machine.plugins().recent_lines(), order).encode_to_vec().into()
    }
}

fn plugin(figures: PluginFigures) -> PluginActivity {
    let PluginFigures { name, version, commands, fuel, memory_bytes, .. } = figures;
    let commands = commands.into_iter().filter(|(_, count)| *count > 0).collect();
    PluginActivity { name, version, commands, fuel, memory_bytes }
}
