//! `/apply/{key}` and `/query/{key}`: commands and queries for any plugin, raw bytes in and out.

use axum::{
    body::Body,
    extract::{Request, State},
    response::IntoResponse,
};
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, AtRouter,
    body::{self, RawBytes},
    error::{ApiError, ErrorBody},
    extract::{Freshness, IdempotencyKey, Key, call_of},
    routes::Routes,
};
use crate::bounds::Bound;

#[derive(utoipa::OpenApi)]
#[openapi(paths(apply, query))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/apply/{key}", apply).serve(
        Post,
        "/query/{key}",
        query,
    )
}

/// Runs the body as a command of the plugin, on the shard that owns the key.
#[utoipa::path(
    post, path = "/apply/{key}", tag = "state machine",
    params(Key, IdempotencyKey),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = RawBytes, content_type = "application/octet-stream"),
        (status = 409, description = "The plugin refused the command.", body = ErrorBody),
    )
)]
async fn apply(
    State(router): AtRouter,
    Key(key): Key,
    token: IdempotencyKey,
    body: Body,
) -> Answer {
    let limit = router.admission().limits().command_bytes();
    let command = body::read(body, "command", limit, Some(Bound::ValueBytes)).await?;
    let options = token.options(&router, &key)?;
    let response = router.apply(&key, command, options).await;
    Ok(RawBytes(response.map_err(ApiError::of_any_plugin)?).into_response())
}

/// Runs the body as a query of the plugin, on the shard that owns the key.
#[utoipa::path(
    post, path = "/query/{key}", tag = "state machine",
    params(Key, Freshness),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = RawBytes, content_type = "application/octet-stream"),
        (status = 409, description = "The plugin refused the query.", body = ErrorBody),
    )
)]
async fn query(State(router): AtRouter, Key(key): Key, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let consistency = Freshness::of(&head.uri)?;
    let limit = router.admission().limits().command_bytes();
    let request = body::read(body, "query", limit, Some(Bound::ValueBytes)).await?;
    let response = router.query(&key, request, consistency, call_of(&head.extensions)).await;
    Ok(RawBytes(response.map_err(ApiError::of_any_plugin)?).into_response())
}
