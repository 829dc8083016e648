//! `/console/`: the built files of `host/console`.
//!
//! They are the same on every node and need no token. The page gets all else from the public API.

use axum::{
    Router,
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use http::{HeaderMap, HeaderName, StatusCode, header};
use xxhash_rust::xxh3::xxh3_64;

/// The page runs only these files, and talks only to its node. With Trusted Types and no policy, the browser
/// refuses to parse any string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";
const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");

/// The path, the content type and the content of each file.
const FILES: [(&str, &str, &str); 5] = [
    ("/console/", "text/html; charset=utf-8", include_str!("../../../console/dist/index.html")),
    (
        "/console/main.js",
        "text/javascript; charset=utf-8",
        include_str!("../../../console/dist/main.js"),
    ),
    (
        "/console/main.css",
        "text/css; charset=utf-8",
        include_str!("../../../console/dist/main.css"),
    ),
    ("/console/icon.svg", "image/svg+xml", include_str!("../../../console/dist/icon.svg")),
    (
        "/console/licences.txt",
        "text/plain; charset=utf-8",
        include_str!("../../../console/dist/licences.txt"),
    ),
];

pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    // Relative, so that it also holds below a proxy's prefix.
    let router = Router::new().route("/console", get(async || Redirect::temporary("console/")));
    FILES.into_iter().fold(router, |router, (path, content_type, content)| {
        let tag = format!("\"{:016x}\"", xxh3_64(content.as_bytes()));
        let serve =
            move |asked: HeaderMap| async move { file(content_type, content, &tag, &asked) };
        router.route(path, get(serve))
    })
}

fn file(content_type: &str, content: &'static str, tag: &str, asked: &HeaderMap) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::ETAG, tag),
        // The browser asks each time, so that an upgrade shows at once.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (OPENER_POLICY, "same-origin"),
    ];
    match asked.get(header::IF_NONE_MATCH).is_some_and(|known| known == tag) {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, content).into_response(),
    }
}
