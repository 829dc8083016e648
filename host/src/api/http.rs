//! The HTTP endpoints.

mod admin;
mod atomic;
mod batch;
mod body;
mod condition;
mod console;
mod extract;
mod json;
mod kv;
mod live;
mod locks;
mod log_level;
mod objects;
mod once;
mod openapi;
mod outbox;
mod readiness;
mod routes;
mod scan;
mod shortcut;
mod slots;
mod state_machine;
mod timers;
mod transact;
mod watch;
mod webhooks;
mod whoami;
mod workflows;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{FromRef, Request, State},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use http::{Method, StatusCode, header};
use raft_kv_peer::Introduction;
use raft_kv_service::{AdminFront, KvFront, NodeStatus, RequestRouter};
use utoipa::openapi::path::HttpMethod::Get;

use super::Parts;
use crate::ingress::{
    error, is_grpc,
    status::{node_unavailable, unknown_method},
};

pub(super) use admin::{InPath, InQuery, Sent, Terms, carry_out};
pub(super) use error::ApiError;
pub(super) use routes::Routes;
pub use scan::recode_scan_url;
pub(super) use shortcut::UsualCalls;

pub(super) type Answer = Result<Response, ApiError>;
type AtKv = State<Arc<KvFront>>;
type AtRouter = State<Arc<RequestRouter>>;
pub(super) type AtAdmin = State<Arc<AdminFront>>;

/// The state of all endpoints, from which a handler extracts the part that it needs. It is cloned for
/// each request, so it is one pointer.
#[derive(Clone)]
pub(super) struct Fronts(Arc<Parts>);

impl FromRef<Fronts> for Arc<KvFront> {
    fn from_ref(fronts: &Fronts) -> Self {
        Arc::clone(&fronts.0.kv)
    }
}

impl FromRef<Fronts> for Arc<RequestRouter> {
    fn from_ref(fronts: &Fronts) -> Self {
        Arc::clone(&fronts.0.router)
    }
}

impl FromRef<Fronts> for Arc<AdminFront> {
    fn from_ref(fronts: &Fronts) -> Self {
        Arc::clone(&fronts.0.admin)
    }
}

#[derive(utoipa::OpenApi)]
#[openapi(paths(status, healthz, readiness::readyz, metrics))]
struct Description;

pub(super) fn router(parts: Arc<Parts>) -> (Router, UsualCalls) {
    let (routes, fronts) = (routes(), Fronts(parts));
    let usual = UsualCalls::new(&routes, fronts.clone());
    let router = routes.router.merge(console::router());
    (router.method_not_allowed_fallback(method_not_allowed).with_state(fronts), usual)
}

/// All endpoints.
fn routes() -> Routes {
    let routes = openapi::routes()
        .describe::<Description>()
        .serve(Get, "/status", status)
        .serve(Get, "/healthz", healthz)
        .serve(Get, "/readyz", readiness::readyz)
        .serve(Get, "/metrics", metrics);
    let modules: [fn(Routes) -> Routes; _] = [
        kv::add_to,
        scan::add_to,
        atomic::add_to,
        state_machine::add_to,
        slots::add_to,
        objects::add_to,
        transact::add_to,
        batch::add_to,
        live::add_to,
        workflows::add_to,
        timers::add_to,
        outbox::add_to,
        locks::add_to,
        watch::add_to,
        webhooks::add_to,
        whoami::add_to,
        admin::add_to,
    ];
    modules.into_iter().fold(log_level::add_to(routes), |routes, add_to| add_to(routes))
}

/// The endpoints served during bootstrap.
pub(super) fn birth_router(introduction: Introduction) -> Router {
    let not_ready = |State(introduction): State<Introduction>| async move {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", introduction.waits_for())
    };
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(not_ready))
        .route("/metrics", get(not_ready))
        .route("/kv/{*key}", any(not_ready))
        .route("/kv", any(not_ready))
        .route("/kv-atomic", any(not_ready))
        .route("/kv/", any(not_ready))
        .route("/apply/", any(not_ready))
        .route("/apply/{*key}", any(not_ready))
        .route("/query/", any(not_ready))
        .route("/query/{*key}", any(not_ready))
        .route("/objects", any(not_ready))
        .route("/objects/{*path}", any(not_ready))
        .route("/webhooks/{name}", any(not_ready))
        .route("/transact", any(not_ready))
        .route("/batch", any(not_ready))
        .route("/live", any(not_ready))
        .route("/workflows", any(not_ready))
        .route("/outbox", any(not_ready))
        .route("/outbox/{*path}", any(not_ready))
        .route("/slots", get(not_ready))
        .route("/watch", get(not_ready))
        .route("/openapi.json", get(openapi::describe_node))
        .route("/status", get(not_ready))
        .route("/whoami", get(whoami::whoami))
        .merge(console::router())
        .route("/admin/{*path}", any(not_ready))
        .method_not_allowed_fallback(method_not_allowed)
        .with_state(introduction)
}

/// For paths that are neither ours nor a gRPC service's.
pub(super) async fn not_found(request: Request) -> Response {
    if is_grpc(request.headers()) {
        return unknown_method().into_http();
    }
    let mut message = format!("there is nothing at {}", extract::shortened(request.uri().path()));
    if request.uri().path().starts_with("/objects/") {
        message += ": write /objects/KEY/METHOD, with a key's slashes as %2F";
    }
    ApiError::new(StatusCode::NOT_FOUND, "unknown_path", message).into_response()
}

/// Fallback for all other paths during bootstrap.
pub(super) async fn not_born(introduction: Introduction, request: Request) -> Response {
    match is_grpc(request.headers()) {
        true => node_unavailable(introduction.waits_for()).into_http(),
        false if crate::ingress::etcd_path(&request).is_some() => {
            crate::ingress::etcd_refusal(node_unavailable(introduction.waits_for()), true)
        }
        false => not_found(request).await,
    }
}

async fn method_not_allowed(method: Method) -> ApiError {
    let message = format!("{method} is not a method of this path");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
}

/// Work that reads the data folder stays off the threads that serve.
async fn blocking<P: Send + Sync + 'static, T: Send + 'static>(
    part: Arc<P>,
    work: impl FnOnce(&P) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let result = tokio::task::spawn_blocking(move || work(part.as_ref())).await;
    result.map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string())
    })
}

/// The state of this node and its replicas.
#[utoipa::path(get, path = "/status", tag = "node", responses((status = 200, body = NodeStatus)))]
async fn status(State(admin): AtAdmin) -> Result<Response, ApiError> {
    let status: NodeStatus = blocking(admin, |admin| admin.status.status()).await?;
    Ok(Json(status).into_response())
}

/// This node's metrics, in Prometheus's text format.
#[utoipa::path(get, path = "/metrics", tag = "node", responses((status = 200, body = String)))]
async fn metrics(State(Fronts(parts)): State<Fronts>) -> Result<Response, ApiError> {
    let text =
        blocking(parts, |parts| parts.admin.scraper.metrics_text(parts.watch_figures())).await?;
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    Ok((content_type, text).into_response())
}

/// Answers as long as the process serves. The header `raftkv-cluster` has the id of its cluster.
#[utoipa::path(get, path = "/healthz", tag = "node", responses((status = 200, body = String)))]
async fn healthz() -> &'static str {
    "ok\n"
}
