//! `/admin/log`: the log levels of the node that is asked.

use axum::{Json, extract::State, response::IntoResponse};
use raft_kv_client::duration;
use raft_kv_proto::v1::LogLevelResponse;
use serde::{Deserialize, Serialize};
use utoipa::{
    ToSchema,
    openapi::path::HttpMethod::{Get, Put},
};

use super::{Answer, ApiError, AtAdmin, Routes, Sent};
use crate::api::log_level;

#[derive(utoipa::OpenApi)]
#[openapi(paths(log_levels, set_log_levels))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    let routes = routes.describe::<Description>();
    routes.serve(Get, "/admin/log", log_levels).serve(Put, "/admin/log", set_log_levels)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SetLogLevels {
    /// Levels and `TARGET=LEVEL`, separated by commas. Empty removes the override.
    filter: String,
    /// The override ends after this time, such as `10m`; by default when the node stops.
    #[serde(default)]
    duration: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct LogLevels {
    node_id: String,
    /// The filter that the node was started with.
    configured: String,
    /// The override; empty if there is none.
    filter: String,
    /// The time until the override ends, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_in_ms: Option<u64>,
}

fn answer(levels: LogLevelResponse) -> Answer {
    let LogLevelResponse { node_id, configured, filter, expires_in_ms, .. } = levels;
    let expires_in_ms = Some(expires_in_ms).filter(|left| *left > 0);
    Ok(Json(LogLevels { node_id, configured, filter, expires_in_ms }).into_response())
}

/// Shows this node's log levels.
#[utoipa::path(
    get, path = "/admin/log", tag = "admin",
    responses((status = 200, body = LogLevels))
)]
async fn log_levels(State(admin): AtAdmin) -> Answer {
    answer(log_level::show(&admin))
}

/// Overrides this node's log levels.
#[utoipa::path(
    put, path = "/admin/log", tag = "admin",
    request_body = SetLogLevels,
    responses((status = 200, body = LogLevels))
)]
async fn set_log_levels(State(admin): AtAdmin, Sent(request): Sent<SetLogLevels>) -> Answer {
    let lasts = request.duration.as_deref().map(duration::parse).transpose();
    let lasts = lasts.map_err(|error| ApiError::bad_request(format!("duration: {error}")))?;
    if lasts.is_some_and(|lasts| lasts.is_zero()) {
        return Err(ApiError::bad_request("duration must be above 0; leave it out for no end"));
    }
    answer(log_level::set(&admin, &request.filter, lasts).await?)
}
