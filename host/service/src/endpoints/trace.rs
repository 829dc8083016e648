//! Continues a caller's trace at an endpoint, and records each attempt as a span.

use bytes::Bytes;
use raft_kv_common::trace::{self, CallerTrace, Span, SpanKind, TRACEPARENT, TRACESTATE};
use reqwest::header::{HeaderMap, HeaderValue};

/// Adds the headers of a letter's trace, unless the request has a `traceparent`. Gives the attempt's span, if any.
pub(super) fn begin(stored: &Bytes, endpoint: &str, headers: &mut HeaderMap) -> Option<Span> {
    let caller = CallerTrace::decode(stored)?;
    let span = caller.sampled().filter(|_| trace::is_on()).map(|parent| {
        let mut span = Span::below(parent, "call endpoint", SpanKind::Client);
        span.text("raftkv.endpoint", endpoint);
        span
    });
    if !headers.contains_key(TRACEPARENT) {
        let parent = caller.traceparent(span.as_ref().map(Span::context));
        for (name, value) in [(TRACEPARENT, parent.as_bytes()), (TRACESTATE, caller.tracestate())] {
            if let Some(value) = HeaderValue::from_bytes(value).ok().filter(|it| !it.is_empty()) {
                headers.entry(name).or_insert(value);
            }
        }
    }
    span
}

/// Ends an attempt's span, with its response's status if it had one.
pub(super) fn end(span: Option<Span>, status: Option<u16>) {
    let Some(mut span) = span else { return };
    if let Some(status) = status {
        span.number("http.response.status_code", status.into());
    }
    span.end(status.map_or(Some("no response"), |it| (it >= 400).then_some("error status")));
}
