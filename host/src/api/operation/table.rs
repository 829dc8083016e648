//! The table of the calls that begin an operation and wait for it. A row gives a call's REST route, its
//! OpenAPI entry and its gRPC handler; `row` describes the columns.
//!
//! Calls that do more, such as a dry run, have handlers of their own in `http::admin` and `grpc::admin`.

use std::num::NonZeroU32;

use raft_kv_service::{OperationView, current_keyspace, split_request};
use raft_kv_topology::meta::{
    CreateRequest, DeleteKeyspaceRequest, DeleteRequest, MergeRequest, MoveRequest, Movement,
    RemoveNodeRequest, Request,
};
use serde::Deserialize;

use super::row::operations;

operations! {
    /// Creates a shard in the request's keyspace.
    create_shard {
        grpc: CreateShardRequest { shard, nodes } -> OperationResponse,
        rest: post "/admin/shard", body: CreateShard { shard_id: shard, nodes },
        begins: Request::Create(CreateRequest { shard, nodes, keyspace: current_keyspace() }),
    }

    /// Deletes a shard.
    delete_shard {
        grpc: DeleteShardRequest { shard, force } -> OperationResponse,
        rest: delete "/admin/shard/{shard}", path: OfShard { shard }, query: Force { force },
        begins: Request::Delete(DeleteRequest { shard, force }),
    }

    /// Moves a replica to another node.
    migrate_shard {
        grpc: MigrateShardRequest { shard, from, to } -> OperationResponse,
        rest: post "/admin/shard/{shard}/migrate",
            path: OfShard { shard }, body: Migrate { from, to },
        begins: Request::Move(MoveRequest::new(shard, Movement::Migrate { from, to })),
    }

    /// Splits a shard in two.
    split_shard {
        grpc: SplitShardRequest { shard, new_shards } -> OperationResponse,
        rest: post "/admin/shard/{shard}/split",
            path: OfShard { shard }, body: Split { new_shards },
        begins: split_request(shard, &new_shards)?,
    }

    /// Merges shards into one of them.
    merge_shards {
        grpc: MergeShardsRequest { sources, target } -> OperationResponse,
        rest: post "/admin/shard/merge", body: Merge { sources, target },
        begins: Request::Merge(MergeRequest { shard: target, sources }),
    }

    /// Adds a replica.
    add_replica {
        grpc: ReplicaRequest { shard, node } -> ReplicaResponse,
        rest: post "/admin/shard/{shard}/replica",
            path: OfShard { shard }, body: AddReplica { node },
        begins: Request::Move(MoveRequest::new(shard, Movement::Add { to: node })),
    }

    /// Removes a replica.
    remove_replica {
        grpc: ReplicaRequest { shard, node, replicas } -> ReplicaResponse,
        rest: delete "/admin/shard/{shard}/replica/{node}",
            path: OfReplica { shard, node }, query: Replicas { replicas },
        begins: Request::Move(MoveRequest {
            replicas: NonZeroU32::new(replicas),
            ..MoveRequest::new(shard, Movement::Remove { from: node })
        }),
    }

    /// Deletes a keyspace and its shards.
    delete_keyspace {
        grpc: DeleteKeyspaceRequest { keyspace: name, force } -> OperationResponse,
        rest: delete "/admin/keyspace/{name}", path: OfKeyspace { name }, query: Force { force },
        begins: Request::DeleteKeyspace(DeleteKeyspaceRequest { name, force }),
    }

    /// Moves all replicas off a node and removes it.
    remove_node {
        grpc: RemoveNodeRequest { node_id: node, replicas } -> OperationResponse,
        rest: delete "/admin/node/{node}", path: OfNode { node }, query: Replicas { replicas },
        begins: Request::RemoveNode(RemoveNodeRequest { node, replicas: NonZeroU32::new(replicas) }),
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
struct OfShard {
    shard: String,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
struct OfReplica {
    shard: String,
    node: String,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
struct OfKeyspace {
    name: String,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
struct OfNode {
    node: String,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Force {
    /// Deletes it even if it holds data.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(in crate::api) struct Replicas {
    /// The fewest replicas that a shard may be left with; by default three.
    #[serde(default)]
    pub(in crate::api) replicas: u32,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct CreateShard {
    pub(in crate::api) shard_id: String,
    /// The cluster chooses if there are none.
    #[serde(default)]
    pub(in crate::api) nodes: Vec<String>,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Migrate {
    pub(in crate::api) from: String,
    pub(in crate::api) to: String,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct Split {
    new_shards: Vec<String>,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct Merge {
    sources: Vec<String>,
    target: String,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct AddReplica {
    node: String,
}
