//! `/batch`: several requests in one. The entrance runs them, since each passes its limits.

use std::sync::LazyLock;

use axum::{Extension, body::Body, response::IntoResponse};
use http::{HeaderMap, HeaderName, HeaderValue, request::Parts};
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, ApiError,
    body::{self, RawBytes},
    extract::body_limit,
    routes::Routes,
};
use crate::ingress::{Batch, MAX_BATCH_CALLS};

const MAX_BATCH_BYTES: usize = 1 << 20;

#[derive(utoipa::OpenApi)]
#[openapi(paths(batch))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/batch", batch)
}

/// Tells a client that this node takes batches, and of how many calls.
pub(super) fn offer(headers: &mut HeaderMap) {
    const NAME: HeaderName = HeaderName::from_static("raftkv-batch");
    static CALLS: LazyLock<HeaderValue> = LazyLock::new(|| MAX_BATCH_CALLS.into());
    headers.insert(NAME, CALLS.clone());
}

/// Runs independent calls at once. Each is a line `METHOD TARGET BYTES` and its body. Each answer is a
/// line `POSITION STATUS BYTES` and its body, and is sent as soon as its call has ended.
#[utoipa::path(
    post, path = "/batch", tag = "objects",
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    // Generators of clients drop a response whose type they do not know.
    responses((
        status = 200, body = RawBytes, content_type = "application/octet-stream",
        description = "The answers, with the content type `application/vnd.raftkv.batch`."
    ))
)]
async fn batch(head: Parts, body: Body) -> Answer {
    // Ignoring one of them would repeat a write, or send it to another key.
    if ["idempotency-key", "raftkv-key"].iter().any(|name| head.headers.contains_key(*name)) {
        return Err(ApiError::bad_request(
            "Idempotency-Key and raftkv-key belong to a call: put them on its line",
        ));
    }
    let limit = body_limit(&head.extensions, MAX_BATCH_BYTES);
    let calls = Batch::parse(&body::read(body, "batch", limit, None).await?)?;
    let headers = [
        ("content-type", "application/vnd.raftkv.batch"),
        ("x-content-type-options", "nosniff"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Extension(calls), ()).into_response())
}
