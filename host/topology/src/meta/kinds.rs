//! The list of all kinds of operation. Each has a file with its request, its preconditions, its state
//! while it runs, and the stored form of both.
//!
//! A `step` is the one to take next; a kind without one has a single step. A `shard` is the name of the
//! shard in the request.

mod activate;
mod add_plugin;
mod create;
mod create_keyspace;
mod delete;
mod delete_keyspace;
mod merge;
mod move_replica;
mod rebuild;
mod rebuild_shard;
mod remove_node;
mod split;
mod switch;

use super::{
    MetaError, MetaState, StoredOperation, StoredRequest,
    operation::{Kind, operation_kinds},
    request::{RequestKind, request_kinds},
};

pub use activate::{
    Activate, ActivateStep, Activation, Canary, Direction, MAX_FUEL_PER_COMMAND,
    MAX_INSTANCE_BYTES, RollBackRequest,
};
pub use add_plugin::AddPlugin;
pub use create::{Create, CreateRequest, CreateStep};
pub use create_keyspace::{
    CreateKeyspace, CreateKeyspaceRequest, MAX_FIRST_SHARDS, MAX_KEYSPACES, NEW_KEYSPACE_FUEL,
};
pub use delete::{Delete, DeleteRequest};
pub use delete_keyspace::{DeleteKeyspace, DeleteKeyspaceRequest, DeleteKeyspaceStep};
pub use merge::{Merge, MergeRequest, MergeStep, why_no_merge};
pub use move_replica::{MoveReplica, MoveRequest, Movement};
pub use rebuild::{Rebuild, RebuildRequest, RebuildStep};
pub use rebuild_shard::{RebuildShard, RebuildShardRequest, RebuildShardStep};
pub use remove_node::{RemoveNode, RemoveNodeRequest, RemoveNodeStep};
pub use split::{Split, SplitRequest};
pub use switch::Switch;

// The numbers are stored: never reuse one. 0 and 9 are reserved.
request_kinds! {
    Create(CreateRequest): CREATE = 1;
    Split(SplitRequest): SPLIT = 2;
    Move(MoveRequest): MIGRATE = 3, ADD_REPLICA = 6, REMOVE_REPLICA = 7;
    Merge(MergeRequest): MERGE = 4;
    Delete(DeleteRequest): DELETE = 5;
    RemoveNode(RemoveNodeRequest): REMOVE_NODE = 8;
    AddPlugin(AddPlugin): ADD_PLUGIN = 10;
    ActivatePlugin(Activation): ACTIVATE_PLUGIN = 11;
    RollBackPlugin(RollBackRequest): ROLL_BACK_PLUGIN = 12;
    Rebuild(RebuildRequest): REBUILD = 13;
    RebuildShard(RebuildShardRequest): REBUILD_SHARD = 14;
    CreateKeyspace(CreateKeyspaceRequest): CREATE_KEYSPACE = 15;
    DeleteKeyspace(DeleteKeyspaceRequest): DELETE_KEYSPACE = 16;
}

operation_kinds! {
    Create(Create),
    Split(Split),
    Move(MoveReplica),
    Merge(Merge),
    Delete(Delete),
    RemoveNode(RemoveNode),
    AddPlugin(AddPlugin),
    Activate(Activate),
    Rebuild(Rebuild),
    RebuildShard(RebuildShard),
    CreateKeyspace(CreateKeyspace),
    DeleteKeyspace(DeleteKeyspace),
}
