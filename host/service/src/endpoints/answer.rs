//! Reads a bounded part of a response, and makes outcomes.

use std::io::Read;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use raft_kv_sdk::http::{Response, is_set_by_node};
use raft_kv_topology::mail::Outcome;

use super::Endpoint;

/// Of an encoded response.
const MAX_BYTES: usize = 256 << 10;
const MAX_HEADER_BYTES: usize = 16 << 10;
/// Of the headers, and again of the body, of a response that a call keeps while it waits.
const KEPT_BYTES: usize = 1 << 10;
/// The SDK's codes for an object's errors with status 400 and 412.
const INVALID_REQUEST: u32 = 1_000_400;
const GAVE_UP: u32 = 1_000_412;

pub(super) struct Answer {
    pub(super) response: Response,
    is_cut: bool,
}

/// With `decodes`, a body in gzip is decoded.
pub(super) async fn read(
    mut from: reqwest::Response,
    of: &Endpoint,
    decodes: bool,
) -> reqwest::Result<Answer> {
    let shown = from.headers().iter().filter(|(name, _)| is_shown(name.as_str(), of));
    let headers = shown.map(|(name, value)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    });
    let mut response = with_headers(from.status().as_u16(), headers, MAX_HEADER_BYTES);
    let (room, mut is_cut) = (MAX_BYTES - response.encode().len(), false);
    while !is_cut && let Some(chunk) = from.chunk().await? {
        let fitting = chunk.len().min(room - response.body.len());
        response.body.extend_from_slice(&chunk[..fitting]);
        is_cut = fitting < chunk.len();
    }
    let coding = response.header("content-encoding").unwrap_or_default().to_ascii_lowercase();
    if decodes && matches!(coding.trim(), "gzip" | "x-gzip") && !response.body.is_empty() {
        let mut plain = Vec::new();
        let read =
            MultiGzDecoder::new(&response.body[..]).take(room as u64 + 1).read_to_end(&mut plain);
        // What only claims to be gzip stays as it came.
        if read.is_err() && !is_cut {
            return Ok(Answer { response, is_cut });
        }
        is_cut |= plain.len() > room;
        plain.truncate(room);
        response.body = plain;
        response
            .headers
            .retain(|(name, _)| !matches!(&**name, "content-encoding" | "content-length"));
    }
    Ok(Answer { response, is_cut })
}

/// A response with those of the headers that fit.
fn with_headers(
    status: u16,
    headers: impl Iterator<Item = (String, String)>,
    mut room: usize,
) -> Response {
    let mut response = Response::new(status);
    response.headers.extend(headers.filter(|(name, value)| {
        room.checked_sub(name.len() + value.len()).map(|left| room = left).is_some()
    }));
    response
}

/// A cookie or an echo of the operator's header would bring a credential into the log.
fn is_shown(name: &str, endpoint: &Endpoint) -> bool {
    matches!(name, "content-type" | "content-length")
        || !(name == "set-cookie" || is_set_by_node(name) || endpoint.sets_header(name))
}

impl Answer {
    pub(super) fn into_success(self) -> Outcome {
        if self.is_cut { Outcome::answer_not_kept() } else { Outcome::done(self.response.encode()) }
    }
}

/// Encodes the beginning of a response.
pub(super) fn shortened(Response { status, headers, body, .. }: &Response) -> Bytes {
    let response = with_headers(*status, headers.iter().cloned(), KEPT_BYTES);
    response.with_body(&body[..body.len().min(KEPT_BYTES)]).encode().into_boxed_slice().into()
}

pub(crate) fn invalid_request(reason: &str) -> Outcome {
    Outcome::refused(INVALID_REQUEST, format!("invalid_request: {reason:.300}"))
}

pub(super) fn gave_up(reason: &str) -> Outcome {
    Outcome::refused(GAVE_UP, format!("gave_up: {reason}"))
}
