//! `/admin/level`: the cluster's feature level.

use axum::{Json, extract::State, response::IntoResponse};
use raft_kv_service::LevelView;
use utoipa::openapi::path::HttpMethod::{Get, Post};

use super::super::{Answer, AtAdmin, routes::Routes};

#[derive(utoipa::OpenApi)]
#[openapi(paths(level, hold_level, raise_level))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/level", level)
        .serve(Post, "/admin/level/hold", hold_level)
        .serve(Post, "/admin/level/raise", raise_level)
}

/// Shows the feature level, and why it does not rise.
#[utoipa::path(
    get, path = "/admin/level", tag = "admin",
    responses((status = 200, body = LevelView))
)]
async fn level(State(admin): AtAdmin) -> Answer {
    Ok(Json(admin.level.view().await).into_response())
}

/// Keeps the feature level from rising by itself.
#[utoipa::path(
    post, path = "/admin/level/hold", tag = "admin",
    responses((status = 200, body = LevelView))
)]
async fn hold_level(State(admin): AtAdmin) -> Answer {
    Ok(Json(admin.level.hold().await?).into_response())
}

/// Raises the feature level now, and lifts a hold. No node can go back to the older release afterwards.
#[utoipa::path(
    post, path = "/admin/level/raise", tag = "admin",
    responses((status = 200, body = LevelView))
)]
async fn raise_level(State(admin): AtAdmin) -> Answer {
    Ok(Json(admin.level.raise().await?).into_response())
}
