//! Reads a bounded part of a response, and makes an outcome of it.

use raft_kv_sdk::http::{Response, is_set_by_node};
use raft_kv_topology::mail::Outcome;

use super::Endpoint;

/// Of an encoded response.
const MAX_BYTES: usize = 256 << 10;
const MAX_HEADER_BYTES: usize = 16 << 10;
/// The SDK's code for an object's error with status 400.
const INVALID_REQUEST: u32 = 1_000_400;

pub(super) struct Answer {
    pub(super) response: Response,
    is_cut: bool,
}

pub(super) async fn read(mut from: reqwest::Response, of: &Endpoint) -> reqwest::Result<Answer> {
    let (mut response, mut room) = (Response::new(from.status().as_u16()), MAX_HEADER_BYTES);
    for (name, value) in from.headers().iter().filter(|(name, _)| is_shown(name.as_str(), of)) {
        let (name, value) = (name.as_str(), String::from_utf8_lossy(value.as_bytes()));
        if let Some(left) = room.checked_sub(name.len() + value.len()) {
            (response, room) = (response.with_header(name, value), left);
        }
    }
    let room = MAX_BYTES - response.encode().len();
    while let Some(chunk) = from.chunk().await? {
        let fitting = chunk.len().min(room - response.body.len());
        response.body.extend_from_slice(&chunk[..fitting]);
        if fitting < chunk.len() {
            return Ok(Answer { response, is_cut: true });
        }
    }
    Ok(Answer { response, is_cut: false })
}

/// A cookie or an echo of the operator's header would bring a credential into the log.
fn is_shown(name: &str, endpoint: &Endpoint) -> bool {
    matches!(name, "content-type" | "content-length")
        || !(name == "set-cookie" || is_set_by_node(name) || endpoint.sets_header(name))
}

impl Answer {
    /// For a status that is not retried.
    pub(super) fn into_outcome(self) -> Outcome {
        match self.response.status {
            200..300 if self.is_cut => Outcome::answer_not_kept(),
            200..300 => Outcome::done(self.response.encode()),
            status @ 400..500 => Outcome::refused(status.into(), self.response.encode()),
            status @ 300..400 => Outcome::unknown(format!(
                "the endpoint answered with status {status}, and redirects are not followed: \
                 check its URL and the path"
            )),
            status => Outcome::unknown(format!("the endpoint answered with status {status}")),
        }
    }
}

pub(super) fn invalid_request(reason: &str) -> Outcome {
    Outcome::refused(INVALID_REQUEST, format!("invalid_request: {reason:.300}"))
}
