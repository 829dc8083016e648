//! `/apply/{key}` and `/query/{key}`: commands and queries for any plugin, raw bytes in and out.

use axum::{
    body::Body,
    extract::{Request, State},
    response::IntoResponse,
};
use http::HeaderName;
use raft_kv_common::bounds::Bound;
use raft_kv_service::Consistency;
use serde::Deserialize;
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, AtRouter, Fronts,
    body::{self, RawBytes},
    error::{ApiError, ErrorBody},
    extract::{Freshness, Key, call_of, duration, parameters},
    once::WriteId,
    routes::Routes,
};

const AWAIT_HEADER: HeaderName = HeaderName::from_static("raftkv-await");
const INDEX_HEADER: HeaderName = HeaderName::from_static("raftkv-index");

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
    params(Key, WriteId),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = RawBytes, content_type = "application/octet-stream"),
        (status = 409, description = "The plugin refused the command.", body = ErrorBody),
    )
)]
async fn apply(State(router): AtRouter, Key(key): Key, token: WriteId, body: Body) -> Answer {
    let limit = router.admission().limits().command_bytes();
    let command = body::read(body, "command", limit, Some(Bound::ValueBytes)).await?;
    let options = token.options(&router, &key)?;
    let response = router.apply(&key, command, options).await;
    Ok(RawBytes(response.map_err(ApiError::of_any_plugin)?).into_response())
}

/// Either parameter makes a query a long poll.
#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct LongPoll {
    /// Waits until the key's slot has changed since the answer with this `raftkv-index`; 0 does not wait.
    after_index: Option<u64>,
    /// The longest wait, at most `5m`; `30s` by default. The query runs then in any case.
    wait: Option<String>,
}

/// Runs the body as a query of the plugin, on the shard that owns the key.
#[utoipa::path(
    post, path = "/query/{key}", tag = "state machine",
    params(
        Key, Freshness, LongPoll,
        ("raftkv-await" = Option<String>, Header, nullable = false, description = "The response that a long poll waits for, in turn with equal polls."),
    ),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (
            status = 200, body = RawBytes, content_type = "application/octet-stream",
            headers(("raftkv-index" = String, description = "A long poll's next `after_index`."))
        ),
        (status = 409, description = "The plugin refused the query.", body = ErrorBody),
    )
)]
async fn query(State(Fronts(parts)): State<Fronts>, Key(key): Key, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let consistency = Freshness::of(&head.uri)?;
    let LongPoll { after_index, wait } = parameters(&head.uri)?;
    let awaited = head.headers.get(AWAIT_HEADER).map(|value| value.as_bytes().to_vec().into());
    let wait = wait.map(|text| duration("wait", &text)).transpose()?;
    let call = call_of(&head.extensions);
    drop(head);
    let limit = parts.admission.limits().command_bytes();
    let request = body::read(body, "query", limit, Some(Bound::ValueBytes)).await?;
    if after_index.is_none() && wait.is_none() {
        let response = parts.router.query(&key, request, consistency, call).await;
        return Ok(RawBytes(response.map_err(ApiError::of_any_plugin)?).into_response());
    }
    if consistency == Consistency::Stale {
        return Err(ApiError::bad_request("a long poll is linearizable: leave stale out"));
    }
    let answer =
        parts.waits.wait_for(&key, request, awaited, after_index.unwrap_or(0), wait, call).await;
    let (response, index) = answer.map_err(ApiError::of_any_plugin)?;
    Ok(([(INDEX_HEADER, index)], RawBytes(response)).into_response())
}
