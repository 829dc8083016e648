//! Refuses requests that a web page of another site makes through a browser.
//!
//! A browser sends a `POST` of plain text without asking first, to gRPC's paths too, so the check
//! comes before all routing. With DNS rebinding a page even counts as the same site; its `Host`
//! then gives it away.
//!
//! Beyond loopback, programs reach a node under names that it cannot know. There `Host` is checked
//! only if the request has an `Origin`, as every write of a page has, or if the operator has listed
//! the names. A page's `GET` cannot be told from a program's, so only the list stops reads.
//!
//! A proxy may replace `Host` or drop its port. A page then counts as the node's own if the browser says so
//! in `Sec-Fetch-Site`, which no page can set, and its `Origin` has one of the node's names.

use std::net::IpAddr;

use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Version, header};

use super::{
    class::Class,
    refusal::{Reason, Refusal, error::ApiError},
};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The names under which a node is served, beside IP addresses and `localhost`.
#[derive(Debug)]
pub(crate) struct Hosts {
    names: Vec<String>,
    /// Whether requests without an `Origin` are checked too.
    checks_all: bool,
}

impl Hosts {
    pub(crate) fn new(published_address: &str, allowed: &[String], is_on_loopback: bool) -> Self {
        let mut names = allowed.to_vec();
        names.push(name_of(published_address).to_owned());
        Hosts { names, checks_all: is_on_loopback || !allowed.is_empty() }
    }

    /// Admits programs, and pages that come from this node.
    pub(super) fn check(&self, class: Class, head: &Request<()>) -> Result<(), Refusal> {
        if is_call_of_program(class, head) {
            return Ok(());
        }
        let Some(message) = objection(head, self) else { return Ok(()) };
        Err(Refusal::new(Reason::Json(ApiError::new(StatusCode::FORBIDDEN, "cross_site", message))))
    }

    /// The same decision, for a page whose preflights may have passed.
    pub(super) fn admits(&self, head: &Request<()>) -> bool {
        objection(head, self).is_none()
    }

    fn lists(&self, name: &str) -> bool {
        self.names.iter().any(|own| name.eq_ignore_ascii_case(own))
    }

    /// Whether this name is safe from DNS rebinding.
    fn includes(&self, name: &str) -> bool {
        let last_label = name.rsplit_once('.').map_or(name, |(_, label)| label);
        self.lists(name)
            || last_label.eq_ignore_ascii_case("localhost")
            || name.parse::<IpAddr>().is_ok()
    }
}

/// Whether it is a gRPC call that no browser has made. The version alone does not tell, since a proxy can forward
/// a page's request as HTTP/2. But each `POST` of a page has an `Origin`.
fn is_call_of_program(class: Class, head: &Request<()>) -> bool {
    class.is_grpc
        && head.version() == Version::HTTP_2
        && head.method() == Method::POST
        && !head.headers().contains_key(header::ORIGIN)
        && !head.headers().contains_key(FETCH_SITE)
}

/// Why a request is refused, if it is.
fn objection(request: &Request<()>, hosts: &Hosts) -> Option<&'static str> {
    let headers = request.headers();
    let host = match headers.get(header::HOST) {
        Some(host) => Some(text(host)),
        None => request.uri().authority().map(|authority| authority.as_str()),
    };
    let (origin, site) = (headers.get(header::ORIGIN), headers.get(FETCH_SITE).map(text));
    let is_foreign_origin = origin.is_some_and(|origin| {
        let origin = text(origin).split_once("://").map(|(_, authority)| authority);
        !origin.is_some_and(|origin| {
            host.is_some_and(|host| origin.eq_ignore_ascii_case(host))
                || (site == Some("same-origin") && hosts.lists(name_of(origin)))
        })
    });
    let is_foreign_site = site.is_some_and(|site| !matches!(site, "same-origin" | "none"));
    if is_foreign_origin || is_foreign_site {
        return Some(
            "requests from web pages of other sites are refused (Origin, Sec-Fetch-Site), unless \
             --web-file lists their origin for the keyspace",
        );
    }
    let is_checked = hosts.checks_all || origin.is_some();
    (is_checked && !hosts.includes(name_of(host?))).then_some(
        "the header Host has to be an IP address, localhost, or a name in --advertise or \
         --allowed-hosts; behind a proxy, add the name that the proxy sends to --allowed-hosts",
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

#[cfg(test)]
mod tests {
    use super::*;

    fn is_served(host: &str, hosts: &Hosts) -> bool {
        let request = Request::get("/status").header(header::HOST, host).body(()).unwrap();
        objection(&request, hosts).is_none()
    }

    #[test]
    fn a_pages_request_is_checked_also_if_it_arrives_as_grpc_over_http_2() {
        let hosts = Hosts::new("db.example:5001", &[], true);
        let passes = |method: &str, path: &str, (name, value): (&str, &str)| {
            let request = Request::builder()
                .method(method)
                .version(Version::HTTP_2)
                .uri(format!("http://other.example{path}"))
                .header(header::CONTENT_TYPE, "application/grpc")
                .header(name, value);
            let request = request.body(()).unwrap();
            hosts.check(Class::of(&request), &request).is_ok()
        };
        let (put, neutral) = ("/raftkv.v1.Kv/Put", ("te", "trailers"));
        assert!(passes("POST", put, neutral));
        assert!(!passes("POST", put, ("origin", "http://other.example")));
        assert!(!passes("POST", put, ("sec-fetch-site", "same-origin")));
        assert!(!passes("GET", "/kv/key", neutral));
    }

    #[test]
    fn on_loopback_only_names_that_cannot_be_rebound_are_served() {
        let [on_loopback, beyond] = [true, false].map(|is| Hosts::new("db.example:5001", &[], is));
        for host in ["127.0.0.1:6001", "[::1]:5001", "LOCALHOST", "a.localhost:1", "db.example"] {
            assert!(is_served(host, &on_loopback), "{host}");
        }
        for host in ["evil.example:5001", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert!(!is_served(host, &on_loopback), "{host}");
            assert!(is_served(host, &beyond), "{host}");
        }
    }
}
