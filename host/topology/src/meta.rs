//! The cluster's metadata: its nodes, keyspaces, shards and users, slot ownership, and running operations.
//!
//! This is the state of the group *meta*, a Raft group like any other whose state
//! machine is this module instead of a plugin. Every node keeps a copy.
//!
//! Each shard's own log is authoritative; meta keeps the newest record reported for each shard.
//! Invariants:
//! - a record of an older epoch never replaces a newer one;
//! - a slot has one owner at most: of two shards that claim it, the one with the higher
//!   epoch;
//! - a group that ended (deleted, or merged into another) never comes back: a number is
//!   given once, and a group that has one and is neither listed nor expected has ended;
//! - running operations share no shard, except those that change plugins, of which one runs in a
//!   keyspace at a time. The deletion of a keyspace ends or awaits all others in it;
//! - name and version stand for one module, as long as it is known.
//!
//! Nothing here does input or output.

mod begin;
mod command;
mod description;
mod feed;
mod findings;
mod grant;
mod join_token;
mod keyspace;
mod kinds;
mod leftovers;
mod level;
mod node;
mod operation;
mod plugin;
mod receipt;
mod replacement;
mod replay;
mod replication;
mod request;
mod state;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod users;

use raft_lite::GroupId;

pub use begin::check_node_id;
pub use command::{
    Begin, Change, EndShard, FolderNoted, HavePlugin, MetaCommand, MetaError, MetaReply, Observe,
    PutNode, PutPlugin, RetirePlugin, Step,
};
pub use feed::{History, Watcher};
pub use findings::{Note, Rehearsed, Report};
pub use grant::{Grantee, Grants, SetGrant};
pub use join_token::{JoinToken, MAX_JOIN_TOKENS, PutJoinToken, SpendJoinToken};
pub use keyspace::{KeyspaceEntry, KeyspaceState, NoteSizes, Quota, SetQuota};
pub use kinds::*;
pub use leftovers::{Leftover, Leftovers};
pub use level::RaiseLevel;
pub use node::{FolderId, MAX_REMOVED_NODES, NodeEntry};
pub use operation::{Operation, OperationId, Origin, Outcome};
pub use plugin::{PluginDescription, PluginEntry};
pub use raft_kv_formats::FeatureLevel;
pub use receipt::{Attempt, KeptRefusal, MAX_RECEIPT_BYTES, OperationSummary, Receipt};
pub use replacement::{Replace, ReplaceStage, Replacement};
pub use state::{EPOCHS_SKIPPED, MetaState};
pub use stored::{ChangedRows, StoredOperation, StoredOrigin, StoredRequest, StoredSwitch};
pub use table::Table;
pub use users::{
    AccessChange, AddUser, AuthSettings, ClusterUser, Configure, EditUser, ImportEffect,
    ImportUsers, KeyspaceRoles, MAX_USER_TOKENS, MAX_USERS, MAX_USERS_BYTES, RevokeToken, Rotate,
    UserCommand, UserToken, Users,
};

/// The meta group's id.
pub const META_GROUP: GroupId = GroupId(0);
/// Its name.
pub const META_NAME: &str = "meta";
/// Nodes that replicate it, at most.
pub const META_REPLICAS: usize = 5;
/// A shard's replicas, if the cluster has enough nodes.
pub const REPLICAS: usize = 3;
