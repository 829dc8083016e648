//! `/admin/keyspace`. Deletion is a row of the table of operations.

use axum::{Json, extract::State, response::IntoResponse};
use raft_kv_proto::{message, v1};
use raft_kv_service::{KeyspaceView, OperationView};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post, Put};

use super::{
    awaited,
    request::{InPath, Sent, Terms, Wait},
};
use crate::api::{
    http::{Answer, AtAdmin, Fronts, Routes, json},
    operation::keyspace::{creation, prefer_zone, resume, set_quota, warnings},
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(
    keyspaces,
    create_keyspace,
    keyspace,
    set_keyspace_quota,
    resume_keyspace,
    leader_zone,
    set_leader_zone,
    clear_leader_zone
))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/keyspace", keyspaces)
        .serve(Post, "/admin/keyspace", create_keyspace)
        .serve(Get, "/admin/keyspace/{name}", keyspace)
        .serve(Post, "/admin/keyspace/{name}/quota", set_keyspace_quota)
        .serve(Post, "/admin/keyspace/{name}/resume", resume_keyspace)
        .serve(Get, "/admin/keyspace/{name}/leader-zone", leader_zone)
        .serve(Put, "/admin/keyspace/{name}/leader-zone", set_leader_zone)
        .serve(Delete, "/admin/keyspace/{name}/leader-zone", clear_leader_zone)
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateKeyspace {
    /// Its name.
    #[schema(pattern = "^[a-z0-9][a-z0-9_-]{0,47}$")]
    keyspace: String,
    /// An uploaded plugin, or one that ships with the node; `kv` by default.
    plugin: Option<String>,
    /// The highest by default.
    version: Option<String>,
    /// The number of slots, which never changes; 0 for the plugin's own number or 16, or for `shards` if that is more.
    #[serde(default, deserialize_with = "json::whole")]
    slots: Option<u32>,
    /// 0 for one.
    #[serde(default, deserialize_with = "json::whole")]
    shards: Option<u32>,
    /// The plugin's configuration, at most 4 KiB.
    config: Option<String>,
    /// Fuel for each command; 0 for the default of a new keyspace.
    #[serde(default, deserialize_with = "json::whole")]
    fuel: Option<u64>,
    /// Memory of an instance; 0 for the default.
    #[serde(default, deserialize_with = "json::whole")]
    memory_bytes: Option<u64>,
    /// Operations a second that each node accepts for it; 0 for no limit.
    #[serde(default, deserialize_with = "json::whole")]
    max_rate: Option<u64>,
    /// The size above which it refuses writes; 0 for no limit.
    #[serde(default, deserialize_with = "json::whole")]
    max_bytes: Option<u64>,
    /// Those who could use a deleted keyspace of this name can use this one.
    #[serde(default)]
    keep_access: bool,
    /// The part of its events that nodes keep for watches; `values` by default.
    #[schema(pattern = "^(values|keys|off)$")]
    events: Option<String>,
}

/// An absent field is unchanged.
#[derive(Debug, Deserialize, Serialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct QuotaChange {
    /// Operations a second that each node accepts for it; 0 for no limit.
    #[serde(default, deserialize_with = "json::whole", skip_serializing_if = "Option::is_none")]
    max_rate: Option<u64>,
    /// The size above which it refuses writes; 0 for no limit.
    #[serde(default, deserialize_with = "json::whole", skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    /// The part of its events that nodes keep for watches.
    #[schema(pattern = "^(values|keys|off)$")]
    #[serde(skip_serializing_if = "Option::is_none")]
    events: Option<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct KeyspaceList {
    keyspaces: Vec<KeyspaceView>,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct SetLeaderZone {
    /// The zone of at least one node.
    #[schema(pattern = "^[A-Za-z0-9._-]{1,63}$")]
    zone: String,
}

#[derive(Serialize, utoipa::ToSchema)]
struct LeaderZone {
    /// Null for no preference.
    zone: Option<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct Resumed {
    /// Whether this request found the keyspace paused.
    was_paused: bool,
}

/// The operation that creates a keyspace.
#[derive(Serialize, utoipa::ToSchema)]
struct KeyspaceCreation {
    #[serde(flatten)]
    operation: OperationView,
    /// For people, such as the users who already have roles under this name.
    warnings: Vec<String>,
}

/// Lists the keyspaces.
#[utoipa::path(
    get, path = "/admin/keyspace", tag = "admin",
    responses((status = 200, body = KeyspaceList))
)]
async fn keyspaces(State(admin): AtAdmin) -> Answer {
    Ok(Json(KeyspaceList { keyspaces: admin.keyspaces.keyspace_views().await }).into_response())
}

/// Shows a keyspace.
#[utoipa::path(
    get, path = "/admin/keyspace/{name}", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = KeyspaceView))
)]
async fn keyspace(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    Ok(Json(admin.keyspaces.keyspace_view(&name).await?).into_response())
}

/// Creates a keyspace and its shards.
#[utoipa::path(
    post, path = "/admin/keyspace", tag = "admin",
    params(Terms),
    request_body = CreateKeyspace,
    responses((status = 200, body = KeyspaceCreation), (status = 202, body = KeyspaceCreation))
)]
async fn create_keyspace(
    State(Fronts(parts)): State<Fronts>,
    terms: Terms,
    Sent(body): Sent<CreateKeyspace>,
) -> Answer {
    let message = message!(v1::CreateKeyspaceRequest {
        keyspace: body.keyspace,
        plugin: body.plugin.unwrap_or_default(),
        version: body.version.unwrap_or_default(),
        slots: body.slots.unwrap_or(0),
        shards: body.shards.unwrap_or(0),
        config: body.config.unwrap_or_default().into(),
        fuel: body.fuel.unwrap_or(0),
        memory_bytes: body.memory_bytes.unwrap_or(0),
        max_rate: body.max_rate.unwrap_or(0),
        max_bytes: body.max_bytes.unwrap_or(0),
        events: body.events,
        keep_access: body.keep_access,
    });
    let mut warnings = warnings(&parts.admin, &parts.auth, &message);
    let (status, operation) = awaited(&parts.admin, creation(message)?, terms).await?;
    warnings.extend(parts.admin.placement.replication_warning(operation.id));
    Ok((status, Json(KeyspaceCreation { operation, warnings })).into_response())
}

/// Changes a keyspace's quotas, or the events that it keeps. This is one step, which `timeout` does not limit.
#[utoipa::path(
    post, path = "/admin/keyspace/{name}/quota", tag = "admin",
    params(("name" = String, Path), Wait),
    request_body = QuotaChange,
    responses((status = 200, body = QuotaChange))
)]
async fn set_keyspace_quota(
    State(admin): AtAdmin,
    InPath(keyspace): InPath<String>,
    _: Wait,
    Sent(change): Sent<QuotaChange>,
) -> Answer {
    let QuotaChange { max_rate, max_bytes, .. } = change;
    let events = change.events.clone();
    set_quota(
        &admin,
        message!(v1::SetKeyspaceQuotaRequest { keyspace, max_rate, max_bytes, events }),
    )
    .await?;
    Ok(Json(change).into_response())
}

/// Lets a restored keyspace's timers, workflows, messages and outside calls run again. This is one step, which
/// `timeout` does not limit.
#[utoipa::path(
    post, path = "/admin/keyspace/{name}/resume", tag = "admin",
    params(("name" = String, Path), Wait),
    responses((status = 200, body = Resumed))
)]
async fn resume_keyspace(State(admin): AtAdmin, InPath(name): InPath<String>, _: Wait) -> Answer {
    Ok(Json(Resumed { was_paused: resume(&admin, &name).await? }).into_response())
}

/// Shows the zone that a keyspace prefers for its leaders.
#[utoipa::path(
    get, path = "/admin/keyspace/{name}/leader-zone", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = LeaderZone))
)]
async fn leader_zone(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    Ok(Json(LeaderZone { zone: admin.keyspaces.leader_zone(&name).await? }).into_response())
}

/// Sets the zone that a keyspace prefers for its leaders. The balancer moves them afterwards.
#[utoipa::path(
    put, path = "/admin/keyspace/{name}/leader-zone", tag = "admin",
    params(("name" = String, Path), Wait),
    request_body = SetLeaderZone,
    responses((status = 200, body = LeaderZone))
)]
async fn set_leader_zone(
    State(admin): AtAdmin,
    InPath(name): InPath<String>,
    _: Wait,
    Sent(body): Sent<SetLeaderZone>,
) -> Answer {
    prefer_zone(&admin, &name, Some(&body.zone)).await?;
    Ok(Json(LeaderZone { zone: Some(body.zone) }).into_response())
}

/// Lets a keyspace's leaders be in any zone.
#[utoipa::path(
    delete, path = "/admin/keyspace/{name}/leader-zone", tag = "admin",
    params(("name" = String, Path), Wait),
    responses((status = 200, body = LeaderZone))
)]
async fn clear_leader_zone(State(admin): AtAdmin, InPath(name): InPath<String>, _: Wait) -> Answer {
    prefer_zone(&admin, &name, None).await?;
    Ok(Json(LeaderZone { zone: None }).into_response())
}
