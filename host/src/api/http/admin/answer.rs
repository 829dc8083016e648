//! The bodies of answers under `/admin` that are not the service's own views.

use raft_kv_service::{
    DryRun, NodeView, OperationView, Plugin, PluginView, RebuildPreview, ShardView,
};
use serde::Serialize;

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct ShardList {
    pub(super) shards: Vec<ShardView>,
}

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct NodeList {
    pub(super) nodes: Vec<NodeView>,
}

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct OperationList {
    pub(super) operations: Vec<OperationView>,
}

/// The operation, or the preview of a dry run.
#[derive(Serialize, utoipa::ToSchema)]
#[serde(untagged)]
pub(super) enum RebuildAnswer {
    Operation(OperationView),
    Preview(RebuildPreview),
}

/// A completed leader transfer.
#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct Transferred {
    pub(super) shard_id: String,
    pub(super) leader: String,
}

/// A leader transfer in progress. The shard shows its outcome.
#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct Transferring {
    pub(super) shard_id: String,
    pub(super) to: String,
}

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct PluginList {
    pub(super) plugins: Vec<PluginView>,
}

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct PluginVersions {
    pub(super) name: String,
    pub(super) versions: Vec<PluginView>,
}

/// A module, and the operation that brings it to all nodes.
#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct Uploaded {
    pub(super) plugin: Plugin,
    pub(super) operation: OperationView,
    /// Breaking changes for the callers and data of the running versions; omitted if there are
    /// none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(super) breaks: Vec<String>,
}

/// The operation, or the results of a dry run.
#[derive(Serialize, utoipa::ToSchema)]
#[serde(untagged)]
pub(super) enum ActivateAnswer {
    Operation(OperationView),
    DryRun(DryRun),
}

#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct PluginDeleted {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) deleted: bool,
}
