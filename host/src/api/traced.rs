//! The span of each sampled request over HTTP or gRPC. A pipeline makes its own (`grpc/pipeline`).
//!
//! A span is named by its route, never by its path, which may hold a key. It ends with the head of the
//! response. The layer is behind the gate, so a caller that is refused there cannot cause spans.

use axum::{
    Router,
    extract::Request,
    middleware::{self, Next},
    response::Response,
};
use http::{HeaderMap, Method};
use tonic::Code;

use super::grpc::PIPELINE;
use crate::trace::{self, Parent, Span, TRACEPARENT};

/// The gRPC services whose calls are traced.
const SERVICES: [&str; 3] = ["/raftkv.v1.Kv/", "/raftkv.v1.StateMachine/", "/raftkv.v1.Admin/"];
/// The HTTP routes that are traced. A part in braces stands for the rest of a path. Probes and scrapes are
/// not among them.
const ROUTES: [&str; 6] =
    ["/kv/{key}", "/kv", "/kv-atomic", "/apply/{key}", "/query/{key}", "/admin/{call}"];
const METHODS: [Method; 5] = [Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE];
/// Characters in the name of a span, at most.
const LONGEST_NAME: usize = 64;

/// Traces the requests of `router`. While tracing is off there is no layer.
pub(super) fn add_to(router: Router) -> Router {
    if trace::is_on() { router.layer(middleware::from_fn(serve)) } else { router }
}

/// The trace that a request with these headers comes with.
pub(super) fn parent_of(headers: &HeaderMap) -> Parent {
    headers.get(TRACEPARENT).map_or(Parent::None, |header| Parent::parse(header.as_bytes()))
}

async fn serve(request: Request, next: Next) -> Response {
    match span_of(&request) {
        None => next.run(request).await,
        Some((span, Some(route))) => serve_http(span, route, request, next).await,
        Some((span, None)) => serve_grpc(span, request, next).await,
    }
}

/// The span of a request that is sampled, and its route unless it is a call of gRPC.
fn span_of(request: &Request) -> Option<(Span, Option<&'static str>)> {
    let path = request.uri().path();
    let is_grpc = path != PIPELINE && SERVICES.iter().any(|service| path.starts_with(service));
    let fits = |route: &&str| match route.split_once('{') {
        Some((start, _)) => path.starts_with(start),
        None => path == *route,
    };
    let route = ROUTES.into_iter().find(fits).filter(|_| METHODS.contains(request.method()));
    if !is_grpc && route.is_none() {
        return None;
    }
    Some((Span::of_request("request", parent_of(request.headers()))?, route))
}

async fn serve_http(mut span: Span, route: &str, request: Request, next: Next) -> Response {
    span.rename(format!("{} {route}", request.method()));
    span.text("http.request.method", request.method().as_str());
    span.text("http.route", route);
    let response = span.around(next.run(request)).await;
    let status = response.status();
    span.number("http.response.status_code", status.as_u16().into());
    span.end(status.is_server_error().then(|| status.canonical_reason().unwrap_or("failed")));
    response
}

async fn serve_grpc(mut span: Span, request: Request, next: Next) -> Response {
    span.rename(method_of(request.uri().path()));
    span.text("rpc.system", "grpc");
    let response = span.around(next.run(request)).await;
    // A call that fails has its status in the headers.
    let status = response.headers().get("grpc-status");
    let code = status.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
    if code == Code::Unimplemented {
        span.rename("unknown method".to_owned());
    }
    span.number("rpc.grpc.status_code", code as u64);
    span.end(fault_of(code));
    response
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
