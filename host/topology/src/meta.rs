//! What the cluster knows of itself: its nodes, keyspaces and shards, which slots they own, and
//! the operations under way.
//!
//! This is the state of the group *meta*, a Raft group like any other whose state
//! machine is this module instead of a plugin. Every node keeps a copy.
//!
//! The shards' own logs decide what becomes of them; meta is told, and keeps for each
//! shard the newest record it was told of. Invariants:
//! - a record of an older epoch never replaces a newer one;
//! - a slot has one owner at most: of two shards that claim it, the one with the higher
//!   epoch;
//! - a group that ended (deleted, or merged into another) never comes back: a number is
//!   given once, and a group that has one and is neither listed nor expected has ended;
//! - an operation takes part in no other's shards while it runs, those that change plugins excepted:
//!   of these, one at a time runs in a keyspace. The deletion of a keyspace ends or awaits all others in it;
//! - name and version stand for one module, as long as it is known.
//!
//! Nothing here does input or output.

mod begin;
mod command;
mod feed;
mod join_token;
mod keyspace;
mod kinds;
mod level;
mod node;
mod operation;
mod plugin;
mod receipt;
mod request;
mod state;
mod stored;
mod table;
#[cfg(test)]
mod tests;

use raft_lite::GroupId;

pub use begin::check_node_id;
pub use command::{
    Begin, Change, EndShard, FolderNoted, HavePlugin, MetaCommand, MetaError, MetaReply, Observe,
    PutNode, PutPlugin, Step,
};
pub use feed::{History, Watcher};
pub use join_token::{JoinToken, MAX_JOIN_TOKENS, PutJoinToken, SpendJoinToken};
pub use keyspace::{KeyspaceEntry, KeyspaceState, NoteSizes, Quota, SetQuota};
pub use kinds::*;
pub use level::RaiseLevel;
pub use node::{FolderId, MAX_REMOVED_NODES, NodeEntry};
pub use operation::{Operation, OperationId, Origin, Outcome};
pub use plugin::{PluginDescription, PluginEntry};
pub use raft_kv_formats::FeatureLevel;
pub use receipt::{Attempt, KeptRefusal, MAX_RECEIPT_BYTES, OperationSummary, Receipt};
pub use state::{EPOCHS_SKIPPED, MetaState};
pub use stored::{ChangedRows, StoredOperation, StoredOrigin, StoredRequest, StoredSwitch};
pub use table::Table;

/// The group that keeps this.
pub const META_GROUP: GroupId = GroupId(0);
/// Its name.
pub const META_NAME: &str = "meta";
/// Nodes that replicate it, at most.
pub const META_REPLICAS: usize = 5;
/// Nodes that replicate a shard, if there are so many.
pub const REPLICAS: usize = 3;
