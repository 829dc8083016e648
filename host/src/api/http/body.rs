//! Bodies of requests, bounded in size.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    extract::Request,
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use http::{StatusCode, header};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::{runtime::Handle, time::timeout};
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

/// Any bytes.
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
pub(super) struct RawBytes(pub(super) Bytes);

impl IntoResponse for RawBytes {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}

/// Reads a body of at most `limit` bytes, which is called `what`. A longer one is refused in the
/// name of `bound`: before any of it is read, if its length is declared.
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

/// Lets a request be answered before its body is read. The rest is then read and dropped, because
/// many clients listen only once they have sent it, and the connection stays usable.
pub(super) fn discarding_the_rest(request: Request) -> Request {
    if request.body().is_end_stream() {
        return request;
    }
    let headers = request.headers();
    let declared = headers.get(header::CONTENT_LENGTH);
    let missing = declared.and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0);
    let progress = match headers.contains_key(header::EXPECT) {
        true => Progress::Withheld,
        false => Progress::Coming,
    };
    request.map(|body| Body::new(Discarding { body, missing, progress }))
}

/// A body whose rest is read in the background when it is dropped.
struct Discarding {
    body: Body,
    /// Bytes that were declared and have not come.
    missing: u64,
    progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The client waits for `100 Continue`, which the first read sends.
    Withheld,
    Coming,
    Failed,
    Ended,
}

impl HttpBody for Discarding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.progress = match &frame {
            Some(Ok(frame)) => {
                let length = frame.data_ref().map_or(0, Bytes::len);
                self.missing = self.missing.saturating_sub(length as u64);
                Progress::Coming
            }
            Some(Err(_)) => Progress::Failed,
            None => Progress::Ended,
        };
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        hint.set_lower(self.missing);
        hint
    }
}

impl Drop for Discarding {
    fn drop(&mut self) {
        if matches!(self.progress, Progress::Coming | Progress::Failed)
            && let Ok(runtime) = Handle::try_current()
        {
            // The body keeps its place among `max-requests`, which bounds these tasks.
            runtime.spawn(discard(mem::take(&mut self.body), self.progress));
        }
    }
}

async fn discard(mut body: Body, mut progress: Progress) {
    let mut length = 0;
    while progress == Progress::Coming {
        match body.frame().await {
            Some(Ok(frame)) if length <= DISCARD_LIMIT => {
                length += frame.data_ref().map_or(0, Bytes::len);
            }
            Some(Err(_)) => progress = Progress::Failed,
            _ => return,
        }
    }
    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
    // It may be long, or never come.
    let _ = timeout(DISCARDED_WITHIN, rest).await;
}

/// Why a body did not come whole: the node may have had no room or no patience for it.
fn broken_off(what: &str, error: BoxError) -> ApiError {
    let error = Status::from_error(error);
    let (status, code) = match error.code() {
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "unauthenticated"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "permission_denied"),
        Code::DeadlineExceeded => (StatusCode::REQUEST_TIMEOUT, "request_timeout"),
        _ => return ApiError::bad_request(error.message()),
    };
    let message = format!("the {what} did not come whole: {}", error.message());
    ApiError::new(status, code, message)
}
