//! Asks all nodes for their counters, history, locks or plugins' log lines, and gives this node's.

mod history;
mod locks;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use raft_kv_controller::{ANSWER_WITHIN, Call};
use raft_kv_proto::v1::PluginLogOrder;
use raft_kv_storage::node_number;

use super::{NodeAgent, control::order_all};
use crate::{
    NodeActivity, OperationActivity, PluginActivity, PluginKeeper, ReplicaActivity,
    admin::NodeLog,
    metrics::{BUCKETS_MICROS, PluginFigures},
};

pub(super) use history::Recorded;
pub use history::{NodeHistory, NodeSample};

/// The most shards in each list of a node's activity.
const MAX_SHARDS: usize = 10_000;

/// The answers by node, and for each other node the reason why it gave none.
pub(crate) async fn ask_all<View: Message + Default>(
    agent: &NodeAgent,
    order: impl raft_kv_peer::Call<Reply = Bytes>,
) -> (BTreeMap<String, View>, BTreeMap<String, String>) {
    let kind = order.into_order().kind.expect("an order is made from its kind");
    let nodes: Vec<String> = agent.meta.copy().nodes.keys().cloned().collect();
    let call = |node: &String| Call::Order { node: node_number(node), kind: kind.clone() };
    let calls = nodes.iter().map(call).collect();
    let responses = order_all(agent, calls, ANSWER_WITHIN).await;
    let (mut views, mut missing) = (BTreeMap::new(), BTreeMap::new());
    for (node, response) in nodes.into_iter().zip(responses) {
        let view = response.and_then(|one| View::decode(one.view).map_err(|why| why.to_string()));
        match view {
            Ok(view) => drop(views.insert(node, view)),
            Err(reason) => drop(missing.insert(node, reason)),
        }
    }
    (views, missing)
}

pub(super) fn activity_here(agent: &NodeAgent) -> Bytes {
    let table = agent.routing.table();
    let load = table.shards().iter().map(|route| (route, route.metrics.answered()));
    let load = load.filter(|(_, count)| *count > 0);
    let mut load = load.map(|(route, count)| (route.name.to_string(), count));
    let mut replicas = table.shards().iter().filter_map(|route| {
        let status = agent.raft.status(route.group)?;
        let tally = agent.machine.shard(route.group)?.tally();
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
        uptime_ms: agent.info.started.elapsed().as_millis() as u64,
        warnings: warnings(agent),
        bucket_micros: BUCKETS_MICROS.to_vec(),
        operations: agent.metrics.durations().map(operation).collect(),
        errors: agent.metrics.errors().map(|(cause, count)| (cause.to_owned(), count)).collect(),
        load: load.by_ref().take(MAX_SHARDS).collect(),
        replicas: replicas.by_ref().take(MAX_SHARDS).collect(),
        truncated: load.next().is_some() || replicas.next().is_some(),
        plugins: PluginKeeper::plugin_figures(&agent.machine).into_iter().map(plugin).collect(),
    };
    activity.encode_to_vec().into()
}

fn plugin(figures: PluginFigures) -> PluginActivity {
    let PluginFigures { name, version, commands, fuel, memory_bytes, .. } = figures;
    let commands = commands.into_iter().filter(|(_, count)| *count > 0).collect();
    PluginActivity { name, version, commands, fuel, memory_bytes }
}

fn warnings(agent: &NodeAgent) -> Vec<String> {
    let conditions = [
        (agent.routing.stands_still(), "has stalled Raft threads: check its disk"),
        (
            agent.machine.applying_for() > agent.admission.limits.timeout,
            "is stuck applying log entries: check its disk and the plugins' fuel",
        ),
        (
            agent.metrics.disks().is_nearly_full && !agent.network.is_down(),
            "has a nearly full disk, so its shards refuse writes: make room, or move replicas",
        ),
        (
            agent.machine.storage().is_stalled(),
            "slows writes until its database's compactions catch up",
        ),
        (agent.raft.clock_status().is_off, "has a wrong clock: check its time service"),
        (
            agent.metrics.stuck_operations() > 0,
            "drives an operation that makes no progress: see its message, or cancel it",
        ),
    ];
    conditions.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()).collect()
}

pub(super) fn log_here(agent: &NodeAgent, order: &PluginLogOrder) -> Bytes {
    NodeLog::of(agent.machine.plugins().recent_lines(), order).encode_to_vec().into()
}
