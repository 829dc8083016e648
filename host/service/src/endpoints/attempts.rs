//! What a leader knows of a call's attempts, and the outcome that follows from them.
//!
//! A plugin takes "refused" to mean that no attempt had an effect. But a service may answer the
//! repeat of a successful attempt with 403 or 404, and answers 409 while it works on an earlier one.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_sdk::http::{Request, Response};
use raft_kv_topology::mail::{Letter, Outcome};

use super::{
    Endpoint,
    answer::{self, Answer},
};

/// How long a service may work on an attempt that the node has given up.
const PATIENCE_MS: u64 = 600_000;
/// Services forget idempotency keys after this time, so it is the limit of a call without a deadline.
const KEY_LASTS_MS: u64 = 24 * 3600 * 1000;

/// The SDK's code for a request that was recalled without an effect.
const RECALLED: u32 = 1_000_499;

pub(crate) struct Attempts {
    sent_ms: u64,
    deadline_ms: Option<u64>,
    most: Option<u64>,
    /// Whether the request has its own key or limits.
    pub(crate) has_terms: bool,
    takes_response: bool,
    /// Whether its run was cancelled, and wants no further attempt.
    pub(crate) is_recalled: bool,
    /// Whether attempts may have been made that are not counted here.
    pub(crate) is_inherited: bool,
    count: u64,
    first_ms: Option<u64>,
    /// The end of the last that may have had an effect.
    doubt_ms: Option<u64>,
    /// Whether one was redirected, or met another.
    is_unsure: bool,
    /// The last response, shortened.
    last: Option<Bytes>,
}

/// Why a call has to be repeated, and how long its service asks it to wait.
pub(crate) struct Again {
    pub(crate) error: String,
    pub(crate) wait: Duration,
}

impl Attempts {
    /// `restored_ms` is the time at which the letter's shard was restored.
    pub(crate) fn of(letter: &Letter, is_inherited: bool, restored_ms: Option<u64>) -> Self {
        let request = Request::decode(&letter.key, &letter.payload);
        let terms = request.map(|mut it| it.take_terms(letter.sent_ms)).unwrap_or_default();
        // The history that was lost may have used the key.
        let is_inherited = is_inherited
            || ((letter.has_cause || terms.key.is_some())
                && restored_ms.is_some_and(|it| letter.sent_ms < it + KEY_LASTS_MS));
        Attempts {
            sent_ms: letter.sent_ms,
            deadline_ms: terms.deadline_ms,
            most: terms.attempts,
            has_terms: terms != Default::default(),
            takes_response: letter.takes_response,
            is_recalled: false,
            is_inherited,
            count: 0,
            first_ms: None,
            doubt_ms: None,
            is_unsure: false,
            last: None,
        }
    }

    pub(crate) fn has_deadline(&self) -> bool {
        self.deadline_ms.is_some()
    }

    pub(crate) fn recall(&mut self) {
        (self.is_recalled, self.has_terms, self.deadline_ms) = (true, true, Some(0));
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The time in which an attempt may begin. None if that has no end yet.
    pub(crate) fn time_left(&self, now_ms: u64) -> Option<Duration> {
        let first_ms = if self.is_inherited { Some(self.sent_ms) } else { self.first_ms };
        let end_ms = self.deadline_ms.or(first_ms.map(|it| it.saturating_add(KEY_LASTS_MS)))?;
        Some(Duration::from_millis(end_ms.saturating_sub(now_ms)))
    }

    pub(super) fn begin(&mut self, now_ms: u64) {
        self.first_ms.get_or_insert(now_ms);
        self.count += 1;
    }

    /// Takes an attempt without a response.
    pub(super) fn note_silence(&mut self, may_have_arrived: bool, now_ms: u64) {
        self.doubt_ms = may_have_arrived.then_some(now_ms).or(self.doubt_ms);
    }

    /// Takes a response, and gives the outcome, or the words that follow "the endpoint NAME".
    pub(super) fn judge(
        &mut self,
        answer: Answer,
        endpoint: &Endpoint,
        now_ms: u64,
    ) -> Result<Outcome, String> {
        let (response, status) = (&answer.response, answer.response.status);
        if (200..300).contains(&status) {
            return Ok(answer.into_success());
        }
        let is_stored = response.header("idempotent-replayed") == Some("true");
        // Of the server errors, only 503 says that the service has not acted.
        self.note_silence(status >= 500 && (is_stored || status != 503), now_ms);
        self.is_unsure |= matches!(status, 300..400 | 409);
        self.last = (self.takes_response || self.has_terms).then(|| answer::shortened(response));
        // No service declines the payment that it has taken under the same key.
        let is_final = status == 402 || is_stored;
        let first_ms = self.first_ms.unwrap_or(now_ms);
        let doubt_ms = self.doubt_ms.or(self.is_inherited.then_some(first_ms));
        // At first, a newer leader's attempt may be running.
        let may_be_running = now_ms < first_ms + 2 * endpoint.timeout.as_millis() as u64
            || doubt_ms.is_some_and(|doubt_ms| now_ms < doubt_ms + PATIENCE_MS);
        let answered = format!("answered with status {status}");
        let advice = response.retry_advice();
        if advice.unwrap_or(response.is_retried() || endpoint.retry_statuses.contains(&status)) {
            return Err(answered + if status == 401 { ": check its headers" } else { "" });
        }
        let reason = match status {
            409 if advice.is_none() && may_be_running && !is_final => {
                return Err(answered + ": an earlier attempt may be running");
            }
            400..500 if is_final || doubt_ms.is_none() => {
                return Ok(Outcome::refused(status.into(), response.encode()));
            }
            400..500 => ", but an earlier attempt may have had an effect",
            300..400 => ", and redirects are not followed: check its URL and the path",
            500..600 => ", and says that a retry is useless",
            _ => "",
        };
        Ok(self.unknown(format!("the endpoint {answered}{reason}"), Some(response.encode().into())))
    }

    /// The outcome if the call's own limits allow no further attempt after this failure.
    pub(super) fn end_after(&self, again: &Again, now_ms: u64) -> Option<Outcome> {
        let is_too_late = self.has_deadline() && self.time_left(now_ms) <= Some(again.wait);
        let limit = match self.most {
            Some(most) if self.count >= most => format!("attempt {most} was its last"),
            _ if is_too_late => "its deadline allows no further attempt".to_owned(),
            _ => return None,
        };
        Some(self.given_up(format!("{limit}: {}", again.error)))
    }

    /// The outcome once no time is left. `error` is the last reason for which the call waited.
    pub(crate) fn expired(&self, error: Option<&str>) -> Outcome {
        let error =
            format!(": {}", error.unwrap_or("it waited for its turn, or was sent too late"));
        match (self.deadline_ms, self.count) {
            _ if self.is_recalled => self.given_up(format!("its run was cancelled{error}")),
            (None, _) => {
                self.unknown(format!("no answer within 24 hours{error}"), self.last.clone())
            }
            (_, 0) if !self.is_inherited => {
                self.given_up(format!("its deadline passed before any attempt{error}"))
            }
            _ => self.given_up(format!("its deadline has passed{error}")),
        }
    }

    fn given_up(&self, reason: String) -> Outcome {
        if self.doubt_ms.is_some() || self.is_unsure || self.is_inherited {
            let reason = format!("it was given up, and may have had an effect; {reason}");
            return self.unknown(reason, self.last.clone());
        }
        let last = self.last.clone().and_then(|last| Some((Response::decode(&last).ok()?, last)));
        match last {
            _ if self.is_recalled => Outcome::refused(RECALLED, format!("cancelled: {reason}")),
            Some((response, last)) => Outcome::refused(response.status.into(), last),
            None => answer::gave_up(&reason),
        }
    }

    fn unknown(&self, reason: String, response: Option<Bytes>) -> Outcome {
        let mut outcome = Outcome::unknown(reason);
        outcome.response = response.filter(|_| self.takes_response).unwrap_or_default();
        outcome
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::mail::OutcomeKind;

    use super::*;

    #[test]
    fn no_attempt_begins_once_a_service_may_have_forgotten_the_key() {
        let (day, late_ms) = (Duration::from_millis(KEY_LASTS_MS), 2 * KEY_LASTS_MS);
        let from_a_backup = Attempts::of(&Letter::default(), true, None);
        assert_eq!(from_a_backup.time_left(late_ms), Some(Duration::ZERO));
        assert_eq!(from_a_backup.expired(None).kind(), OutcomeKind::Unknown);

        let mut never_tried = Attempts::of(&Letter::default(), false, None);
        assert_eq!(never_tried.time_left(late_ms), None);
        never_tried.begin(late_ms);
        assert_eq!(never_tried.time_left(late_ms), Some(day));
        assert_eq!(never_tried.time_left(late_ms + KEY_LASTS_MS), Some(Duration::ZERO));
    }
}
