//! Rewrites the default health checks of load balancers into the node's own probes, before any layer sees them.
//!
//! HAProxy sends `OPTIONS /`, Apache `OPTIONS *`, and most cloud balancers `GET /`.

use http::{Method, Request, Uri, uri::PathAndQuery};

pub(super) fn rewrite<B>(request: &mut Request<B>, is_etcd_port: bool) {
    if !matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS) {
        return;
    }
    match request.uri().path() {
        "/healthz" | "/readyz" | "/health" => {}
        "/" | "*" => {
            let readiness = if is_etcd_port { "/health" } else { "/readyz" };
            let mut parts = request.uri().clone().into_parts();
            parts.path_and_query = Some(PathAndQuery::from_static(readiness));
            let Ok(uri) = Uri::from_parts(parts) else { return };
            *request.uri_mut() = uri;
        }
        _ => return,
    }
    if request.method() == Method::OPTIONS {
        *request.method_mut() = Method::GET;
    }
}
