//! Rejects requests whose body would be misinterpreted.
//!
//! - gRPC's paths take only `POST` with gRPC's content type (gRPC over HTTP2, "Requests").
//! - A body is stored or run as it arrives. It therefore has to be whole (RFC 9110, 14.5) and
//!   without a coding (RFC 9110, 15.5.16; RFC 9112, 6.1).

use http::{HeaderMap, HeaderName, Method, Request, StatusCode, header};
use tonic::Status;

use super::{
    class::{Class, Framing},
    refusal::{Reason, Refusal, error::ApiError},
};

const UNSUPPORTED: &str = "unsupported_media_type";

pub(super) fn check(class: Class, head: &Request<()>) -> Result<(), Refusal> {
    if class.framing != Framing::Bytes {
        check_call(class, head.method())?;
    }
    // No handler reads the body of another method.
    match *head.method() {
        Method::PUT | Method::POST => check_body(head.headers()),
        _ => Ok(()),
    }
}

/// The answers are JSON with an HTTP status: a gRPC error is a 200, which other clients take for success.
fn check_call(class: Class, method: &Method) -> Result<(), Refusal> {
    if method != Method::POST {
        let message = "this is a path of gRPC, which takes only POST";
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message);
        return Err(Refusal::new(Reason::Json(error)).with_header("allow", "POST"));
    }
    if !class.is_grpc {
        let message = "this is a path of gRPC, which takes only Content-Type: application/grpc with \
                       protobuf messages; /openapi.json lists the paths for plain HTTP";
        let error = ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, UNSUPPORTED, message);
        return Err(Refusal::new(Reason::Json(error)).with_header("accept", "application/grpc"));
    }
    Ok(())
}

fn check_body(headers: &HeaderMap) -> Result<(), Refusal> {
    let unsupported = |status, code, message: &str| {
        let error = ApiError::new(status, code, message);
        Refusal::new(Reason::Either(error, Status::unimplemented(message)))
    };
    let mut ranges = headers.get_all(header::CONTENT_RANGE).iter();
    if !ranges.all(|range| range.to_str().is_ok_and(|range| is_whole(range, headers))) {
        let message = "a part of a body cannot be written: send all of it, without Content-Range";
        let (json, grpc) = (ApiError::bad_request(message), Status::invalid_argument(message));
        return Err(Refusal::new(Reason::Either(json, grpc)));
    }
    if has_coding_besides("identity", header::CONTENT_ENCODING, headers) {
        let message = "the node does not decode bodies: send this one uncompressed, or leave \
                       Content-Encoding out to store the compressed bytes";
        let refusal = unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, UNSUPPORTED, message);
        return Err(refusal.with_header("accept-encoding", "identity"));
    }
    if has_coding_besides("chunked", header::TRANSFER_ENCODING, headers) {
        let message = "the only Transfer-Encoding that the node decodes is chunked";
        return Err(unsupported(StatusCode::NOT_IMPLEMENTED, "not_implemented", message));
    }
    Ok(())
}

/// Whether a `Content-Range` covers the whole body, as that of `curl -C - -T FILE` does.
fn is_whole(range: &str, headers: &HeaderMap) -> bool {
    let range = range.to_ascii_lowercase();
    let numbers = range.strip_prefix("bytes 0-").and_then(|rest| rest.split_once('/'));
    let Some((last, length)) = numbers else { return false };
    let (Ok(last), Ok(bytes)) = (last.parse::<u64>(), length.parse::<u64>()) else { return false };
    bytes.checked_sub(1) == Some(last)
        && headers.get(header::CONTENT_LENGTH).is_some_and(|declared| declared == length)
}

/// Whether a list of codings names one other than `known` and `identity`, which stands for none.
fn has_coding_besides(known: &str, list: HeaderName, headers: &HeaderMap) -> bool {
    let lines = headers.get_all(list).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).any(|coding| {
        let is_named = |name: &&str| coding.trim_ascii().eq_ignore_ascii_case(name.as_bytes());
        !["", "identity", known].iter().any(is_named)
    })
}
