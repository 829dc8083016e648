//! What a cluster and a shard are, and what each change makes of them.
//!
//! - [`ShardDescriptor`]: what a shard is. A replica stores it with its [`ReplicaState`], as a
//!   [`ShardRecord`].
//! - [`Keyspace`]: the range of slots that a shard stays within.
//! - [`ShardChange`]: what an entry in a shard's log makes of the replicas on a node.
//! - [`install`], [`refound`] and their like: the same for a replica that comes or goes other than
//!   by its own log.
//! - [`unowned`], [`MetaState::shards_seen_with`](meta::MetaState::shards_seen_with): who owns a
//!   slot.
//! - [`RestoreStep`]: how an empty shard is filled from a backup.
//! - [`LastKnown`], [`Generation`]: how numbers go on after writes may have been lost.
//! - [`check_key`]: whether a command may run without its routing key.
//! - [`check_caller`], [`check_protocol`]: whether it fits the plugin in other respects.
//! - [`meta`]: what the cluster knows of itself.
//!
//! *Architecture invariant:* everything here is a pure function of its arguments. This crate never
//! knows a clock, a thread, a disk or a network, and never tokio, tonic, RocksDB or wasmtime. It
//! decides; the node carries out. So whatever else drives these rules, such as a simulator, runs
//! the very ones that serve.

#![forbid(unsafe_code)]

#[cfg(test)]
mod frozen;
mod keyspace;
mod lineage;
pub mod meta;
mod ownership;
mod plugin_fit;
mod record;
mod replicas;
mod restore;
mod routing_key;
mod shard_change;
mod slots;

pub use keyspace::{Keyspace, KeyspaceId, MAX_KEYSPACE_SLOTS};
pub use lineage::{Generation, INDEXES_SKIPPED, LastKnown, Lineage, MAX_RESTORED_INDEX};
pub use ownership::unowned;
pub use plugin_fit::{
    ETCD_PLUGIN, KV_PLUGIN, KV_PROTOCOL, Protocols, WAKE_PROTOCOL, check_caller, check_protocol,
    wake_command,
};
pub use raft_kv_formats::{keyspace::EventMode, rows};
pub use record::{
    Allowance, ApplyState, Frozen, MergeId, Phase, PluginId, ReplicaState, ShardDescriptor,
    ShardRecord, first_replica, node_number,
};
pub use replicas::{Installed, Refounded, bars_founding, gets_back, install, refound};
pub use restore::{BackupId, RestoreStep, RestoreTerms};
pub use routing_key::check_key;
pub use shard_change::{Changed, Previous, Refusal, ShardChange, Surroundings};
pub use slots::{
    MAX_SLOTS, Slot, SlotRange, count, flattened, normalized, overlap, slot_of, split_at, without,
};
