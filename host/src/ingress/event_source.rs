//! Keeps a browser's `EventSource` alive through temporary refusals.
//!
//! It gives up for good at any status but 200, and reconnects when a stream ends (HTML, 9.2.2). So it gets
//! such a refusal, from whichever layer or handler, as a stream whose only message is the error.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, stream};
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, header};

use super::{
    class::{Class, Kind},
    stack::Answering,
};

const EVENT_STREAM: &str = "text/event-stream";

/// A browser that reconnects by the rules of `EventSource`.
pub(super) struct EventSource {
    last_id: Option<HeaderValue>,
}

impl EventSource {
    pub(super) fn of<B>(class: Class, request: &Request<B>) -> Option<Self> {
        let is_watch = class.kind == Kind::Watch && !class.is_grpc && class.etcd.is_none();
        if !is_watch || request.method() != Method::GET {
            return None;
        }
        let headers = request.headers();
        let has = |name: HeaderName, value: &str| headers.get(name).is_some_and(|one| one == value);
        let last_id = headers.get("last-event-id").filter(|id| !id.is_empty()).cloned();
        // Programs that go by the status send the other headers too. `Sec-Fetch-Mode` is no sign:
        // Node.js sends it, and browsers omit it over plain HTTP.
        let agent = headers.get(header::USER_AGENT)?;
        let is_browser = agent.as_bytes().starts_with(b"Mozilla/")
            && has(header::ACCEPT, EVENT_STREAM)
            && has(header::CACHE_CONTROL, "no-cache");
        is_browser.then_some(EventSource { last_id })
    }

    pub(super) fn around(self, answer: Answering) -> Answering {
        Box::pin(answer.map_ok(|response| self.adapt(response)))
    }

    fn adapt(self, response: Response) -> Response {
        let status = response.status();
        if status != StatusCode::TOO_MANY_REQUESTS && !status.is_server_error() {
            return response;
        }
        let (mut head, json) = response.into_parts();
        head.status = StatusCode::OK;
        head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
        head.headers.remove(header::CONTENT_LENGTH);
        // By the standard, a first message without an id clears the position. No header has a line break.
        let id = self.last_id.map(|id| [b"id: ", id.as_bytes(), b"\n"].concat());
        let mut fields = id.unwrap_or_default();
        fields.extend_from_slice(b"event: error\ndata: ");
        let message = stream::iter([Ok(Bytes::from(fields))])
            .chain(json.into_data_stream())
            .chain(stream::iter([Ok(Bytes::from_static(b"\n\n"))]));
        Response::from_parts(head, Body::from_stream(message))
    }
}
