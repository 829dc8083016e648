//! Bodies of requests, bounded in size.

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body_util::BodyExt;
use raft_kv_common::bounds::Bound;
use tonic::{Code, Status};

use super::error::ApiError;

/// The factor by which the buffer of a body grows. Pages that are not written take no memory.
const GROWTH: usize = 8;

/// Any bytes.
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
pub(super) struct RawBytes(pub(super) Bytes);

impl IntoResponse for RawBytes {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}

/// Reads a body of at most `limit` bytes; `what` names it in errors. A longer body is rejected and
/// attributed to `bound`, before it is read if its length is declared.
pub(super) async fn read(
    mut body: Body,
    what: &str,
    limit: usize,
    bound: Option<Bound>,
) -> Result<Bytes, ApiError> {
    let too_long = |length: usize| {
        let message = format!("the {what} has {length} bytes or more, the limit is {limit} bytes");
        let message = bound.map(|bound| bound.refusal(&message)).unwrap_or(message);
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "invalid_argument", message)
    };
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if declared > limit {
        return Err(too_long(declared));
    }
    let mut kept = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| broken_off(what, error.into_inner()))?;
        let Ok(data) = frame.into_data() else { continue };
        let length = kept.len() + data.len();
        if length > limit {
            return Err(too_long(length));
        }
        if length > kept.capacity() && !kept.is_empty() {
            // Doubling would copy a long body once more, on the serving thread.
            kept.reserve(limit.min(GROWTH * length) - kept.len());
        }
        kept.extend_from_slice(&data);
    }
    Ok(kept.freeze())
}

/// The error for an incomplete body, which a memory limit or a timeout may have cut off.
fn broken_off(what: &str, error: BoxError) -> ApiError {
    let error = Status::from_error(error);
    let (status, code) = match error.code() {
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "permission_denied"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "not_ready"),
        Code::DeadlineExceeded => (StatusCode::REQUEST_TIMEOUT, "request_timeout"),
        _ => return ApiError::bad_request(error.message()),
    };
    let message = format!("the {what} did not come whole: {}", error.message());
    ApiError::new(status, code, message)
}
