//! `/webhooks`: requests of other services, which a signature authenticates.

use std::sync::{Arc, LazyLock};

use axum::{
    body::Body,
    extract::State,
    response::{IntoResponse, Response},
};
use http::{StatusCode, header, request::Parts};
use raft_kv_service::{Consistency, MethodCall, ServiceError, WriteOptions};
use utoipa::openapi::path::HttpMethod::{Get, Post};

use super::{
    Answer, Fronts,
    body::{self, RawBytes},
    error::ApiError,
    extract::call_of,
    objects::json,
    routes::Routes,
};
use crate::ingress::{Delivery, Turns, Webhook};

pub(super) const PATH: &str = "/webhooks/{name}";

/// The bodies that are still arriving. Anyone can send one, so they take none of the clients' places.
static UNVERIFIED: LazyLock<Turns> = LazyLock::new(|| Turns::new(128));

#[derive(utoipa::OpenApi)]
#[openapi(paths(webhook, webhook_challenge))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, PATH, webhook).serve(Get, PATH, webhook_challenge)
}

/// Gives a signed request to the method that the node's web file names.
#[utoipa::path(
    post, path = "/webhooks/{name}", tag = "objects",
    params(("name" = String, Path)),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses((status = 200, body = Value))
)]
async fn webhook(State(Fronts(parts)): State<Fronts>, head: Parts, body: Body) -> Answer {
    let webhook = webhook_of(&head)?;
    let body = tokio::select! {
        biased;
        body = body::read(body, "body", webhook.body_bytes, None) => body?,
        () = async { UNVERIFIED.begin().lost().await } => {
            let resource = "too many requests to webhooks are arriving".to_owned();
            return Err(ServiceError::exhausted(resource).into());
        }
    };
    let (key, visitor, body) = match webhook.accept(&head.headers, body)? {
        Delivery::Call { key, visitor, body } => (key, visitor, body),
        Delivery::Answered(answer) => return Ok(text(answer)),
    };
    let call = MethodCall {
        key: key.as_bytes(),
        method: &webhook.method,
        arguments: &body,
        consistency: Consistency::Linearizable,
        only_reads: false,
    };
    let options = WriteOptions { call: call_of(&head.extensions), once: None };
    json(parts.objects.call_as(Some(&visitor), call, options).await.map_err(ApiError::of_objects)?)
}

/// Returns the challenge by which a sender verifies the URL, if the node's web file names one.
#[utoipa::path(
    get, path = "/webhooks/{name}", tag = "objects",
    params(("name" = String, Path)),
    responses((status = 200, body = String))
)]
async fn webhook_challenge(head: Parts) -> Answer {
    let answer = webhook_of(&head)?.answer_get(head.uri.query().unwrap_or_default())?;
    Ok(answer.map(text).unwrap_or_else(|| {
        let message =
            "this webhook takes only POST: for a sender that verifies by GET, set challenge";
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message);
        ([(header::ALLOW, "POST")], error).into_response()
    }))
}

fn webhook_of(head: &Parts) -> Result<&Arc<Webhook>, ApiError> {
    let unknown =
        || ApiError::new(StatusCode::NOT_FOUND, "unknown_path", "there is no such webhook");
    head.extensions.get().ok_or_else(unknown)
}

/// Plain text. A stranger may have chosen it, so no browser may take it for a page or a script.
fn text(answer: String) -> Response {
    ([(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], answer).into_response()
}
