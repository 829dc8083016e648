//! Collects the node's state for `/metrics`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_engine::session_cache_items;
use raft_kv_storage::{ShardDescriptor, folder_bytes, node_number};
use raft_kv_topology::meta::{META_GROUP, MetaState};
use raft_lite::{Fill, NodeId};

use super::{
    Confirmations, Differences, Readiness, cluster::zone_views, keyspace::is_sized_by_files,
    readiness::STATES,
};
use crate::{
    PluginKeeper, RoutingTable,
    agent::{Backlogs, Locks},
    metrics::{
        KeyspaceFigures, NodeFigures, PeerFigures, ReplicaFigures, StorageFigures, WatchFigures,
        ZoneFigures,
    },
    part::part,
};

part! {
    /// Builds the page of metrics.
    pub struct Scraper {
        uses raft, network, machine, metrics, info, meta, routing, admission, transactions;
        takes
            readiness: Arc<Readiness>,
            differences: Arc<Differences>,
            confirmations: Arc<Confirmations>,
            locks: Arc<Locks>,
            backlogs: Arc<Backlogs>;
    }
}

impl Scraper {
    /// All metrics as Prometheus text. Reads the data folder: not for a hot path.
    pub fn metrics_text(&self, watches: WatchFigures) -> String {
        let copy = self.meta.copy().clone();
        let table = self.routing.table();
        let replicas = table.shards().iter().filter_map(|route| {
            let status = self.raft.status(route.group)?;
            let has_lease = self.raft.has_lease(route.group);
            let time_behind_seconds = self.raft.time_behind(route.group).as_secs();
            let shard = Arc::clone(&route.name);
            let lag_seconds = self.raft.lag(route.group).as_secs();
            Some(ReplicaFigures { shard, status, has_lease, time_behind_seconds, lag_seconds })
        });
        let peers = self.network.peers().into_iter().map(|peer| PeerFigures {
            node_id: peer.node_id,
            is_connected: peer.connected,
            is_relayed: peer.is_relayed,
            is_unsteady: peer.is_unsteady,
            dropped_messages: peer.dropped_messages,
            sent_frames: peer.sent.frames,
            sent_bytes: peer.sent.bytes,
            sent_items: peer.sent.items,
        });
        let peers: Vec<PeerFigures> = peers.collect();
        let unavailable = self.readiness.unavailable_shards();
        let in_state = |state: &str| unavailable.iter().filter(|one| one.state == state).count();
        let zones = zone_views(&copy, &self.meta.zones()).into_iter().map(|view| ZoneFigures {
            name: view.zone,
            shards_at_risk: view.shards_at_risk.len(),
            is_meta_at_risk: view.meta_at_risk,
        });
        let indexed = table
            .shards()
            .iter()
            .filter(|route| self.machine.storage().has_key_index(&route.slots));
        let figures = NodeFigures {
            node_id: self.info.node_id.clone(),
            cluster_id: self.info.cluster_id.clone(),
            feature_level: self.meta.level(),
            is_ready: self.readiness.check().is_ok(),
            shards: table.shards().len(),
            unavailable_shards: STATES.into_iter().map(|state| (state, in_state(state))).collect(),
            under_replicated_shards: self.under_replicated(&copy, &peers),
            zones: zones.collect(),
            differences: self.differences.difference_figures(),
            unconfirmed_nodes: self.confirmations.lagging_nodes().len(),
            running_operations: copy.operations.values().filter(|one| one.is_running()).count(),
            replicas: replicas.collect(),
            meta: self.raft.status(META_GROUP),
            peers,
            vitals: self.network.own_vitals(),
            keyspaces: self.keyspace_figures(&table),
            plugins: PluginKeeper::plugin_figures(&self.machine),
            clock: self.raft.clock_status(),
            footprint: self.raft.footprint(),
            activity: self.raft.activity(),
            request_bytes: self.admission.request_room.fill(),
            answer_bytes: Fill {
                used: self.admission.answers.bytes(),
                limit: self.admission.limits.answer_bytes,
            },
            long_reads: self.admission.long_reads.fill(),
            event_bytes: self.machine.events().bytes(),
            watches,
            transactions: self.transactions.counters().into(),
            storage: StorageFigures {
                disk_usage_bytes: folder_bytes(&self.info.data_folder),
                memory_bytes: self.machine.storage().memory_bytes(),
                flushes: self.machine.storage().flushes(),
                background_errors: self.machine.storage().background_errors(),
                is_stalled: self.machine.storage().is_stalled(),
                slow_write_seconds: self.machine.storage().slow_write_time().as_secs_f64(),
                blob_threshold_bytes: self.machine.storage().blob_bytes(),
                deleted_bytes: self.machine.storage().deleted_bytes(),
                key_indexes: indexed.count(),
                session_cache_items: session_cache_items(),
                snapshot_received_bytes: self.network.received_bytes(),
            },
        };
        self.metrics.text(&figures)
    }

    fn keyspace_figures(&self, table: &RoutingTable) -> Vec<KeyspaceFigures> {
        let mut backlogs = self.backlogs.own_backlogs();
        let methods = self.machine.plugins().method_counts();
        let ids = BTreeSet::from_iter(table.keyspaces().map(|space| space.keyspace.id.0));
        methods.retain(|keyspace| ids.contains(&keyspace));
        let figures = table.keyspaces().map(|space| {
            let figures = KeyspaceFigures {
                name: Arc::clone(&space.name),
                counts: Arc::clone(&space.counts),
                max_bytes: space.quota.max_bytes,
                is_full: space.is_full,
                backlog: backlogs.remove(&space.keyspace.id).unwrap_or_default(),
                methods: methods.of(space.keyspace.id.0),
                ..KeyspaceFigures::default()
            };
            (space.keyspace.id, figures)
        });
        let mut figures: BTreeMap<_, _> = figures.collect();
        for route in table.shards() {
            let Some(keyspace) = figures.get_mut(&route.keyspace) else { continue };
            keyspace.shards.push(Arc::clone(&route.name));
            for (_, age_ms) in self.locks.own_locks(route) {
                keyspace.locks += 1;
                keyspace.oldest_lock_ms = keyspace.oldest_lock_ms.max(age_ms);
            }
            if let Some(shard) = self.machine.shard(route.group) {
                let counted = self.machine.data_bytes(&shard, keyspace.max_bytes != 0);
                let counted =
                    counted.filter(|_| !is_sized_by_files(route.keyspace, keyspace.max_bytes));
                keyspace.bytes += counted
                    .unwrap_or_else(|| self.machine.storage().approximate_bytes(&route.slots));
                if shard.takes_wakes()
                    && !shard.holds_timers()
                    && self.raft.leads(route.group)
                    && let Some(due_ms) = shard.wake_times().oldest_ms()
                {
                    let late_ms = self.routing.time_of(route).saturating_sub(due_ms);
                    keyspace.wake_lateness_ms = keyspace.wake_lateness_ms.max(late_ms);
                }
            }
        }
        figures.into_values().collect()
    }

    /// The number of shards that lack a voter, or have one that is unreachable, or quarantined or lagging here.
    fn under_replicated(&self, copy: &MetaState, peers: &[PeerFigures]) -> usize {
        let connected = peers.iter().filter(|peer| self.routing.is_reachable(&peer.node_id));
        let connected: BTreeSet<NodeId> =
            connected.map(|peer| node_number(&peer.node_id)).collect();
        let is_short = |shard: &ShardDescriptor| {
            let works = |node: NodeId| match node == self.info.number {
                true => {
                    self.routing.has_working_replica(shard.group)
                        && self.routing.lag_of(shard.group).is_none()
                }
                false => connected.contains(&node),
            };
            let voters = &shard.membership.voters;
            let wanted = voters.len().max(copy.replicas_wanted());
            voters.values().filter(|node| works(**node)).count() < wanted
        };
        copy.user_shards().filter(|shard| is_short(shard)).count()
    }
}
