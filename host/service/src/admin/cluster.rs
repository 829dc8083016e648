//! The view of the cluster as a whole: its nodes, shards and operations.

mod view;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_controller::Rebuilds;
use raft_kv_engine::Machine;
use raft_kv_proto::v1::ReplicaReport;
use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::{PluginId, ShardDescriptor, ShardRecord, node_number};
use raft_kv_topology::{
    Keyspace, KeyspaceId,
    meta::{META_GROUP, MetaState},
};
use raft_lite::{GroupId, NodeId};

use super::{
    Faults,
    keyspace::check_name,
    operation::{operation_view, with_user},
    readiness::{UnavailableShard, why_closed, why_unavailable},
    status::Slots,
};
use crate::{
    LevelKeeper, Routing, ServiceError, agent::Orders, part::part, plugins::Plugin,
    view::keyspace_name,
};

pub use view::{
    ClusterView, FailedReplica, KeyspaceView, NodeView, OperationView, PluginConfig, ShardView,
    ZoneView,
};
pub(super) use zones::zone_views;

part! {
    /// Builds the view of the cluster.
    pub struct ClusterFront {
        uses machine, info, meta, routing, meta_client;
        takes orders: Arc<Orders>, level: Arc<LevelKeeper>, faults: Arc<Faults>;
    }
}

impl ClusterFront {
    /// The cluster as it is now. Asks all nodes: not for a hot path.
    pub async fn cluster_view(&self) -> ClusterView {
        self.view_within(None).await
    }

    /// The same with the shards of only one keyspace. The nodes report and count no others.
    ///
    /// # Errors
    /// If there is no such keyspace.
    pub async fn cluster_view_for(&self, keyspace: &str) -> Result<ClusterView, ServiceError> {
        check_name(keyspace)?;
        if self.routing.keyspace_named(keyspace).is_none() {
            self.meta_client.catch_up_briefly().await;
        }
        let id = self.meta.copy().keyspace_named(keyspace)?.keyspace.id;
        Ok(self.view_within(Some(id)).await)
    }

    async fn view_within(&self, keyspace: Option<KeyspaceId>) -> ClusterView {
        let (reports, level) = tokio::join!(self.orders.reports_of(keyspace), self.level.view());
        let whole = self.meta.copy().clone();
        let copy = keyspace.map_or_else(|| Arc::clone(&whole), |id| Arc::new(narrowed(&whole, id)));
        let mut replicas: BTreeMap<GroupId, Vec<(NodeId, ReplicaReport)>> = BTreeMap::new();
        let mut leads: BTreeMap<&str, u32> = BTreeMap::new();
        // Working replicas that have applied enough of their log to know that they are voters.
        let mut voters = BTreeSet::new();
        for (node, report) in &reports {
            for replica in &report.replicas {
                let Ok(record) = ShardRecord::decode(&replica.record) else { continue };
                if replica.leads && record.group != META_GROUP {
                    *leads.entry(node).or_default() += 1;
                }
                if replica.halted.is_empty()
                    && record.membership.voters.contains_key(&record.local.replica)
                {
                    voters.insert((record.group, record.local.replica));
                }
                let of_group = replicas.entry(record.group).or_default();
                of_group.push((node_number(node), replica.clone()));
            }
        }
        let meta = copy.shards.get(&META_GROUP);
        let zones = self.meta.zones();
        let node = |(id, entry): (&String, &raft_kv_topology::meta::NodeEntry)| {
            let report = reports.get(id);
            let votes = |shard: &ShardDescriptor| {
                let replica = shard.membership.replica_on(node_number(id));
                replica.is_some_and(|replica| voters.contains(&(shard.group, replica)))
            };
            NodeView {
                node_id: id.clone(),
                address: entry.address.clone(),
                state: if report.is_some() { "up" } else { "down" },
                draining: entry.draining,
                catching_up: report.is_some() && !copy.shards_on(id).all(votes),
                meta: meta.is_some_and(|meta| meta.nodes.values().any(|on| on == id)),
                replicas: copy.shards_on(id).filter(|s| s.group != META_GROUP).count() as u32,
                leaders: leads.get(id.as_str()).copied().unwrap_or(0),
                disk_usage_bytes: report.map_or(0, |report| report.disk_usage_bytes),
                disk_free_bytes: report.map_or(0, |report| report.disk_free_bytes),
                disk_room_bytes: report.and_then(|report| report.state_room_bytes),
                version: report.map(|report| report.version.clone()).unwrap_or_default(),
                zone: zones.of(id).map(str::to_owned),
            }
        };
        let none = Vec::new();
        let shard = |shard: &ShardDescriptor| {
            shard_view(
                &self.routing,
                &self.machine,
                &copy,
                shard,
                replicas.get(&shard.group).unwrap_or(&none),
            )
        };
        let shards: Vec<ShardView> = copy.user_shards().map(shard).collect();
        ClusterView {
            cluster_id: self.info.cluster_id.clone(),
            version: copy.version,
            slots: self.info.slots,
            unowned_slots: Slots::within(
                Keyspace::default(),
                &whole.unowned_in(KeyspaceId::DEFAULT),
            ),
            balancer: copy.balancer,
            replicas_wanted: copy.replicas_wanted() as u32,
            level,
            nodes: copy.nodes.iter().map(node).collect(),
            zones: zone_views(&copy, &zones),
            unavailable_shards: shards.iter().filter_map(UnavailableShard::of).collect(),
            faults: self.faults.faults(),
            shards,
            operations: copy
                .operations
                .values()
                .map(|one| with_user(&whole, operation_view(&whole, one)))
                .collect(),
        }
    }
}

/// The state without the shards of other keyspaces.
fn narrowed(copy: &MetaState, keyspace: KeyspaceId) -> MetaState {
    let shards = copy.shards_of(keyspace).chain(copy.shards.get(&META_GROUP));
    let shards = shards.map(|shard| (shard.group, shard.clone())).collect();
    MetaState { shards, ..copy.clone() }
}

pub(super) fn shard_view(
    routing: &Routing,
    machine: &Machine,
    copy: &MetaState,
    shard: &ShardDescriptor,
    replicas: &[(NodeId, ReplicaReport)],
) -> ShardView {
    let now_ms = routing.unix_ms();
    let failed = |(node, report): &(NodeId, ReplicaReport)| {
        let node_id = shard.nodes.get(node).filter(|_| !report.halted.is_empty())?.clone();
        let Rebuilds { times, not_before_ms } = Rebuilds::of(copy, &shard.name, &node_id, now_ms);
        Some(FailedReplica {
            node_id,
            reason: report.halted.clone(),
            rebuilds: times,
            next_rebuild_unix_ms: not_before_ms,
        })
    };
    let leader = replicas.iter().find(|(_, report)| report.leads).map(|(node, _)| *node);
    let leader = leader.and_then(|node| shard.nodes.get(&node)).cloned();
    let closed = why_closed(routing, shard.group).map(|why| format!("shard {} {why}", shard.name));
    let counted = replicas
        .iter()
        .filter_map(|(_, report)| Some((report.leads, report.applied_index, report.data_bytes?)));
    ShardView {
        shard_id: shard.name.clone(),
        keyspace: keyspace_name(copy, shard.keyspace.id),
        group: shard.group.0,
        slots: Slots::within(shard.keyspace, &shard.slots),
        epoch: shard.epoch.0,
        state: match (shard.is_frozen() || closed.is_some(), &leader) {
            (true, _) => "frozen",
            (_, None) => "no_leader",
            _ => "serving",
        },
        reason: why_unavailable(shard, leader.is_some(), replicas).or(closed),
        leader,
        replicas: shard.node_ids(&shard.membership.voters),
        learners: shard.node_ids(&shard.membership.learners),
        bytes: replicas.iter().map(|(_, report)| report.bytes).max().unwrap_or(0),
        data_bytes: counted.max().map(|(.., bytes)| bytes),
        applied_index: replicas.iter().map(|(_, r)| r.applied_index).max().unwrap_or(0),
        plugin: plugin_of(machine, copy, &shard.plugin),
        operation: copy.operation_on(shard.group).map(|operation| operation.id.0),
        failed: replicas.iter().filter_map(failed).collect(),
    }
}

/// A plugin's name and version, from meta or the local module.
pub(super) fn plugin_of(machine: &Machine, copy: &MetaState, id: &PluginId) -> Plugin {
    let known = copy.plugins.get(id).map(|entry| Plugin {
        name: entry.description.name.clone(),
        version: entry.description.version.clone(),
        sha256: ModuleHash(*id).to_string(),
    });
    let own = || machine.plugin(id).as_ref().map(Plugin::of);
    known.or_else(own).unwrap_or_default()
}
