//! The counters of all nodes, for a caller that reaches only one of them.
//!
//! They are not summed: a node that restarts or does not answer would make a sum fall. The views are also
//! the messages between nodes, so their tags must not change.

use std::collections::BTreeMap;

use raft_kv_proto::v1::ActivityOrder;
use raft_kv_users::Role;
use serde::Serialize;
use utoipa::ToSchema;

use super::Inspection;
use crate::{Caller, KeyspaceId};

/// The counters of a cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClusterActivity {
    /// The counters of each node that answered, by node id.
    pub nodes: BTreeMap<String, NodeActivity>,
    /// The error of each other node, by node id.
    pub missing: BTreeMap<String, String>,
}

/// The counters of a node since its start.
#[derive(prost::Message, Serialize, ToSchema)]
pub struct NodeActivity {
    /// The time of the reading, in milliseconds since the node started.
    #[prost(uint64, tag = "1")]
    pub uptime_ms: u64,
    /// Conditions of the node that need an operator, as sentences without their subject.
    #[prost(string, repeated, tag = "2")]
    pub warnings: Vec<String>,
    /// The upper bounds of the buckets in `operations`, in microseconds.
    #[prost(uint64, repeated, tag = "3")]
    pub bucket_micros: Vec<u64>,
    /// The operations that clients sent to this node.
    #[prost(message, repeated, tag = "4")]
    pub operations: Vec<OperationActivity>,
    /// Those that failed, by cause.
    #[prost(btree_map = "string, uint64", tag = "5")]
    pub errors: BTreeMap<String, u64>,
    /// By shard, those that its plugin ran. Shards without any are left out.
    #[prost(btree_map = "string, uint64", tag = "6")]
    pub load: BTreeMap<String, u64>,
    /// The node's replicas, by shard.
    #[prost(btree_map = "string, message", tag = "7")]
    pub replicas: BTreeMap<String, ReplicaActivity>,
    /// Whether `load` or `replicas` was cut at 10,000 shards.
    #[prost(bool, tag = "8")]
    pub truncated: bool,
    /// The versions of plugins that have run here.
    #[prost(message, repeated, tag = "9")]
    pub plugins: Vec<PluginActivity>,
    /// The last 20 leader transfers from this node, the oldest first.
    #[prost(message, repeated, tag = "10")]
    pub transfers: Vec<TransferActivity>,
}

/// A leader transfer that an operator, the balancer or an operation on a plugin has ordered.
#[derive(prost::Message, Serialize, ToSchema)]
pub struct TransferActivity {
    /// The shard's name.
    #[prost(string, tag = "1")]
    pub shard_id: String,
    /// The shard's Raft group. A later shard can have the same name, but not the same group.
    #[prost(uint64, tag = "2")]
    pub group: u64,
    /// The node that took over.
    #[prost(string, tag = "3")]
    pub to: String,
    /// Milliseconds since the transfer.
    #[prost(uint64, tag = "4")]
    pub age_ms: u64,
}

/// The durations of one kind of operation.
#[derive(prost::Message, Serialize, ToSchema)]
pub struct OperationActivity {
    /// Such as `put`.
    #[prost(string, tag = "1")]
    pub op: String,
    /// The count in each bucket, not cumulative. The last bucket has no upper bound.
    #[prost(uint64, repeated, tag = "2")]
    pub buckets: Vec<u64>,
}

/// The progress of a replica, and its plugin's calls since the last activation.
#[derive(PartialEq, prost::Message, Serialize, ToSchema)]
pub struct ReplicaActivity {
    /// The highest index known to be committed.
    #[prost(uint64, tag = "1")]
    pub commit_index: u64,
    /// The highest index applied.
    #[prost(uint64, tag = "2")]
    pub applied_index: u64,
    /// Commands and queries that ran here.
    #[prost(uint64, tag = "3")]
    pub calls: u64,
    /// Those that failed by the plugin's fault.
    #[prost(uint64, tag = "4")]
    pub faults: u64,
    /// The kind and message of the first of them; only for an admin of the shard's keyspace.
    #[prost(string, tag = "5")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub first_fault: String,
    #[prost(uint64, tag = "6")]
    #[serde(skip)]
    pub(crate) keyspace: u64,
    /// Milliseconds since the last fault occurred here. A node that starts repeats those at the end of its log.
    #[prost(uint64, optional, tag = "7")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_fault_age_ms: Option<u64>,
}

/// The counters of a version of a plugin. Every replica runs every command.
#[derive(prost::Message, Serialize, ToSchema)]
pub struct PluginActivity {
    /// The plugin's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its version.
    #[prost(string, tag = "2")]
    pub version: String,
    /// Commands by result: `ok`, or the kind of failure.
    #[prost(btree_map = "string, uint64", tag = "3")]
    pub commands: BTreeMap<String, u64>,
    /// Fuel that the commands used.
    #[prost(uint64, tag = "4")]
    pub fuel: u64,
    /// Linear memory of the instance that ran last.
    #[prost(uint64, tag = "5")]
    pub memory_bytes: u64,
}

impl Inspection {
    /// Asks all nodes. None of them reads its disk for this.
    ///
    /// A fault's text can have keys and values, so it requires the same role as the plugin's log.
    pub async fn activity(&self, caller: Option<Caller>) -> ClusterActivity {
        let (mut nodes, missing) = self.orders.ask_all::<NodeActivity>(ActivityOrder {}).await;
        if let Some(roles) = caller.map(Caller::roles) {
            let table = self.routing.table();
            for replica in nodes.values_mut().flat_map(|node| node.replicas.values_mut()) {
                let keyspace = table.keyspace(KeyspaceId(replica.keyspace));
                if !keyspace.is_ok_and(|keyspace| roles.allow(&keyspace.name, Role::Admin, b"")) {
                    replica.first_fault.clear();
                }
            }
        }
        ClusterActivity { nodes, missing }
    }
}
