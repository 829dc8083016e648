//! The span of each sampled request over HTTP or gRPC. A pipeline makes its own (`grpc/pipeline`).
//!
//! A span is named by its route, never by its path, which may hold a key. It ends with the head of the
//! response. The layer is behind the gate, so a caller that is refused there cannot cause spans.

use axum::extract::Request;
use futures::{FutureExt, future::Either};
use http::{HeaderMap, HeaderName, HeaderValue};
use raft_kv_common::trace::{self, CallerTrace, Parent, Span, TRACEPARENT, TRACESTATE};
use tonic::Code;

use super::{
    class::{Class, Trace},
    stack::{Answer, Answering},
};

static PARENT: HeaderName = HeaderName::from_static(TRACEPARENT);

/// Characters in the name of a span, at most.
const LONGEST_NAME: usize = 64;

/// The trace that a request with these headers comes with.
pub(crate) fn parent_of(headers: &HeaderMap) -> Parent {
    headers.get(&PARENT).map_or(Parent::None, |header| Parent::parse(header.as_bytes()))
}

/// The trace that the messages of a request with these headers continue.
pub(crate) fn caller_trace(headers: &HeaderMap) -> Option<CallerTrace> {
    let parent = headers.get(&PARENT)?;
    let states = Vec::from_iter(headers.get_all(TRACESTATE).into_iter().map(HeaderValue::as_bytes));
    CallerTrace::parse(parent.as_bytes(), &states.join(&b','))
}

/// Runs `next` in its caller's trace, and in a span if the request is sampled.
pub(super) fn serve<F>(
    class: Class,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Either<F, Answering>
where
    F: Future<Output = Answer> + Send + 'static,
{
    match class.trace.and_then(|_| caller_trace(request.headers())) {
        None => in_span(class, request, next),
        Some(trace) => Either::Right(trace.around(in_span(class, request, next)).boxed()),
    }
}

fn in_span<F>(
    class: Class,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Either<F, Answering>
where
    F: Future<Output = Answer> + Send + 'static,
{
    let sample = |trace| Some((trace, Span::of_request("request", parent_of(request.headers()))?));
    match class.trace.filter(|_| trace::is_on()).and_then(sample) {
        None => Either::Left(next(request)),
        Some((Trace::Route(route), mut span)) => {
            span.rename(format!("{} {route}", request.method()));
            span.text("http.request.method", request.method().as_str());
            span.text("http.route", route);
            Either::Right(serve_http(span, next(request)).boxed())
        }
        Some((Trace::GrpcMethod, mut span)) => {
            span.rename(method_of(request.uri().path()));
            span.text("rpc.system", "grpc");
            Either::Right(serve_grpc(span, next(request)).boxed())
        }
    }
}

async fn serve_http(mut span: Span, answer: impl Future<Output = Answer>) -> Answer {
    let response = span.around(answer).await?;
    let status = response.status();
    span.number("http.response.status_code", status.as_u16().into());
    span.end(status.is_server_error().then(|| status.canonical_reason().unwrap_or("failed")));
    Ok(response)
}

async fn serve_grpc(mut span: Span, answer: impl Future<Output = Answer>) -> Answer {
    let response = span.around(answer).await?;
    // A call that fails has its status in the headers.
    let status = response.headers().get("grpc-status");
    let code = status.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
    if code == Code::Unimplemented {
        span.rename("unknown method".to_owned());
    }
    span.number("rpc.grpc.status_code", code as u64);
    span.end(fault_of(code));
    Ok(response)
}

/// The name of a gRPC call's span. An unknown method is the caller's own text, and keeps its name if the
/// call ends early, for instance at its deadline. So the name is cut.
fn method_of(path: &str) -> String {
    path.chars().skip(1).take(LONGEST_NAME).collect()
}

/// The codes that OpenTelemetry's conventions count as a server's errors.
fn fault_of(code: Code) -> Option<&'static str> {
    match code {
        Code::Unknown => Some("UNKNOWN"),
        Code::DeadlineExceeded => Some("DEADLINE_EXCEEDED"),
        Code::Unimplemented => Some("UNIMPLEMENTED"),
        Code::Internal => Some("INTERNAL"),
        Code::Unavailable => Some("UNAVAILABLE"),
        Code::DataLoss => Some("DATA_LOSS"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_cannot_make_the_name_of_a_span_long() {
        assert_eq!(method_of("/raftkv.v1.Kv/Put"), "raftkv.v1.Kv/Put");
        let long = format!("/raftkv.v1.Admin/{}", "a".repeat(60_000));
        assert_eq!(method_of(&long).len(), LONGEST_NAME);
    }
}
