//! `/readyz`: whether this node should get requests. `docs/health.md` explains it.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{StatusCode, Uri, header};
use raft_kv_service::{AdminFront, UnavailableShard};
use serde::Serialize;
use utoipa::ToSchema;

use super::{ApiError, extract::query_pairs};

const NOT_READY: &str = "not_ready";

/// The answer to `/readyz?verbose`.
#[derive(Serialize, ToSchema)]
pub(super) struct Readiness {
    /// Whether the node should get requests.
    ready: bool,
    /// The shards that cannot serve on this node. They do not make it unready.
    unavailable_shards: Vec<UnavailableShard>,
    /// Why the node is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<NotReady>,
}

/// Why a node is not ready, in the shape of all errors.
#[derive(Serialize, ToSchema)]
pub(super) struct NotReady {
    code: &'static str,
    message: String,
}

/// 200 if this node is ready to serve, otherwise 503.
#[utoipa::path(
    get, path = "/readyz", tag = "node",
    params(("verbose" = Option<String>, Query, description = "Lists shards that cannot serve.")),
    responses((
        status = 200, description = "The node is ready: `ok`, or with `verbose` a `Readiness` in JSON.",
        content((String = "text/plain"), (Readiness = "application/json"))
    ))
)]
pub(super) async fn readyz(State(admin): State<Arc<AdminFront>>, uri: Uri) -> Response {
    // The routes have refused every parameter but `verbose`.
    let is_verbose = query_pairs(&uri).any(|(_, value)| !matches!(value, "false" | "0"));
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    if !is_verbose {
        return match admin.readiness.check() {
            Ok(()) => "ok\n".into_response(),
            Err(reason) => ApiError::new(unavailable, NOT_READY, reason).into_response(),
        };
    }
    // In this order: without a routing table the list is empty, and must not pass for all shards serving.
    let error = admin.readiness.check().err().map(|message| NotReady { code: NOT_READY, message });
    let unavailable_shards = admin.readiness.unavailable_shards();
    let ready = error.is_none();
    let body = Json(Readiness { ready, unavailable_shards, error });
    match ready {
        true => body.into_response(),
        false => (unavailable, [(header::RETRY_AFTER, "1")], body).into_response(),
    }
}
