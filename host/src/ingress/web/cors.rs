//! Lets a page of a listed origin read its answers, refusals included (Fetch Standard, "CORS protocol").

use futures::TryFutureExt;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use raft_kv_proto::keyspace::KEYSPACE_METADATA;

use crate::ingress::stack::Answering;

/// Allowed unasked, so that a browser can keep one preflight for all calls.
const REQUEST_HEADERS: &str = "authorization, content-type, idempotency-key, raftkv-key, \
                               raftkv-cluster, cache-control, traceparent, tracestate";

pub(in crate::ingress) struct Cors {
    origin: HeaderValue,
    requested: Option<HeaderValue>,
}

impl Cors {
    pub(super) fn new(origin: HeaderValue, request: &HeaderMap) -> Self {
        Cors { origin, requested: request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned() }
    }

    pub(in crate::ingress) fn around(self, answer: Answering) -> Answering {
        Box::pin(answer.map_ok(|mut response| {
            let is_preflight = response.status() == StatusCode::NO_CONTENT;
            let headers = response.headers_mut();
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, self.origin);
            if is_preflight {
                headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed(self.requested));
            }
            let mut add = |name, value| headers.append(name, HeaderValue::from_static(value));
            add(header::VARY, "origin");
            if is_preflight {
                add(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST");
                add(header::VARY, "access-control-request-headers");
                add(header::ACCESS_CONTROL_MAX_AGE, "7200");
            } else {
                add(
                    header::ACCESS_CONTROL_EXPOSE_HEADERS,
                    "retry-after, raftkv-sessions, raftkv-batch, raftkv-cluster",
                );
            }
            response
        }))
    }
}

/// Any header that a page asks for, except `raftkv-keyspace`: the preflight does not show its value, so
/// the page could reach a keyspace that does not list it.
fn allowed(requested: Option<HeaderValue>) -> HeaderValue {
    let requested = requested.as_ref().and_then(|names| names.to_str().ok()).unwrap_or_default();
    let is_allowed = |name: &&str| {
        !["", "*", KEYSPACE_METADATA].iter().any(|refused| name.eq_ignore_ascii_case(refused))
    };
    let names = requested.split(',').map(str::trim).filter(is_allowed);
    let all = Vec::from_iter([REQUEST_HEADERS].into_iter().chain(names)).join(", ");
    HeaderValue::try_from(all).expect("the parts come from a header's value")
}
