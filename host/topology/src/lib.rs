//! The model of a cluster and its shards, and the rules by which they change.
//!
//! - [`ShardDescriptor`]: a shard's metadata. A replica stores it with its [`ReplicaState`], as a
//!   [`ShardRecord`].
//! - [`Keyspace`]: the range of slots that a shard stays within.
//! - [`ShardChange`]: the effect of a structural log entry on a node's replicas.
//! - [`install`], [`refound`] and others: the same for a replica that is created or removed outside
//!   its own log.
//! - [`unowned`], [`MetaState::shards_seen_with`](meta::MetaState::shards_seen_with): slot
//!   ownership.
//! - [`RestoreStep`]: how an empty shard is filled from a backup.
//! - [`ReplaceStep`]: how a shard with data is emptied for one.
//! - [`LastKnown`], [`Generation`]: how indexes continue after writes may have been lost.
//! - [`check_key`]: whether a command may run without its routing key.
//! - [`check_caller`], [`check_protocol`]: whether it fits the plugin in other respects.
//! - [`Zones`]: the nodes' zones, and which of them a group could lose.
//! - [`mail`]: the rules of messages between objects.
//! - [`meta`]: the cluster's metadata.
//!
//! *Architecture invariant:* everything here is a pure function of its arguments. This crate uses
//! no clock, thread, disk or network, nor tokio, tonic, RocksDB or wasmtime. It decides and the
//! node executes, so the simulator runs the production rules.

#![forbid(unsafe_code)]

#[cfg(test)]
mod frozen;
pub mod fuel_advice;
mod keyspace;
mod lineage;
pub mod mail;
pub mod meta;
mod ownership;
mod plugin_fit;
mod record;
mod replace;
mod replicas;
mod restore;
mod routing_key;
mod shard_change;
mod slots;
mod traced;
pub mod transaction;
mod zones;

pub use keyspace::{Keyspace, KeyspaceId, MAX_KEYSPACE_SLOTS};
pub use lineage::{Generation, INDEXES_SKIPPED, LastKnown, Lineage, MAX_RESTORED_INDEX};
pub use ownership::unowned;
pub use plugin_fit::{
    DECLARED_KV_PROTOCOL, ETCD_PLUGIN, FIRST_TURN_PROTOCOL, KV_PLUGIN, KV_PROTOCOL, LOSS,
    OBJECT_PROTOCOL, Protocols, WAKE_PROTOCOL, check_caller, check_protocol, wake_command,
};
pub use raft_kv_formats::{keyspace::EventMode, rows};
pub use record::{
    Allowance, ApplyState, Frozen, MergeId, Phase, PluginId, ReplicaState, ShardDescriptor,
    ShardRecord, first_replica, node_number,
};
pub use replace::{Clearing, ReplaceStep};
pub use replicas::{Installed, Refounded, bars_founding, gets_back, install, refound};
pub use restore::{BackupId, RestoreStep, RestoreTerms};
pub use routing_key::check_key;
pub use shard_change::{Changed, Previous, Refusal, ShardChange, Surroundings};
pub use slots::{
    MAX_SLOTS, Slot, SlotRange, count, flattened, normalized, overlap, slot_of, split_at, without,
};
pub use traced::{add_trace, caller_in, trace_in};
pub use zones::{Zones, check_zone};
