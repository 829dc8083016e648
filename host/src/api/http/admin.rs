//! `/admin`: the cluster's nodes, keyspaces, shards, plugins and operations.
//!
//! A mutating request is answered when it completes, or with 202 if it is still running at its
//! timeout.

mod answer;
mod grants;
mod history;
mod join_token;
mod keyspace;
mod level;
mod plugin;
mod recorded_calls;
mod request;
mod users;

use std::{num::NonZeroU32, time::Duration};

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{StatusCode, request::Parts};
use raft_kv_service::{
    AdminFront, ClusterActivity, ClusterView, NodeHistory, NodeView, OperationId, OperationRequest,
    OperationView, RemovalPreview, ServiceError, ShardView, TimeChange,
};
use raft_kv_topology::meta::{RebuildShardRequest, RemoveNodeRequest};
use serde::Serialize;
use tokio::{sync::Semaphore, time::timeout};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post, Put};

use super::{
    super::operation::{self, DEFAULT_WAIT, table::Replicas},
    Answer, AtAdmin,
    error::ApiError,
    extract::call_of,
    routes::Routes,
};
use answer::{NodeList, OperationList, RebuildAnswer, ShardList, Transferred, Transferring};
use request::{Balancer, JoinNode, Rebuild, SetTime, Transfer, Wait};

pub(in crate::api) use request::{InPath, InQuery, Sent, Terms};

/// Bounds the leader transfers that go on after their requests were answered. Beyond it a request
/// waits for its transfer, which takes 8 seconds at most.
static DETACHED_TRANSFERS: Semaphore = Semaphore::const_new(1024);

#[derive(utoipa::OpenApi)]
#[openapi(paths(
    cluster,
    activity,
    shards,
    shard,
    rebuild_shard,
    transfer_leader,
    set_time,
    nodes,
    add_node,
    node,
    node_history,
    preview_removal,
    operations,
    operation,
    cancel_operation,
    balancer,
    set_balancer,
))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    let routes = grants::add_to(keyspace::add_to(join_token::add_to(level::add_to(routes))));
    let routes = recorded_calls::add_to(routes);
    operation::table::add_to(plugin::add_to(users::add_to(history::add_to(routes))))
        .describe::<Description>()
        .serve(Get, "/admin/cluster", cluster)
        .serve(Get, "/admin/activity", activity)
        .serve(Get, "/admin/shard", shards)
        .serve(Get, "/admin/shard/{shard}", shard)
        .serve(Post, "/admin/shard/{shard}/rebuild", rebuild_shard)
        .serve(Post, "/admin/shard/{shard}/transfer-leader", transfer_leader)
        .serve(Post, "/admin/shard/{shard}/set-time", set_time)
        .serve(Get, "/admin/node", nodes)
        .serve(Post, "/admin/node", add_node)
        .serve(Get, "/admin/node/{node}", node)
        .serve(Get, "/admin/node/{node}/history", node_history)
        .serve(Get, "/admin/node/{node}/removal", preview_removal)
        .serve(Get, "/admin/operation", operations)
        .serve(Get, "/admin/operation/{id}", operation)
        .serve(Delete, "/admin/operation/{id}", cancel_operation)
        .serve(Get, "/admin/balancer", balancer)
        .serve(Put, "/admin/balancer", set_balancer)
}

/// The cluster: its nodes, shards and operations.
#[utoipa::path(
    get, path = "/admin/cluster", tag = "admin",
    responses((status = 200, body = ClusterView))
)]
async fn cluster(State(admin): AtAdmin) -> Answer {
    let (mut view, differences) =
        tokio::join!(admin.cluster.cluster_view(), admin.differences.differences());
    view.faults.extend(differences);
    Ok(Json(view).into_response())
}

/// The counters of all nodes. Rates and latencies follow from two answers.
#[utoipa::path(
    get, path = "/admin/activity", tag = "admin",
    responses((status = 200, body = ClusterActivity))
)]
async fn activity(State(admin): AtAdmin, head: Parts) -> Answer {
    let caller = call_of(&head.extensions).caller;
    Ok(Json(admin.inspection.activity(caller).await).into_response())
}

/// Lists the shards.
#[utoipa::path(
    get, path = "/admin/shard", tag = "admin",
    responses((status = 200, body = ShardList))
)]
async fn shards(State(admin): AtAdmin) -> Answer {
    Ok(Json(ShardList { shards: admin.cluster.cluster_view().await.shards }).into_response())
}

/// Shows a shard.
#[utoipa::path(
    get, path = "/admin/shard/{shard}", tag = "admin",
    params(("shard" = String, Path)),
    responses((status = 200, body = ShardView))
)]
async fn shard(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    let shards = admin.cluster.cluster_view().await.shards;
    one("shard", shards.into_iter().find(|shard| shard.shard_id == name), name)
}

/// Lists the nodes.
#[utoipa::path(
    get, path = "/admin/node", tag = "admin",
    responses((status = 200, body = NodeList))
)]
async fn nodes(State(admin): AtAdmin) -> Answer {
    Ok(Json(NodeList { nodes: admin.cluster.cluster_view().await.nodes }).into_response())
}

/// Shows a node.
#[utoipa::path(
    get, path = "/admin/node/{node}", tag = "admin",
    params(("node" = String, Path)),
    responses((status = 200, body = NodeView))
)]
async fn node(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    let nodes = admin.cluster.cluster_view().await.nodes;
    one("node", nodes.into_iter().find(|node| node.node_id == name), name)
}

/// A node's processor time, memory and operations in the last hour.
#[utoipa::path(
    get, path = "/admin/node/{node}/history", tag = "admin",
    params(("node" = String, Path)),
    responses((status = 200, body = NodeHistory))
)]
async fn node_history(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    Ok(Json(admin.inspection.node_history(&name).await?).into_response())
}

/// The dry run of a node's removal. It fails if the removal would be refused.
#[utoipa::path(
    get, path = "/admin/node/{node}/removal", tag = "admin",
    params(("node" = String, Path), Replicas),
    responses((status = 200, body = RemovalPreview))
)]
async fn preview_removal(
    State(admin): AtAdmin,
    InPath(node): InPath<String>,
    InQuery(Replicas { replicas }): InQuery<Replicas>,
) -> Answer {
    let removal = RemoveNodeRequest { node, replicas: NonZeroU32::new(replicas) };
    Ok(Json(admin.operations.preview_removal(removal).await?).into_response())
}

/// Responds with the item, or with a not-found error that names it.
fn one<T: Serialize>(what: &str, found: Option<T>, name: String) -> Answer {
    let missing = || ServiceError::NotFound { what: what.to_owned(), name };
    Ok(Json(found.ok_or_else(missing)?).into_response())
}

/// Rebuilds a shard that cannot elect a leader from one of its replicas.
#[utoipa::path(
    post, path = "/admin/shard/{shard}/rebuild", tag = "admin",
    params(("shard" = String, Path), Terms),
    request_body = Rebuild,
    responses((status = 200, body = RebuildAnswer), (status = 202, body = OperationView))
)]
async fn rebuild_shard(
    State(admin): AtAdmin,
    InPath(shard): InPath<String>,
    terms: Terms,
    Sent(body): Sent<Rebuild>,
) -> Answer {
    let Rebuild { from, force, dry_run } = body;
    if dry_run {
        let preview = admin.shards.try_rebuild(&shard, &from, force).await?;
        return Ok(Json(RebuildAnswer::Preview(preview)).into_response());
    }
    let request = OperationRequest::RebuildShard(RebuildShardRequest { shard, from, force });
    let (status, operation) = awaited(&admin, request, terms).await?;
    Ok((status, Json(RebuildAnswer::Operation(operation))).into_response())
}

/// Transfers a shard's leadership. This is not recorded as an operation.
#[utoipa::path(
    post, path = "/admin/shard/{shard}/transfer-leader", tag = "admin",
    params(("shard" = String, Path), Wait),
    request_body = Transfer,
    responses((status = 200, body = Transferred), (status = 202, body = Transferring))
)]
async fn transfer_leader(
    State(admin): AtAdmin,
    InPath(shard): InPath<String>,
    Wait(within): Wait,
    Sent(Transfer { to }): Sent<Transfer>,
) -> Answer {
    crate::api::audit::describe(&format!("shard {shard} to {to}"));
    let (shard_id, leader) = (shard.clone(), to.clone());
    let is_valid = admin.shards.voter_on(&shard, &to).is_ok();
    let mut transfer = Box::pin(async move { admin.shards.transfer_leader(&shard, &to).await });
    // The transfer is polled before the time is checked, so it has this task's request id.
    let in_time = timeout(within.unwrap_or(DEFAULT_WAIT), &mut transfer).await;
    if let Ok(outcome) = in_time {
        outcome?;
    } else if is_valid && let Ok(place) = DETACHED_TRANSFERS.try_acquire() {
        tokio::spawn(async move {
            let _place = place;
            if let Err(error) = transfer.await {
                tracing::warn!("a leader transfer failed after its request was answered: {error}");
            }
        });
        let transferring = Transferring { shard_id, to: leader };
        return Ok((StatusCode::ACCEPTED, Json(transferring)).into_response());
    } else {
        transfer.await?;
    }
    Ok(Json(Transferred { shard_id, leader }).into_response())
}

/// Sets a shard's replicated time. This is one step, which `timeout` does not limit.
#[utoipa::path(
    post, path = "/admin/shard/{shard}/set-time", tag = "admin",
    params(("shard" = String, Path), Wait),
    request_body = SetTime,
    responses((status = 200, body = TimeChange))
)]
async fn set_time(
    State(admin): AtAdmin,
    InPath(shard): InPath<String>,
    _: Wait,
    Sent(SetTime { to_unix_ms, dry_run }): Sent<SetTime>,
) -> Answer {
    let to = to_unix_ms.unwrap_or(0);
    crate::api::audit::describe(&format!("shard {shard} to {to}, dry run: {dry_run}"));
    Ok(Json(admin.shards.set_time(&shard, to_unix_ms, dry_run).await?).into_response())
}

/// Registers a node that is to join.
#[utoipa::path(
    post, path = "/admin/node", tag = "admin",
    params(Terms),
    request_body = JoinNode,
    responses((status = 200, body = OperationView))
)]
async fn add_node(State(admin): AtAdmin, _: Terms, Sent(body): Sent<JoinNode>) -> Answer {
    let JoinNode { node_id, address } = body;
    Ok(Json(operation::add_node(&admin, node_id, address).await?).into_response())
}

/// Lists running and recent operations.
#[utoipa::path(
    get, path = "/admin/operation", tag = "admin",
    responses((status = 200, body = OperationList))
)]
async fn operations(State(admin): AtAdmin) -> Answer {
    let operations = admin.cluster.cluster_view().await.operations;
    Ok(Json(OperationList { operations }).into_response())
}

/// Shows an operation. With `timeout`, waits for its end first.
#[utoipa::path(
    get, path = "/admin/operation/{id}", tag = "admin",
    params(("id" = u64, Path), Wait),
    responses((status = 200, body = OperationView))
)]
async fn operation(State(admin): AtAdmin, InPath(id): InPath<u64>, Wait(within): Wait) -> Answer {
    let operation =
        admin.operations.find_operation(OperationId(id), within.unwrap_or(Duration::ZERO)).await?;
    Ok(Json(operation).into_response())
}

/// Rolls an operation back, where that is safe.
#[utoipa::path(
    delete, path = "/admin/operation/{id}", tag = "admin",
    params(("id" = u64, Path), Wait),
    responses((status = 200, body = OperationView), (status = 202, body = OperationView))
)]
async fn cancel_operation(
    State(admin): AtAdmin,
    InPath(id): InPath<u64>,
    Wait(within): Wait,
) -> Answer {
    let operation =
        operation::cancel(&admin, OperationId(id), within.unwrap_or(DEFAULT_WAIT)).await?;
    Ok(with_status(operation))
}

/// Shows whether the balancer is on.
#[utoipa::path(
    get, path = "/admin/balancer", tag = "admin",
    responses((status = 200, body = Balancer))
)]
async fn balancer(State(admin): AtAdmin) -> Answer {
    Ok(Json(Balancer { enabled: admin.operations.is_balancer_on() }).into_response())
}

/// Turns the balancer on or off. This is one step, which `timeout` does not limit.
#[utoipa::path(
    put, path = "/admin/balancer", tag = "admin",
    params(Wait),
    request_body = Balancer,
    responses((status = 200, body = Balancer))
)]
async fn set_balancer(
    State(admin): AtAdmin,
    _: Wait,
    Sent(Balancer { enabled }): Sent<Balancer>,
) -> Answer {
    crate::api::audit::describe(&format!("enabled: {enabled}"));
    admin.operations.set_balancer(enabled).await?;
    Ok(Json(Balancer { enabled }).into_response())
}

/// Begins an operation, waits for it, and answers with it.
pub(in crate::api) async fn carry_out(
    admin: &AdminFront,
    request: OperationRequest,
    terms: Terms,
) -> Answer {
    let (status, operation) = awaited(admin, request, terms).await?;
    Ok((status, Json(operation)).into_response())
}

async fn awaited(
    admin: &AdminFront,
    request: OperationRequest,
    Terms { within, token }: Terms,
) -> Result<(StatusCode, OperationView), ApiError> {
    // Meta finds a listed operation by this id alone, so a reused token must not give another request's.
    let request_id = token.request_id(&request.encode());
    standing(operation::carry_out(admin, request, request_id, within).await?)
}

/// Pairs a finished or running operation with its HTTP status. A rolled-back one is an error.
fn standing(operation: OperationView) -> Result<(StatusCode, OperationView), ApiError> {
    if operation.state == "rolled_back" {
        let extent = if operation.partly_undone.is_empty() { "" } else { "only partly " };
        let OperationView { id, description, message, .. } = operation;
        let message = format!("operation {id} ({description}) was {extent}rolled back: {message}");
        return Err(ApiError::new(StatusCode::CONFLICT, "rolled_back", message));
    }
    Ok((status_of(&operation), operation))
}

fn status_of(operation: &OperationView) -> StatusCode {
    match operation.state.as_str() {
        "running" => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    }
}

/// The response for a finished or running operation.
fn with_status(operation: OperationView) -> Response {
    (status_of(&operation), Json(operation)).into_response()
}
