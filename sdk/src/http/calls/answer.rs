//! The part of a response that reaches a plugin.

use crate::http::{Response, is_set_by_node};
use crate::mail::MAX_STEP_ANSWER_LEN;

/// Of an encoded response, unless it is for a workflow's step.
pub const MAX_RESPONSE_LEN: usize = 256 << 10;
const MAX_HEADERS_LEN: usize = 16 << 10;
/// Of the headers, and again of the body, of a response that a call keeps while it waits.
const KEPT_LEN: usize = 1 << 10;

/// A response within the bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub(super) response: Response,
    /// The longest body that fits.
    room: usize,
    pub(super) is_cut: bool,
}

impl Answer {
    /// A response whose body has yet to arrive. The names are in lower case.
    ///
    /// A cookie or an echo of a header that `is_operators` would bring a credential into the log, and is dropped.
    pub fn new(
        status: u16,
        headers: impl Iterator<Item = (String, String)>,
        is_operators: impl Fn(&str) -> bool,
        is_step: bool,
    ) -> Self {
        let shown = headers.filter(|(name, _)| {
            matches!(&**name, "content-type" | "content-length")
                || !(name == "set-cookie" || is_set_by_node(name) || is_operators(name))
        });
        let response = with_headers(status, shown, MAX_HEADERS_LEN);
        let most = if is_step { MAX_STEP_ANSWER_LEN } else { MAX_RESPONSE_LEN };
        Self { room: most - response.encode().len(), response, is_cut: false }
    }

    /// A mock's response to a request with this method, as it would arrive over HTTP.
    pub fn of_mock(
        method: &str,
        Response { status, headers, body }: Response,
        is_step: bool,
    ) -> Self {
        let headers = headers
            .into_iter()
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim_ascii().to_owned()));
        let mut answer = Self::new(status, headers, |_| false, is_step);
        if method != "HEAD" && !matches!(status, 204 | 304) {
            answer.push(&body);
        }
        answer
    }

    pub fn status(&self) -> u16 {
        self.response.status
    }

    /// Whether the body has exceeded its bound.
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Takes the next part of the body.
    pub fn push(&mut self, part: &[u8]) {
        let fitting = part.len().min(self.room - self.response.body.len());
        self.response.body.extend_from_slice(&part[..fitting]);
        self.is_cut |= fitting < part.len();
    }

    /// Decodes a body in gzip. `gunzip` gives up to a number of its bytes, and whether those are sound.
    pub fn decode(&mut self, gunzip: impl FnOnce(&[u8], usize) -> (Vec<u8>, bool)) {
        let coding = self.response.header("content-encoding").unwrap_or_default();
        let is_gzip = matches!(coding.to_ascii_lowercase().trim(), "gzip" | "x-gzip");
        if !is_gzip || self.response.body.is_empty() {
            return;
        }
        let (plain, is_sound) = gunzip(&self.response.body, self.room + 1);
        // A body that only claims to be gzip stays as it came.
        if is_sound || self.is_cut {
            self.response.body.clear();
            self.push(&plain);
            let is_outdated = |name: &str| matches!(name, "content-encoding" | "content-length");
            self.response.headers.retain(|(name, _)| !is_outdated(name));
        }
    }

    /// Encodes the beginning of the response.
    pub(super) fn shortened(&self) -> Box<[u8]> {
        let Response { status, headers, body } = &self.response;
        let response = with_headers(*status, headers.iter().cloned(), KEPT_LEN);
        response.with_body(&body[..body.len().min(KEPT_LEN)]).encode().into()
    }
}

/// A response with those of the headers that fit.
fn with_headers(
    status: u16,
    headers: impl Iterator<Item = (String, String)>,
    mut room: usize,
) -> Response {
    let mut response = Response::new(status);
    response.headers.extend(headers.filter(|(name, value)| {
        room.checked_sub(name.len() + value.len()).map(|left| room = left).is_some()
    }));
    response
}
