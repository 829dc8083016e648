//! Requests and operations as they are stored and sent: one message for all kinds, with defaults in the
//! fields that a kind does not have.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

/// A [`Request`](crate::meta::Request) as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
pub struct StoredRequest {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(string, tag = "2")]
    pub shard: String,
    #[prost(string, tag = "3")]
    pub new_shard: String,
    #[prost(string, tag = "4")]
    pub from: String,
    #[prost(string, tag = "5")]
    pub to: String,
    #[prost(string, repeated, tag = "6")]
    pub nodes: Vec<String>,
    /// The shards to merge, or those whose plugin changes.
    #[prost(string, repeated, tag = "7")]
    pub sources: Vec<String>,
    #[prost(bool, tag = "8")]
    pub force: bool,
    #[prost(string, tag = "9")]
    pub plugin: String,
    #[prost(string, tag = "10")]
    pub version: String,
    #[prost(string, tag = "11")]
    pub canary: String,
    #[prost(uint64, tag = "12")]
    pub canary_ms: u64,
    #[prost(uint64, tag = "13")]
    pub fuel: u64,
    #[prost(uint64, tag = "14")]
    pub memory_bytes: u64,
    /// This field and the following ones are of level 3.
    #[prost(uint64, tag = "40")]
    pub keyspace: u64,
    #[prost(string, tag = "41")]
    pub keyspace_name: String,
    #[prost(bytes = "vec", optional, tag = "42")]
    pub config: Option<Vec<u8>>,
    #[prost(uint32, tag = "43")]
    pub slots: u32,
    #[prost(uint32, tag = "44")]
    pub shards: u32,
    #[prost(uint64, tag = "45")]
    pub max_rate: u64,
    #[prost(uint64, tag = "46")]
    pub max_bytes: u64,
    #[prost(uint32, tag = "47")]
    pub events: u32,
    /// Of level 6.
    #[prost(uint64, tag = "70")]
    pub continues: u64,
    /// The replicas that a removal accepts; 0 for the default. Only its command has it, not its operation.
    #[prost(uint32, tag = "80")]
    pub replicas: u32,
    /// Of level 6.
    #[prost(bool, tag = "90")]
    pub stops_at_breaks: bool,
}

/// An [`Operation`](crate::meta::Operation) as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
pub struct StoredOperation {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub request_id: u64,
    #[prost(message, required, tag = "3")]
    pub request: StoredRequest,
    #[prost(uint64, tag = "4")]
    pub group: u64,
    #[prost(uint64, tag = "5")]
    pub child: u64,
    #[prost(uint64, repeated, tag = "6")]
    pub sources: Vec<u64>,
    /// Starts and ends, in turn.
    #[prost(uint32, repeated, tag = "7")]
    pub slots: Vec<u32>,
    #[prost(int32, tag = "8")]
    pub step: i32,
    #[prost(uint64, tag = "9")]
    pub steps: u64,
    #[prost(string, tag = "10")]
    pub message: String,
    // Tag 11 is reserved.
    #[prost(uint64, tag = "12")]
    pub started_ms: u64,
    #[prost(uint64, tag = "13")]
    pub ended_ms: u64,
    /// 0 running, 1 done, 2 rolled back.
    #[prost(int32, tag = "14")]
    pub outcome: i32,
    #[prost(bool, tag = "15")]
    pub cancelled: bool,
    #[prost(uint64, tag = "16")]
    pub attempt: u64,
    #[prost(btree_map = "uint64, message", tag = "17")]
    pub switched: BTreeMap<u64, StoredSwitch>,
    #[prost(uint64, tag = "18")]
    pub watched_until_ms: u64,
    // Tag 19 is reserved.
    #[prost(string, tag = "20")]
    pub fault: String,
    #[prost(message, required, tag = "21")]
    pub origin: StoredOrigin,
    /// The distinct configurations in `switched`. Most shards have the same, and each step stores them.
    #[prost(bytes = "bytes", repeated, tag = "40")]
    pub configs: Vec<Bytes>,
}

/// An [`Origin`](crate::meta::Origin) as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
pub struct StoredOrigin {
    /// 0 an operator, 1 the balancer, 2 the guard, 3 the removal of a node.
    #[prost(int32, tag = "1")]
    pub party: i32,
    /// The party's reason, or the node, or from level 4 the operator's user name.
    #[prost(string, tag = "2")]
    pub detail: String,
    /// Of the guard: the index at which the replica's state differed, if it did.
    #[prost(uint64, optional, tag = "3")]
    pub differed_at: Option<u64>,
}

/// A [`Switch`](crate::meta::Switch) as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
pub struct StoredSwitch {
    #[prost(bytes = "bytes", tag = "1")]
    pub from: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub to: Bytes,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(uint64, tag = "4")]
    pub fuel_before: u64,
    #[prost(uint64, tag = "5")]
    pub memory_bytes_before: u64,
    #[prost(bool, tag = "6")]
    pub fresh_instances_before: bool,
    #[prost(uint64, tag = "7")]
    pub previous_fuel: u64,
    #[prost(uint64, tag = "8")]
    pub previous_memory_bytes: u64,
    #[prost(bool, tag = "9")]
    pub previous_fresh_instances: bool,
    /// Starts and ends, in turn.
    #[prost(uint32, repeated, tag = "10")]
    pub slots: Vec<u32>,
    #[prost(string, tag = "11")]
    pub warning: String,
    #[prost(bytes = "bytes", tag = "12")]
    pub previous: Bytes,
    /// A place in the operation's `configs`, from 1; 0 for the empty configuration.
    #[prost(uint32, tag = "40")]
    pub config_before: u32,
    #[prost(uint32, tag = "41")]
    pub previous_config: u32,
}
