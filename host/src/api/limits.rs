//! What strangers may take up before a node knows what they want.

use std::{sync::LazyLock, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{Request, Version, header};
use http_body_util::BodyExt;
use prometheus::{IntGauge, register_int_gauge};
use tokio::time::timeout;

use super::{grpc::status_of, http::ApiError};
use crate::{bounds::Bound, service::ServiceError};

/// The body of a refused HTTP/1 request is read and dropped for at most this time,
const DISCARDED_WITHIN: Duration = Duration::from_secs(2);
/// and up to the length of the longest request.
const DISCARDED_BYTES: usize = 64 << 20;

/// Settings of the server.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Connections at once. Whatever it is, they get no more than half of the process's file handles.
    pub connections: usize,
    /// Requests at once, those of other nodes not counted.
    pub requests: usize,
    /// Bytes of requests that have not come whole.
    pub incoming_bytes: usize,
    /// Pipelines that are not read for now. Each can hold the bytes of an HTTP/2 stream's window.
    pub paused_pipelines: usize,
    /// A request of which nothing comes for so long is given up, and so is a connection whose client
    /// takes nothing of what it asked for.
    pub silence: Duration,
}

impl Default for ServerLimits {
    fn default() -> Self {
        ServerLimits {
            connections: 16_384,
            requests: 16_384,
            incoming_bytes: 256 << 20,
            paused_pipelines: 256,
            silence: Duration::from_secs(30),
        }
    }
}

static CONNECTIONS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Open connections of clients and other nodes, bounded by max-connections";
    register_int_gauge!("raftkv_server_connections", help).expect("the name is valid and used once")
});

/// Counts a connection for as long as it is open.
pub(super) struct OpenConnection(());

impl OpenConnection {
    pub(super) fn count() -> Self {
        CONNECTIONS.inc();
        OpenConnection(())
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        CONNECTIONS.dec();
    }
}

/// The answer to a request that met a bound.
pub(super) fn refuse(bound: Bound, is_grpc: bool) -> Response {
    let error = ServiceError::of_bound(bound);
    match is_grpc {
        true => status_of(error).into_http(),
        false => ApiError::from(error).into_response(),
    }
}

/// Answers with `refusal` once the request's body is discarded.
pub(super) async fn refuse_with<E>(
    request: Request<Body>,
    refusal: Response,
) -> Result<Response, E> {
    discard_body(request).await;
    Ok(refusal)
}

/// Reads and drops the body of a refused request. Many HTTP/1 clients read the answer only once they have
/// sent the body, and would see a reset instead.
pub(super) async fn discard_body(request: Request<Body>) {
    if request.version() >= Version::HTTP_2 || request.headers().contains_key(header::EXPECT) {
        return;
    }
    let mut body = request.into_body();
    let rest = async move {
        let mut length = 0;
        while let Some(Ok(frame)) = body.frame().await {
            length += frame.data_ref().map_or(0, |data| data.len());
            if length > DISCARDED_BYTES {
                break;
            }
        }
    };
    let _ = timeout(DISCARDED_WITHIN, rest).await;
}
