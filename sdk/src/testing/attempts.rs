//! A node's rules for an endpoint's responses, as `docs/operate/endpoints.md` has them.

use crate::http::{Response, Terms};
use crate::mail::{MAX_MESSAGE_LEN, Outcome, Refused};
use crate::{Failure, codes};

const GIVE_UP_MS: u64 = 86_400_000;
/// How long a 409 is retried: twice the default timeout, and after an attempt that may be running.
const CONFLICT_MS: u64 = 20_000;
const PATIENCE_MS: u64 = 600_000;

/// The attempts of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Attempts {
    count: u64,
    /// The time of the last that may have had an effect.
    doubt_ms: Option<u64>,
    /// Whether one was redirected, or met another.
    is_unsure: bool,
    pub(super) last: Option<Response>,
}

impl Attempts {
    /// Sends the request unless its deadline has passed. Returns its outcome, or `None` if it needs a retry.
    pub(super) fn next(
        &mut self,
        terms: &Terms,
        (sent_ms, now_ms): (u64, u64),
        ask: impl FnOnce() -> Response,
    ) -> Option<Outcome> {
        let age_ms = now_ms.saturating_sub(sent_ms);
        match terms.deadline_ms {
            Some(deadline_ms) if now_ms >= deadline_ms => return Some(self.given_up()),
            None if self.count > 0 && age_ms >= GIVE_UP_MS => {
                return Some(Outcome::Unknown("it failed for 24 hours".into()));
            }
            _ => self.count += 1,
        }
        let response = self.last.insert(ask());
        let is_stored = response.header("idempotent-replayed") == Some("true");
        if response.status >= 500 && (is_stored || response.status != 503) {
            self.doubt_ms = Some(now_ms);
        }
        self.is_unsure |= matches!(response.status, 300..400 | 409);
        let is_final = response.status == 402 || is_stored;
        let may_be_running = match self.doubt_ms {
            Some(doubt_ms) => now_ms.saturating_sub(doubt_ms) < PATIENCE_MS,
            None => age_ms < CONFLICT_MS,
        };
        let is_conflict = response.status == 409 && response.retry_advice().is_none();
        if response.is_retried() || (is_conflict && may_be_running && !is_final) {
            return terms.attempts.filter(|most| self.count >= *most).map(|_| self.given_up());
        }
        Some(match response.status {
            200..300 => {
                Outcome::Done(Some(response.encode()).filter(|data| data.len() <= MAX_MESSAGE_LEN))
            }
            400..500 if is_final || self.doubt_ms.is_none() => refusal(response),
            status => Outcome::Unknown(format!("the endpoint answered {status}")),
        })
    }

    pub(super) fn given_up(&self) -> Outcome {
        match (&self.last, self.doubt_ms.is_some() || self.is_unsure) {
            (_, true) => Outcome::Unknown("it was given up, and may have had an effect".into()),
            (Some(last), false) => refusal(last),
            (None, false) => {
                let message = "gave_up: its deadline passed before any attempt";
                Outcome::Refused(Failure::new(codes::OBJECT + 412, message).into())
            }
        }
    }
}

fn refusal(response: &Response) -> Outcome {
    let mut data = response.encode();
    data.truncate(MAX_MESSAGE_LEN);
    Outcome::Refused(Refused { code: response.status.into(), data })
}
