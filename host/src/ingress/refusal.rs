//! The one path of a refused request: its body is drained, and it is answered in gRPC or JSON.
//!
//! Many clients read the answer only after they have sent the body, and would otherwise see a reset.

pub(crate) mod error;
pub(crate) mod etcd;
pub(crate) mod status;

use std::time::Duration;

use axum::{
    body::{Body, HttpBody},
    response::{IntoResponse, Response},
};
use http::{HeaderValue, Request, StatusCode, Version, header};
use http_body_util::BodyExt;
use raft_kv_common::bounds::Bound;
use raft_kv_service::ServiceError;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tonic::Status;

use super::class::{Class, Framing, Kind};
use error::ApiError;

/// Time limit for draining the body of a refused request.
const DRAINED_WITHIN: Duration = Duration::from_secs(2);
/// Byte limit of that drain: the length of the longest request.
const DRAINED_BYTES: usize = 64 << 20;
/// Bounds the drains over HTTP/2, where a caller without credentials can open many streams on a connection.
static HTTP2_DRAINS: Semaphore = Semaphore::const_new(1024);

/// The decision not to serve a request.
pub(super) struct Refusal {
    reason: Box<Reason>,
    closes: bool,
    delay: Option<Duration>,
    header: Option<(&'static str, &'static str)>,
}

pub(super) enum Reason {
    Service(ServiceError),
    /// An error that the service does not know, in both protocols.
    Either(ApiError, Status),
    /// For browsers and for malformed gRPC calls, whatever their content type.
    Json(ApiError),
    /// For nodes, whatever their content type, and for clients of etcd.
    Grpc(Status),
    /// A browser asks whether a page may call. It may, and no handler is needed to say so.
    Preflight,
}

impl From<ServiceError> for Refusal {
    fn from(error: ServiceError) -> Self {
        Refusal::new(Reason::Service(error))
    }
}

impl From<Bound> for Refusal {
    fn from(bound: Bound) -> Self {
        ServiceError::of_bound(bound).into()
    }
}

impl Refusal {
    pub(super) fn new(reason: Reason) -> Self {
        Refusal { reason: Box::new(reason), closes: false, delay: None, header: None }
    }

    /// Closes an HTTP/1 connection after the answer.
    pub(super) fn closing(self) -> Self {
        Refusal { closes: true, ..self }
    }

    pub(super) fn delayed(self, delay: Duration) -> Self {
        Refusal { delay: Some(delay), ..self }
    }

    /// Adds a header to the answer. The name is in lower case.
    pub(super) fn with_header(self, name: &'static str, value: &'static str) -> Self {
        Refusal { header: Some((name, value)), ..self }
    }

    /// The answer, and the drain of the request's body, which has to end before the answer is sent.
    pub(super) fn answer(
        self,
        class: Class,
        mut request: Request<Body>,
    ) -> (Response, impl Future<Output = ()>) {
        let (closes, delay) = (self.closes && request.version() < Version::HTTP_2, self.delay);
        let mut response = self.into_response(class);
        if closes {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let draining = drain(class, &mut request);
        (response, async move {
            draining.await;
            if let Some(delay) = delay {
                sleep(delay).await;
            }
        })
    }

    /// The answer alone, for a request whose body a handler has.
    pub(super) fn into_response(self, class: Class) -> Response {
        let mut response = match (*self.reason, class.is_grpc) {
            (Reason::Service(error), is_grpc) if class.etcd.is_some() => {
                let mut status = raft_kv_etcd::error::status_of(error);
                if class.kind == Kind::Watch {
                    status = raft_kv_etcd::error::for_stream(status);
                }
                etcd::etcd_refusal(status, !is_grpc)
            }
            (Reason::Either(_, status) | Reason::Grpc(status), is_grpc) if class.etcd.is_some() => {
                etcd::etcd_refusal(status, !is_grpc)
            }
            (Reason::Preflight, _) => StatusCode::NO_CONTENT.into_response(),
            (Reason::Service(error), true) if error.is_overload() => status::overloaded(&error),
            (Reason::Service(error), true) => status::status_of(error).into_http(),
            (Reason::Service(error), false) => ApiError::from(error).into_response(),
            (Reason::Either(_, status), true) | (Reason::Grpc(status), _) => status.into_http(),
            (Reason::Either(error, _), false) | (Reason::Json(error), _) => error.into_response(),
        };
        if class.etcd.is_none() {
            status::complete(response.headers_mut());
        }
        if let Some((name, value)) = self.header {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        if class.is_head {
            // Over HTTP/2 hyper would send the body, which is a protocol error.
            let length = std::mem::take(response.body_mut()).size_hint().lower();
            response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        }
        response
    }
}

/// Takes the body out of a request and discards it, unless its client waits for an answer first.
pub(super) fn drain(class: Class, request: &mut Request<Body>) -> impl Future<Output = ()> + use<> {
    let is_http2 = request.version() >= Version::HTTP_2;
    let waits = request.headers().contains_key(header::EXPECT)
        || (is_http2 && class.framing == Framing::Messages);
    let body = std::mem::take(request.body_mut());
    async move {
        if !waits && let Ok(_permit) = is_http2.then(|| HTTP2_DRAINS.try_acquire()).transpose() {
            discard(body).await;
        }
    }
}

/// Reads and drops a body, within the bounds of time and bytes.
pub(super) async fn discard(mut body: Body) {
    let rest = async move {
        let mut length = 0;
        while length <= DRAINED_BYTES
            && !body.is_end_stream()
            && let Some(Ok(frame)) = body.frame().await
        {
            length += frame.data_ref().map_or(0, |data| data.len());
        }
    };
    let _ = timeout(DRAINED_WITHIN, rest).await;
}
