//! `/admin/node/{node}/token`.

use axum::{Json, extract::State, response::IntoResponse};
use raft_kv_client::duration;
use raft_kv_service::NewJoinToken;
use serde::Deserialize;
use utoipa::openapi::path::HttpMethod::Post;

use super::request::{InPath, InQuery};
use crate::api::http::{Answer, ApiError, AtAdmin, Routes};

#[derive(utoipa::OpenApi)]
#[openapi(paths(create_join_token))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/admin/node/{node}/token", create_join_token)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Validity {
    /// A whole number with `ms`, `s`, `m`, `h` or `d`. At most 7 days; by default an hour.
    #[param(pattern = "^[0-9]+(ms|s|m|h|d)$")]
    valid_for: Option<String>,
}

/// Makes a token with which a node of this id can join once. It replaces the id's earlier token.
#[utoipa::path(
    post, path = "/admin/node/{node}/token", tag = "admin",
    params(("node" = String, Path), Validity),
    responses((status = 200, body = NewJoinToken))
)]
async fn create_join_token(
    State(admin): AtAdmin,
    InPath(node): InPath<String>,
    InQuery(Validity { valid_for }): InQuery<Validity>,
) -> Answer {
    let valid_for = valid_for.as_deref().map(duration::parse).transpose();
    let valid_for =
        valid_for.map_err(|error| ApiError::bad_request(format!("valid_for: {error}")))?;
    Ok(Json(admin.joins.create_join_token(node, valid_for).await?).into_response())
}
