//! The status of this node and its replicas.

use raft_kv_engine::Shard;
use raft_kv_storage::{SlotRange, folder_bytes};
use raft_kv_topology::Keyspace;
use raft_lite::{ClockStatus, Role};

use crate::{
    NodeInfo,
    part::part,
    plugins::Plugin,
    view::{name_unless_default, views},
};

views! {
    /// A node's state.
    #[derive(Clone, Debug)]
    pub struct NodeStatus as StatusResponse {
        /// The node's id.
        pub node_id: String,
        /// The cluster's id.
        pub cluster_id: String,
        /// Where it listens.
        pub address: String,
        /// Version of the program.
        pub version: &'static str,
        /// The cluster's feature level, as far as this node knows.
        pub feature_level: u32,
        /// Seconds since it started.
        pub uptime_seconds: u64,
        /// Number of slots of the keyspace `default`.
        pub slots: u32,
        /// Bytes its data takes up on disk.
        pub disk_usage_bytes: u64,
        /// Its shards, in the order of their groups.
        pub shards: Vec<ShardStatus>,
        /// All nodes of the cluster.
        pub nodes: Vec<MemberStatus>,
        /// How its wall clock compares with the others'.
        pub clock: Clock,
    }

    /// A node's wall clock, compared with what most nodes' clocks show.
    #[derive(Clone, Copy, Debug)]
    pub struct Clock as ClockStatus {
        /// How far it is ahead, in milliseconds.
        pub ahead_ms: i64,
        /// Whether more than half of the nodes agree on the time.
        pub has_majority: bool,
        /// Whether it is further off than is tolerated, so that it does not count.
        pub is_off: bool,
        /// Whether the node's time since boot fell behind the others' lately, so that each read is
        /// confirmed by a quorum.
        pub is_slow: bool,
    }

    /// A node of the cluster, as this one sees it.
    #[derive(Clone, Debug)]
    pub struct MemberStatus as NodeInfo {
        /// Its id.
        pub node_id: String,
        /// `host:port` that it is reached at.
        pub address: String,
        /// Whether this node has a connection to it; true for itself.
        pub connected: bool,
    }

    /// The state of a shard's replica on this node.
    #[derive(Clone, Debug)]
    pub struct ShardStatus as ShardStatus {
        /// The shard's name.
        pub name: String,
        not_in_message {
            /// The name of its keyspace, unless that is `default`.
            #[serde(skip_serializing_if = "String::is_empty")]
            pub keyspace: String,
        }
        /// Its Raft group.
        pub group: u64,
        /// Its slots, counted from the first of its keyspace.
        pub slots: Vec<Slots>,
        /// The node that leads; empty if none is known.
        pub leader: String,
        /// `leader`, `follower`, `candidate` or `quarantined`.
        pub role: &'static str,
        /// The term.
        pub term: u64,
        /// The highest index known to be committed.
        pub commit_index: u64,
        /// The highest index applied.
        pub applied_index: u64,
        /// Version of the shard's slots and replicas.
        pub epoch: u64,
        /// The nodes with a voting replica.
        pub replicas: Vec<String>,
        /// The nodes with a replica that is catching up and has no vote yet.
        pub learners: Vec<String>,
        /// The plugin it runs.
        pub plugin: Plugin,
        /// Rolling hash over everything applied, in hex.
        pub state_hash: String,
        /// How far its time is ahead of the cluster's, in milliseconds; 0 if negligible.
        pub time_ahead_ms: u64,
        /// How far its time is behind the cluster's, in milliseconds; 0 if negligible.
        pub time_behind_ms: u64,
        /// How far this replica is behind its leader, in milliseconds; 0 below an election timeout.
        pub lag_ms: u64,
        /// Changes when its slots may have lost writes, as in a restore; in hex.
        pub generation: String,
        /// Why it does not serve, if so.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
    }

    /// Slots `start <= slot < end`.
    #[derive(Clone, Copy, Debug)]
    pub struct Slots as SlotRange {
        /// First slot.
        pub start: u32,
        /// Slot after the last.
        pub end: u32,
    }
}

impl Slots {
    /// Absolute ranges, counted from the first slot of their keyspace.
    pub(super) fn within(keyspace: Keyspace, ranges: &[SlotRange]) -> Vec<Self> {
        let relative = keyspace.relative_ranges(ranges).into_iter();
        relative.map(|range| Slots { start: range.start.0, end: range.end.0 }).collect()
    }
}

/// A shard's time offset is reported only above this.
const USUAL_LEAD_MS: u64 = 500;

part! {
    /// Reports the state of this node and its replicas.
    pub struct StatusFront {
        uses raft, network, machine, info, meta, routing;
    }
}

impl StatusFront {
    /// The node's state now. Reads the data folder: not for a hot path.
    pub fn status(&self) -> NodeStatus {
        NodeStatus {
            node_id: self.info.node_id.clone(),
            cluster_id: self.info.cluster_id.clone(),
            address: self.info.address.clone(),
            version: raft_kv_text::build::VERSION,
            feature_level: self.meta.level().number(),
            uptime_seconds: self.info.started.elapsed().as_secs(),
            slots: self.info.slots,
            disk_usage_bytes: folder_bytes(&self.info.data_folder),
            shards: self.machine.shards().iter().map(|shard| self.shard_status(shard)).collect(),
            nodes: self.members(),
            clock: self.clock(),
        }
    }

    /// How far a shard's time is ahead of the cluster's; 0 up to `USUAL_LEAD_MS`.
    fn time_ahead_ms(&self, shard: &Shard) -> u64 {
        let ahead_ms = shard.applied().time_ms.saturating_sub(self.routing.unix_ms());
        if ahead_ms > USUAL_LEAD_MS { ahead_ms } else { 0 }
    }

    fn clock(&self) -> Clock {
        let ClockStatus { ahead_ms, has_majority, is_off, is_slow } = self.raft.clock_status();
        Clock { ahead_ms, has_majority, is_off, is_slow }
    }

    fn members(&self) -> Vec<MemberStatus> {
        let NodeInfo { node_id, address, .. } = self.info.clone();
        let mut members = vec![MemberStatus { node_id, address, connected: true }];
        members.extend(self.network.peers().into_iter().map(|peer| MemberStatus {
            node_id: peer.node_id,
            address: peer.address,
            connected: peer.connected,
        }));
        members.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        members
    }

    fn shard_status(&self, shard: &Shard) -> ShardStatus {
        let record = shard.record();
        let applied = shard.applied();
        let raft = self.raft.status(record.group);
        let reason = raft.as_ref().and_then(|raft| raft.halted.clone());
        let role = match raft.as_ref().map(|raft| raft.role) {
            _ if reason.is_some() => "quarantined",
            Some(Role::Leader) => "leader",
            Some(Role::Candidate) => "candidate",
            Some(Role::Follower) | None => "follower",
        };
        let leader = raft.as_ref().and_then(|raft| raft.leader).filter(|_| reason.is_none());
        let behind_ms = self.raft.time_behind(record.group).as_millis() as u64;
        let keyspace = name_unless_default(&self.meta.copy(), record.keyspace.id);
        ShardStatus {
            name: record.name.clone(),
            keyspace,
            group: record.group.0,
            slots: Slots::within(record.keyspace, &record.slots),
            leader: leader.and_then(|leader| record.node_of(leader)).unwrap_or_default().to_owned(),
            role,
            term: raft.as_ref().map_or(0, |raft| raft.term.0),
            commit_index: raft.as_ref().map_or(0, |raft| raft.commit.0),
            applied_index: applied.applied.index.0,
            epoch: record.epoch.0,
            replicas: record.node_ids(&record.membership.voters),
            learners: record.node_ids(&record.membership.learners),
            plugin: shard.module().map(Plugin::of).unwrap_or_default(),
            state_hash: format!("{:016x}", applied.state_hash),
            time_ahead_ms: self.time_ahead_ms(shard),
            time_behind_ms: if behind_ms > USUAL_LEAD_MS { behind_ms } else { 0 },
            lag_ms: self.routing.lag_of(record.group).unwrap_or_default().as_millis() as u64,
            generation: format!("{:016x}", record.lineage.generation.0),
            reason,
        }
    }
}
