//! `/admin/history/restore`: a restore in place that this node runs, and its state.

use axum::{Extension, Json, extract::State, response::IntoResponse};
use http::StatusCode;
use raft_kv_service::{ServiceError, current_keyspace};
use raft_kv_text::rfc3339_millis;
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Get, Post};

use super::super::request::{InQuery, Wait};
use crate::{
    api::{
        audit,
        http::{Answer, ApiError, Fronts, Routes},
        operation::DEFAULT_WAIT,
    },
    ingress::Deputy,
    restores::{RestoreState, RestoreView, Target},
};

const PATH: &str = "/admin/history/restore";

#[derive(utoipa::OpenApi)]
#[openapi(paths(show_restore, restore_keyspace))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    let routes = routes.describe::<Description>().serve(Get, PATH, show_restore);
    routes.serve(Post, PATH, restore_keyspace)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct RestoreTarget {
    /// A preview's `unix_ms`, or for an undo the last restore's `saved_unix_ms`.
    unix_ms: u64,
    /// That preview's `present_unix_ms`.
    previewed_unix_ms: Option<u64>,
    /// Restores the state that the last restore has saved, instead of a previewed moment.
    undo: Option<bool>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct LastRestore {
    /// None if this node has run no restore of the keyspace within `history-time`.
    restore: Option<RestoreView>,
}

/// Shows the keyspace's last restore on this node.
#[utoipa::path(
    get, path = "/admin/history/restore", tag = "admin",
    responses((status = 200, body = LastRestore))
)]
async fn show_restore(State(Fronts(parts)): State<Fronts>) -> Answer {
    Ok(Json(LastRestore { restore: parts.restores.view(current_keyspace()) }).into_response())
}

/// Restores the keyspace in place, and pauses it. Repeating the request finishes an unfinished restore, and otherwise
/// changes nothing.
#[utoipa::path(
    post, path = "/admin/history/restore", tag = "admin",
    params(RestoreTarget, Wait),
    responses((status = 200, body = LastRestore), (status = 202, body = LastRestore))
)]
async fn restore_keyspace(
    State(Fronts(parts)): State<Fronts>,
    InQuery(RestoreTarget { unix_ms, previewed_unix_ms, undo }): InQuery<RestoreTarget>,
    Wait(within): Wait,
    Extension(deputy): Extension<Deputy>,
) -> Answer {
    let is_undo = undo.unwrap_or(false);
    if is_undo == previewed_unix_ms.is_some() {
        return Err(ApiError::bad_request(
            "give either previewed_unix_ms, which is the preview's present_unix_ms, or undo=true",
        ));
    }
    let kind = if is_undo { "saved state" } else { "moment" };
    audit::describe(&format!("the {kind} {}", rfc3339_millis(unix_ms)));
    let (id, target) = (current_keyspace(), Target { unix_ms, previewed_unix_ms });
    Box::pin(parts.restores.begin(id, target, deputy)).await?;
    parts.restores.wait(id, within.unwrap_or(DEFAULT_WAIT)).await;
    let restore = parts.restores.view(id);
    let status = match &restore {
        Some(view) if view.state == RestoreState::Running => StatusCode::ACCEPTED,
        Some(view) if view.state == RestoreState::Done => StatusCode::OK,
        other => {
            let error = other.as_ref().and_then(|view| view.error.clone());
            let message = error.unwrap_or_else(|| "the restore was interrupted".to_owned());
            return Err(ServiceError::Conflict { message }.into());
        }
    };
    Ok((status, Json(LastRestore { restore })).into_response())
}
