//! Lets a page of a listed origin read its answers, refusals included (Fetch Standard, "CORS protocol").

use futures::TryFutureExt;
use http::{HeaderValue, StatusCode, header};

use crate::ingress::stack::Answering;

/// `raftkv-keyspace` is missing on purpose: a preflight does not show its value.
const REQUEST_HEADERS: &str = "authorization, content-type, idempotency-key, raftkv-key, \
                               cache-control, traceparent, tracestate";

pub(in crate::ingress) struct Cors {
    origin: HeaderValue,
}

impl Cors {
    pub(super) fn new(origin: HeaderValue) -> Self {
        Cors { origin }
    }

    pub(in crate::ingress) fn around(self, answer: Answering) -> Answering {
        Box::pin(answer.map_ok(|mut response| {
            let is_preflight = response.status() == StatusCode::NO_CONTENT;
            let headers = response.headers_mut();
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, self.origin);
            let mut add = |name, value| headers.append(name, HeaderValue::from_static(value));
            add(header::VARY, "origin");
            if is_preflight {
                add(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST");
                add(header::ACCESS_CONTROL_ALLOW_HEADERS, REQUEST_HEADERS);
                add(header::ACCESS_CONTROL_MAX_AGE, "7200");
            } else {
                add(
                    header::ACCESS_CONTROL_EXPOSE_HEADERS,
                    "retry-after, raftkv-sessions, raftkv-batch",
                );
            }
            response
        }))
    }
}
