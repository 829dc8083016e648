//! The state that a cluster reports.

use std::time::{Duration, SystemTime};

use raft_kv_proto::v1::{self, LevelStatus, ShardReplica, SlotRange};

use crate::{
    error::{Error, Result},
    views::{
        ClusterKeyspace, ClusterNode, ClusterOperation, ClusterShard, ClusterZone, FromWire,
        UnknownState,
    },
};

/// A cluster: its nodes, shards and operations.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClusterState {
    /// The cluster's id.
    pub cluster_id: String,
    /// Version of the routing table.
    pub version: u64,
    /// Number of slots of the keyspace `default`.
    pub slots: u32,
    /// Slots of `default` that no shard owns.
    pub unowned_slots: Vec<SlotRange>,
    /// Whether it rebalances replicas and leaders automatically.
    pub balancer: bool,
    /// The replicas that each shard should have; 0 from a node of 0.3.0.
    pub replicas_wanted: u32,
    /// Its feature level.
    pub level: Option<LevelStatus>,
    /// Its nodes.
    pub nodes: Vec<ClusterNode>,
    /// Its zones; empty if no node has one.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Vec::is_empty"))]
    pub zones: Vec<ClusterZone>,
    /// Its shards.
    pub shards: Vec<ClusterShard>,
    /// The running and the most recently finished operations.
    pub operations: Vec<ClusterOperation>,
}

/// The preview of a shard's rebuild; see [`Admin::try_rebuild`](super::Admin::try_rebuild).
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct RebuildPreview {
    /// The shard's replicas.
    pub replicas: Vec<ShardReplica>,
    /// Human-readable descriptions of the data that may be lost.
    pub may_be_lost: Vec<String>,
}

/// A change of a shard's time; see [`Admin::set_time`](super::Admin::set_time).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeChange {
    /// The time of the shard's last entry before the change.
    pub from: SystemTime,
    /// The new time.
    pub to: SystemTime,
}

impl From<v1::SetShardTimeResponse> for TimeChange {
    fn from(answer: v1::SetShardTimeResponse) -> Self {
        let time = |unix_ms| SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms);
        TimeChange { from: time(answer.from_unix_ms), to: time(answer.to_unix_ms) }
    }
}

impl TryFrom<v1::ClusterResponse> for ClusterState {
    type Error = Error;

    fn try_from(answer: v1::ClusterResponse) -> Result<Self> {
        let operations = answer.operations.into_iter().map(ClusterOperation::try_from);
        Ok(Self {
            cluster_id: answer.cluster_id,
            version: answer.version,
            slots: answer.slots,
            unowned_slots: answer.unowned_slots,
            replicas_wanted: answer.replicas_wanted,
            balancer: answer.balancer,
            level: answer.level,
            nodes: answer.nodes.into_iter().map(ClusterNode::from).collect(),
            zones: answer.zones.into_iter().map(ClusterZone::from).collect(),
            shards: answer.shards.into_iter().map(ClusterShard::from).collect(),
            operations: operations.collect::<Result<_>>()?,
        })
    }
}

impl From<v1::ClusterNode> for ClusterNode {
    fn from(node: v1::ClusterNode) -> Self {
        Self::from_wire(node).expect("it has no operation's state")
    }
}

impl From<v1::ClusterZone> for ClusterZone {
    fn from(zone: v1::ClusterZone) -> Self {
        Self::from_wire(zone).expect("it has no operation's state")
    }
}

impl From<v1::ClusterKeyspace> for ClusterKeyspace {
    fn from(keyspace: v1::ClusterKeyspace) -> Self {
        Self::from_wire(keyspace).expect("it has no operation's state")
    }
}

impl From<v1::ClusterShard> for ClusterShard {
    fn from(shard: v1::ClusterShard) -> Self {
        Self::from_wire(shard).expect("it has no operation's state")
    }
}

impl TryFrom<v1::ClusterOperation> for ClusterOperation {
    type Error = Error;

    fn try_from(operation: v1::ClusterOperation) -> Result<Self> {
        let id = operation.id;
        Self::from_wire(operation).map_err(|UnknownState(state)| Error::BadResponse {
            message: format!("that operation {id} is {state:?}"),
        })
    }
}
