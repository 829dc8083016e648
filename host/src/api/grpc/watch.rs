//! `Kv.Watch` and `StateMachine.Watch`. They bypass tonic, whose buffers never shrink (see [`framing`]).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    response::Response,
    routing::post,
};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use prost::Message;
use raft_kv_proto::{
    message,
    object::TYPE_METADATA,
    v1::{self, key_event::Kind},
};
use raft_kv_service::{EventKind, ServiceError, WatchBatch, WatchEvent, WatchRequest};
use tokio::time::sleep_until;
use tonic::{Status, metadata::MetadataMap};

use super::{
    call_of,
    framing::{self, Messages},
    past_deadline,
    status::{complete, node_unavailable, status_of},
    until,
};
use crate::api::{
    Parts,
    watch::{End, Format, Opening, STOPPING, Subject},
};

/// Room for the longest topic, routing key and token.
const REQUEST_BYTES: usize = 1 << 20;
/// An event's tags, lengths, kind and version take at most this.
const EVENT_OVERHEAD_BYTES: usize = 32;

pub(super) fn add_to(router: Router, parts: &Arc<Parts>) -> Router {
    let method = |subject: Subject| post(serve).with_state((Arc::clone(parts), subject));
    router
        .route("/raftkv.v1.Kv/Watch", method(Subject::Keys))
        .route("/raftkv.v1.StateMachine/Watch", method(Subject::Topics))
}

async fn serve(
    State((parts, subject)): State<(Arc<Parts>, Subject)>,
    request: Request,
) -> Response {
    open(parts, subject, request).await.unwrap_or_else(refusal)
}

pub(super) fn refusal(status: Status) -> Response {
    let mut response = status.into_http();
    complete(response.headers_mut());
    response
}

async fn open(parts: Arc<Parts>, subject: Subject, request: Request) -> Result<Response, Status> {
    let (mut head, body) = request.into_parts();
    let pass = head.extensions.remove();
    let named = head.headers.get(TYPE_METADATA).cloned();
    let object_type =
        named.as_ref().map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
    let metadata = MetadataMap::from_headers(head.headers);
    let call = call_of(&tonic::Request::from_parts(metadata, head.extensions, ()));
    let request = match subject {
        Subject::Keys => of_keys(message(body, REQUEST_BYTES).await?).map_err(status_of)?,
        Subject::Topics => of_topics(message(body, REQUEST_BYTES).await?),
    };
    let opening =
        Opening { subject, object_type, request, call, pass }.open(parts, Protobuf(subject));
    let pieces = until(call.deadline, opening).await?.map_err(status_of)?;
    let mut response = streaming(pieces, call.deadline, STOPPING);
    if let Some(name) = named {
        response.headers_mut().insert(TYPE_METADATA, name);
    }
    Ok(response)
}

/// A response that lasts until its end or the caller's deadline. `stopping` says what to do when the node stops.
pub(super) fn streaming(
    pieces: impl Stream<Item = Result<Bytes, End>> + Send + 'static,
    deadline: Option<Instant>,
    stopping: &'static str,
) -> Response {
    let frames = pieces.map_err(move |end| match end {
        End::Stopping => node_unavailable(stopping.to_owned()),
        End::Failed(error) | End::Cut(error) => status_of(error),
    });
    let Some(deadline) = deadline else { return framing::response(frames) };
    let late = stream::once(async { Err(past_deadline()) });
    framing::response(frames.take_until(sleep_until(deadline.into())).chain(late))
}

pub(super) async fn message<U: Message + Default + 'static>(
    body: Body,
    limit: usize,
) -> Result<U, Status> {
    let first = Messages::new(body, limit).next().await;
    first.unwrap_or_else(|| Err(Status::invalid_argument("the call has no message")))
}

fn of_keys(request: v1::WatchRequest) -> Result<WatchRequest, ServiceError> {
    let kind = |number: i32| match Kind::try_from(number) {
        Ok(Kind::Put) => Ok(EventKind::Put),
        Ok(Kind::Delete) => Ok(EventKind::Delete),
        Ok(Kind::Expire) => Ok(EventKind::Expire),
        Ok(Kind::Unspecified) | Err(_) => {
            let known = "put (1), delete (2) or expire (3)";
            let message = format!("the kind {number} is not known: use {known}");
            Err(ServiceError::invalid("kinds", known, &message))
        }
    };
    Ok(WatchRequest {
        is_from_browser: false,
        topic: request.key,
        is_prefix: request.prefix,
        routing_key: Bytes::new(),
        token: request.token,
        omits_data: request.keys_only,
        kinds: request.kinds.into_iter().map(kind).collect::<Result<_, _>>()?,
        progress: interval(request.progress_ms),
    })
}

fn of_topics(request: v1::WatchTopicRequest) -> WatchRequest {
    WatchRequest {
        is_from_browser: false,
        topic: request.topic,
        is_prefix: request.prefix,
        routing_key: request.key,
        token: request.token,
        omits_data: request.topics_only,
        kinds: Vec::new(),
        progress: interval(request.progress_ms),
    }
}

/// A field in milliseconds, in which 0 asks for the default.
pub(super) fn interval(milliseconds: u32) -> Option<Duration> {
    (milliseconds != 0).then(|| Duration::from_millis(milliseconds.into()))
}

#[derive(Clone, Copy)]
struct Protobuf(Subject);

impl Format for Protobuf {
    fn event_bytes(event: &WatchEvent) -> usize {
        event.topic.len() + event.data.len() + EVENT_OVERHEAD_BYTES
    }

    fn encode(self, WatchBatch { events, token }: WatchBatch) -> Bytes {
        let (frame, _) = match self.0 {
            Subject::Keys => {
                let events = events.into_iter().map(key_event).collect();
                framing::frame([&message!(v1::WatchResponse { events, token })])
            }
            Subject::Topics => {
                let events = events.into_iter().map(topic_event).collect();
                framing::frame([&message!(v1::WatchTopicResponse { events, token })])
            }
        };
        frame
    }
}

fn key_event(WatchEvent { kind, topic, data, version }: WatchEvent) -> v1::KeyEvent {
    let kind = match kind {
        Some(EventKind::Put) => Kind::Put,
        Some(EventKind::Delete) => Kind::Delete,
        Some(EventKind::Expire) => Kind::Expire,
        None => Kind::Unspecified,
    };
    message!(v1::KeyEvent { kind: kind.into(), key: topic, value: data, version })
}

fn topic_event(WatchEvent { topic, data, version, .. }: WatchEvent) -> v1::TopicEvent {
    message!(v1::TopicEvent { topic, data, version })
}
