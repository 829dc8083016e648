//! The bodies of a batch and of its answer. Each call and each answer is one line, and then its body.

use std::fmt::Write;

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderName, Request, Response};

use crate::ingress::error::ApiError;

/// A connection has at least as many places for calls.
pub(crate) const MAX_BATCH_CALLS: usize = 128;
/// The other headers decide on admission, so only the batch has them.
const HEADERS: [&str; 6] =
    ["idempotency-key", "raftkv-key", "if-match", "if-none-match", "traceparent", "tracestate"];

/// The calls of a batch; at least one.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(super) calls: Vec<Request<Bytes>>,
    /// The length of its body.
    pub(super) bytes: usize,
}

impl Batch {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        let mut rest = body.trim_ascii_start();
        let mut calls = Vec::new();
        while !rest.is_empty() && calls.len() < MAX_BATCH_CALLS {
            let (call, after) = first_call(rest)
                .map_err(|fault| ApiError::bad_request(fault).at("call", calls.len()))?;
            calls.push(call);
            rest = after.trim_ascii_start();
        }
        if calls.is_empty() || !rest.is_empty() {
            let message = format!("a batch takes 1 to {MAX_BATCH_CALLS} calls");
            return Err(ApiError::bad_request(message));
        }
        Ok(Batch { calls, bytes: body.len() })
    }
}

fn first_call(bytes: &[u8]) -> Result<(Request<Bytes>, &[u8]), String> {
    const FORM: &str = "it must begin with a line such as \"PUT /kv/a 3\": GET, PUT, POST or \
                        DELETE, a percent-encoded target, and the length of the body in bytes; \
                        or the length of the call before it is wrong";
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let line = raft_kv_text::as_utf8(parts.next().unwrap_or_default())
        .map_err(|error| format!("its head cannot be read: {error}; {FORM}"))?;
    let mut fields = line.trim_ascii_end().split('\t');
    let mut words = fields.next().unwrap_or_default().splitn(3, ' ');
    let method = words.next().filter(|word| matches!(*word, "GET" | "PUT" | "POST" | "DELETE"));
    let target = words.next().filter(|word| word.starts_with('/'));
    let length: usize = words.next().and_then(|word| word.parse().ok()).ok_or(FORM)?;
    let mut call = Request::builder().method(method.ok_or(FORM)?).uri(target.ok_or(FORM)?);
    let is_known = |name: &str| HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known));
    for (place, field) in fields.enumerate() {
        let header = field.split_once(':').filter(|one| place < HEADERS.len() && is_known(one.0));
        let (name, value) = header.ok_or_else(|| {
            format!("it takes only these headers, once each, as NAME:VALUE: {}", HEADERS.join(", "))
        })?;
        call = call.header(name, value.trim_ascii());
    }
    let rest = parts.next().unwrap_or_default();
    let (body, rest) = rest.split_at_checked(length).ok_or_else(|| {
        format!("its body is to have {length} bytes, but the batch ends after {}", rest.len())
    })?;
    // Copied, so that a slow call does not keep the memory of the whole batch.
    let call = call.body(Bytes::copy_from_slice(body));
    Ok((call.map_err(|error| format!("its target or a header is malformed: {error}"))?, rest))
}

/// Writes the line that precedes the body of an answer.
pub(super) fn write_line(output: &mut BytesMut, place: usize, answer: &Response<Bytes>) {
    write!(output, "{place} {} {}", answer.status().as_str(), answer.body().len())
        .expect("the buffer grows");
    for (name, value) in answer.headers().iter().filter(|(name, _)| is_of_call(name)) {
        for part in [&b"\t"[..], name.as_str().as_bytes(), b":", value.as_bytes()] {
            output.put_slice(part);
        }
    }
    output.put_u8(b'\n');
}

fn is_of_call(header: &HeaderName) -> bool {
    match header.as_str() {
        "etag" | "retry-after" | "allow" => true,
        "raftkv-sessions" | "raftkv-batch" | "raftkv-cluster" => false,
        name => name.starts_with("raftkv-"),
    }
}
