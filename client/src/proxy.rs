//! The error pages of proxies, which come in place of a gRPC answer.

use http::{Response, header::CONTENT_TYPE};
use http_body::Body as _;
use tonic::{Code, Status, body::Body};

/// Turns a page into a gRPC error that names its HTTP status. tonic would read it as a malformed message.
pub(crate) fn explain(response: Response<Body>) -> Response<Body> {
    let (http, headers) = (response.status(), response.headers());
    let is_grpc = headers.contains_key("grpc-status")
        || headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    // Without a body, tonic derives the code from the HTTP status.
    if is_grpc || response.body().is_end_stream() {
        return response;
    }
    let (code, advice) = match http.as_u16() {
        408 | 429 | 502 | 503 | 504 => (Code::Unavailable, "it reaches no node in time"),
        413 => (Code::Unknown, "raise its limit on the size of requests"),
        _ => (Code::Unknown, "check that it forwards gRPC to a node"),
    };
    Status::new(code, format!("a proxy answered {http}: {advice}")).into_http()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_of(http: u16, kind: &str, body: &str) -> Option<Status> {
        let head = Response::builder().status(http).header(CONTENT_TYPE, kind);
        Status::from_header_map(explain(head.body(Body::new(body.to_owned())).unwrap()).headers())
    }

    #[test]
    fn only_a_page_becomes_an_error() {
        for (http, code) in [(502, Code::Unavailable), (404, Code::Unknown), (200, Code::Unknown)] {
            let status = status_of(http, "text/html", "<html>").unwrap();
            assert_eq!(status.code(), code);
            assert!(status.message().starts_with(&format!("a proxy answered {http}")), "{status}");
        }
        assert!(status_of(200, "application/grpc+proto", "a message").is_none());
        assert!(status_of(401, "text/html", "").is_none());
    }
}
