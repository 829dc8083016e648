//! `POST /live`: live queries as server-sent events. Each `data` is one line of JSON.

use axum::{body::Body, extract::State, response::IntoResponse};
use bytes::Bytes;
use futures::StreamExt;
use http::{StatusCode, header, request::Parts};
use raft_kv_proto::v1;
use raft_kv_service::ServiceError;
use serde::Deserialize;
use serde_json::{json, value::RawValue};
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, Fronts, body,
    error::ApiError,
    extract::body_limit,
    json::{parse, utf8},
    routes::Routes,
    watch::BUFFERING,
};
use crate::api::{
    live::{Message, REQUEST_BYTES, STOPPING, open},
    watch::End,
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(subscribe))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/live", subscribe)
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct LiveQueries {
    /// 1 to 100.
    queries: Vec<LiveQuery>,
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct LiveQuery {
    /// Names the query in events: unique in the request, and at most 128 bytes.
    id: String,
    /// The object's key.
    key: String,
    /// A method that only reads: `history`, or `Stock.left` for an added type.
    method: String,
    #[schema(value_type = Option<Object>)]
    arguments: Option<Box<RawValue>>,
    /// The `tag` of the result that the caller has. An equal first result is not sent.
    seen: Option<String>,
}

impl LiveQuery {
    fn into_message(self) -> v1::LiveQuery {
        let mut query = v1::LiveQuery::default();
        (query.id, query.key, query.method) = (self.id, self.key, self.method);
        query.arguments = self.arguments.as_deref().map_or("{}", RawValue::get).to_owned();
        query.seen = self.seen.unwrap_or_default();
        query
    }
}

/// Streams the results of query methods, each at once and again when it changes.
#[utoipa::path(
    post, path = "/live", tag = "objects",
    request_body = LiveQueries,
    responses((
        status = 200, body = Object, content_type = "text/event-stream",
        description = "Server-sent events: `result` has `id`, `tag` and `result`; `error` has `id`, \
                       `status` and `error`; and the last, `end`, has `status` and `error`."
    ))
)]
async fn subscribe(State(Fronts(parts)): State<Fronts>, head: Parts, body: Body) -> Answer {
    let body = body::read(body, "body", body_limit(&head.extensions, REQUEST_BYTES), None).await?;
    let LiveQueries { queries } = parse(&utf8(&body)?)?;
    let queries = queries.into_iter().map(LiveQuery::into_message).collect();
    let pieces = open(parts, queries, head.extensions, encode)?;
    let body = Body::from_stream(pieces.map(|piece| piece.or_else(last_message)));
    Ok(([(header::CONTENT_TYPE, "text/event-stream"), (BUFFERING, "no")], body).into_response())
}

fn encode(message: Message<'_>) -> Bytes {
    match message {
        Message::Heartbeat => Bytes::from_static(b":\n\n"),
        Message::Result { id, tag, json } => {
            let head = format!(r#"{{"id":{},"tag":"{tag}","result":"#, json!(id));
            ["event: result\ndata: ", &head, json, "}\n\n"].concat().into()
        }
        Message::Error { id, error } => failure("error", Some(id), ApiError::of_objects(error)),
    }
}

/// An error breaks the response off, so that clients discard an incomplete message.
fn last_message(end: End) -> Result<Bytes, ServiceError> {
    let error = match end {
        End::Stopping => ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", STOPPING),
        End::Failed(error) => error.into(),
        End::Cut(error) => return Err(error),
    };
    Ok(failure("end", None, error))
}

fn failure(event: &str, id: Option<&str>, error: ApiError) -> Bytes {
    let (status, mut data) = (error.status().as_u16(), json!(error.into_body()));
    data["status"] = status.into();
    if let Some(id) = id {
        data["id"] = id.into();
    }
    format!("event: {event}\ndata: {data}\n\n").into()
}
