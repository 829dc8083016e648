//! How the cluster is shown: nodes, shards and operations.

use serde::Serialize;

use crate::service::{
    admin::{readiness::UnavailableShard, status::Slots},
    agent::LevelView,
    plugins::Plugin,
};

/// A node of the cluster.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct NodeView {
    /// Its id.
    pub node_id: String,
    /// `host:port` that it is reached at.
    pub address: String,
    /// `up` or `down`.
    pub state: &'static str,
    /// Whether it is being removed.
    pub draining: bool,
    /// Whether it is up, and one of its replicas, that of the cluster's own state included, is
    /// missing, out of service or not a voter yet.
    pub catching_up: bool,
    /// Whether it replicates the cluster's own group.
    pub meta: bool,
    /// Replicas of shards on it.
    pub replicas: u32,
    /// Shards that it leads.
    pub leaders: u32,
    /// Bytes of its data folder.
    pub disk_usage_bytes: u64,
    /// Bytes free on its disk.
    pub disk_free_bytes: u64,
    /// Version of its program.
    pub version: String,
}

/// A shard.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct ShardView {
    /// Its name.
    pub shard_id: String,
    /// Its Raft group.
    pub group: u64,
    /// Its slots.
    pub slots: Vec<Slots>,
    /// Version of its slots and replicas.
    pub epoch: u64,
    /// The node that leads, if one is known.
    pub leader: Option<String>,
    /// The nodes with a voting replica.
    pub replicas: Vec<String>,
    /// The nodes with a replica that is catching up and has no vote yet.
    pub learners: Vec<String>,
    /// `serving`, `frozen` or `no_leader`.
    pub state: &'static str,
    /// Why it cannot serve, if so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Bytes that a replica takes up on disk, roughly.
    pub bytes: u64,
    /// The highest index applied.
    pub applied_index: u64,
    /// The plugin it runs.
    pub plugin: Plugin,
    /// The operation under way that it takes part in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<u64>,
    /// The replicas that do not work.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedReplica>,
}

/// A replica that does not work. It is rebuilt from the others, if they do.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct FailedReplica {
    /// Its node.
    pub node_id: String,
    /// Why it does not work.
    pub reason: String,
    /// How often the node's replica of the shard was rebuilt in the last hours.
    pub rebuilds: u32,
    /// It is not rebuilt again before this, milliseconds since 1970.
    pub next_rebuild_unix_ms: u64,
}

/// An operation, under way or ended.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct OperationView {
    /// Its number. Adding a node leaves no record, and has none.
    #[serde(skip_serializing_if = "is_zero")]
    pub id: u64,
    /// `create`, `split`, `migrate`, `merge`, `delete`, `add_replica`, `remove_replica`,
    /// `remove_node`, `add_node`, `add_plugin`, `activate_plugin`, `roll_back_plugin`, `rebuild` (a
    /// replica) or `rebuild_shard`.
    pub kind: String,
    /// What it does, in a few words.
    pub description: String,
    /// `running`, `done` or `rolled_back`.
    pub state: String,
    /// The step that is taken next.
    pub step: String,
    /// What it waits for, or how it ended.
    pub message: String,
    /// Who asked for it, and why.
    pub reason: String,
    /// When it began, milliseconds since 1970.
    pub started_unix_ms: u64,
    /// When it ended, milliseconds since 1970.
    pub ended_unix_ms: Option<u64>,
}

fn is_zero(id: &u64) -> bool {
    *id == 0
}

/// The whole cluster.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct ClusterView {
    /// Its id.
    pub cluster_id: String,
    /// Version of the routing table.
    pub version: u64,
    /// Number of slots.
    pub slots: u32,
    /// Slots that no shard owns.
    pub unowned_slots: Vec<Slots>,
    /// Whether the balancer begins operations by itself.
    pub balancer: bool,
    /// Its feature level.
    pub level: LevelView,
    /// Its nodes, in the order of their ids.
    pub nodes: Vec<NodeView>,
    /// Its shards, in the order of their groups.
    pub shards: Vec<ShardView>,
    /// The shards that cannot serve, in the same order.
    pub unavailable_shards: Vec<UnavailableShard>,
    /// Operations, in the order they began.
    pub operations: Vec<OperationView>,
}
