//! Refuses requests that a web page of another site makes through a browser.
//!
//! A browser sends a `POST` of plain text without asking first, to gRPC's paths too, so the check
//! comes before all routing. With DNS rebinding a page even counts as the same site; its `Host`
//! then gives it away.

use std::{
    future::{Ready, ready},
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
};

use axum::response::{IntoResponse, Response};
use futures::future::Either;
use http::{HeaderName, HeaderValue, Request, StatusCode, Version, header};
use tower::Service;

use super::http::{ApiError, is_grpc};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Serves programs, and pages that come from this node.
#[derive(Clone, Debug)]
pub(super) struct SameSite<S> {
    inner: S,
    /// The node's published address if it listens on loopback only. None if any `Host` is served.
    own_address: Option<Arc<str>>,
}

impl<S> SameSite<S> {
    pub(super) fn new(inner: S, own_address: Option<&str>) -> Self {
        SameSite { inner, own_address: own_address.map(Arc::from) }
    }
}

impl<S, B> Service<Request<B>> for SameSite<S>
where
    S: Service<Request<B>, Response = Response>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Either<Ready<Result<Response, S::Error>>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match objection(&request, self.own_address.as_deref()) {
            None => Either::Right(self.inner.call(request)),
            Some(message) => {
                let error = ApiError::new(StatusCode::FORBIDDEN, "cross_site", message);
                Either::Left(ready(Ok(error.into_response())))
            }
        }
    }
}

/// Why a request is refused, if it is.
fn objection<B>(request: &Request<B>, own_address: Option<&str>) -> Option<&'static str> {
    let headers = request.headers();
    // Browsers speak HTTP/2 only with TLS, and ask before they send this type to another site.
    if request.version() == Version::HTTP_2 && is_grpc(headers) {
        return None;
    }
    let host = match headers.get(header::HOST) {
        Some(host) => Some(text(host)),
        None => request.uri().authority().map(|authority| authority.as_str()),
    };
    let is_foreign_origin = headers.get(header::ORIGIN).is_some_and(|origin| {
        let origin = text(origin).split_once("://").map(|(_, authority)| authority);
        !origin.zip(host).is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
    });
    let is_foreign_site =
        headers.get(FETCH_SITE).is_some_and(|site| !matches!(text(site), "same-origin" | "none"));
    if is_foreign_origin || is_foreign_site {
        return Some("requests from web pages of other sites are refused (Origin, Sec-Fetch-Site)");
    }
    (!is_own_host(name_of(host?), name_of(own_address?))).then_some(
        "the node listens on loopback, so the header Host has to be an IP address, localhost or \
         the name in --advertise",
    )
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}

/// An address without its port and brackets.
fn name_of(address: &str) -> &str {
    match address.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(rest, |(name, _)| name),
        None => address.split_once(':').map_or(address, |(name, _)| name),
    }
}

/// Whether no stranger's name server can have led a browser here under this name.
fn is_own_host(name: &str, own_name: &str) -> bool {
    let last_label = name.rsplit_once('.').map_or(name, |(_, label)| label);
    name.eq_ignore_ascii_case(own_name)
        || last_label.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_served(host: &str, own_address: Option<&str>) -> bool {
        let request = Request::get("/status").header(header::HOST, host).body(()).unwrap();
        objection(&request, own_address).is_none()
    }

    #[test]
    fn on_loopback_only_names_that_cannot_be_rebound_are_served() {
        let own = Some("db.example:5001");
        for host in ["127.0.0.1:6001", "[::1]:5001", "LOCALHOST", "a.localhost:1", "db.example"] {
            assert!(is_served(host, own), "{host}");
        }
        for host in ["evil.example:5001", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert!(!is_served(host, own), "{host}");
            assert!(is_served(host, None), "{host}");
        }
    }
}
