//! Bodies of requests, bounded in size.

use std::time::Duration;

use axum::{BoxError, body::Body};
use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body_util::BodyExt;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::error::ApiError;
use crate::bounds::Bound;

/// The factor by which the buffer of a body grows. Pages that are not written take no memory.
const GROWTH: usize = 8;
/// Bytes of a refused body that are read all the same, so that the connection
/// stays usable.
const DISCARD_LIMIT: usize = 256 << 20;
/// The rest of one that there is no room for is read for so long.
const DISCARDED_WITHIN: Duration = Duration::from_secs(2);

/// Reads a body of at most `limit` bytes, which is called `what`. A longer one is
/// read to its end and dropped, within reason, before it is refused in the name of `bound`.
pub(super) async fn read(
    mut body: Body,
    what: &str,
    limit: usize,
    bound: Option<Bound>,
) -> Result<Bytes, ApiError> {
    let mut kept = BytesMut::new();
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                // Many clients listen only once they have sent the rest.
                let rest = async { while let Some(Ok(_)) = body.frame().await {} };
                // It may be long, or never come.
                let _ = timeout(DISCARDED_WITHIN, rest).await;
                return Err(broken_off(what, error.into_inner()));
            }
        };
        let Ok(data) = frame.into_data() else { continue };
        length += data.len();
        if length <= limit {
            if length > kept.capacity() && !kept.is_empty() {
                // Doubling would copy a long body once more, on the serving thread.
                kept.reserve(limit.min(GROWTH * length) - kept.len());
            }
            kept.extend_from_slice(&data);
        } else if length > limit + DISCARD_LIMIT {
            break;
        }
    }
    if length <= limit {
        return Ok(kept.freeze());
    }
    let message = format!("the {what} has {length} bytes or more, the limit is {limit} bytes");
    let message = bound.map(|bound| bound.refusal(&message)).unwrap_or(message);
    Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "invalid_argument", message))
}

/// Why a body did not come whole: the node may have had no room or no patience for it.
fn broken_off(what: &str, error: BoxError) -> ApiError {
    let error = Status::from_error(error);
    let (status, code) = match error.code() {
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted"),
        Code::DeadlineExceeded => (StatusCode::REQUEST_TIMEOUT, "request_timeout"),
        _ => return ApiError::bad_request(error.message()),
    };
    let message = format!("the {what} did not come whole: {}", error.message());
    ApiError::new(status, code, message)
}
