//! The error pages of proxies, which come in place of a gRPC answer.

use tonic::{Code, Status};

/// tonic reads a page as a malformed message, and gives its HTTP status only after these words.
const BEFORE_HTTP_STATUS: &str = "(valid flags are 0 and 1) while receiving response with status: ";

/// Replaces the status that stands for an error page with one that says so. Any other is returned as it is.
pub(crate) fn explain(status: Status) -> Status {
    let page = status.message().split_once(BEFORE_HTTP_STATUS);
    let Some((_, http)) = page.filter(|_| status.details().is_empty()) else { return status };
    let (code, advice) = match http.split(' ').next() {
        Some("408" | "429" | "502" | "503" | "504") => {
            (Code::Unavailable, "it reaches no node in time")
        }
        Some("413") => (Code::Unknown, "raise its limit on the size of requests"),
        _ => (Code::Unknown, "check that it forwards gRPC to a node"),
    };
    Status::new(code, format!("a proxy answered {http}: {advice}"))
}
