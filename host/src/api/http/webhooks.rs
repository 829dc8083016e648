//! `/webhooks`: requests of other services, which a signature authenticates.

use std::sync::{Arc, LazyLock};

use axum::{body::Body, extract::State};
use http::{StatusCode, request::Parts};
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, Fronts,
    body::{self, RawBytes},
    error::ApiError,
    extract::call_of,
    objects::json,
    routes::Routes,
};
use crate::{
    ingress::{Turns, Webhook},
    service::{Consistency, MethodCall, ServiceError, WriteOptions},
};

/// The bodies that are still arriving. Anyone can send one, so they take none of the clients' places.
static UNVERIFIED: LazyLock<Turns> = LazyLock::new(|| Turns::new(128));

#[derive(utoipa::OpenApi)]
#[openapi(paths(webhook))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/webhooks/{name}", webhook)
}

/// Gives a signed request to the method that the node's web file names.
#[utoipa::path(
    post, path = "/webhooks/{name}", tag = "objects",
    params(("name" = String, Path)),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses((status = 200, body = Value))
)]
async fn webhook(State(Fronts(parts)): State<Fronts>, head: Parts, body: Body) -> Answer {
    let unknown =
        || ApiError::new(StatusCode::NOT_FOUND, "unknown_path", "there is no such webhook");
    let webhook = head.extensions.get::<Arc<Webhook>>().ok_or_else(unknown)?;
    let body = tokio::select! {
        biased;
        body = body::read(body, "body", webhook.body_bytes, None) => body?,
        () = async { UNVERIFIED.begin().lost().await } => {
            let resource = "too many requests to webhooks are arriving".to_owned();
            return Err(ServiceError::ResourceExhausted { resource }.into());
        }
    };
    let (key, visitor) = webhook.accept(&head.headers, &body)?;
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
