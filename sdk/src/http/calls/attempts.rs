//! What a leader knows of a call's attempts, and the outcome that follows from them.
//!
//! A plugin takes "refused" to mean that no attempt had an effect. But a service may answer the
//! repeat of a successful attempt with 403 or 404, and answers 409 while it works on an earlier one.

use std::time::Duration;

use super::{Answer, EndpointSettings, advice};
use crate::codes::OBJECT;
use crate::http::{RECALLED, Response, Terms};
use crate::mail::{Outcome, Refused};

/// How long a service may work on an attempt that the node has given up.
const PATIENCE_MS: u64 = 600_000;
/// Services forget idempotency keys after this time, so it is the limit of a call without a deadline.
pub const KEY_LASTS_MS: u64 = 24 * 3600 * 1000;
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
pub const LONGEST_PAUSE: Duration = Duration::from_secs(30);

const INVALID_REQUEST: u32 = OBJECT + 400;
const GAVE_UP: u32 = OBJECT + 412;

/// The pause after some failures in a row, unless the service asks for a longer one.
pub fn pause_after(failures: u32) -> Duration {
    SHORTEST_PAUSE.saturating_mul(1 << failures.saturating_sub(1).min(20)).min(LONGEST_PAUSE)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempts {
    deadline_ms: Option<u64>,
    most: Option<u64>,
    /// Whether the request has its own key or limits.
    pub has_terms: bool,
    takes_response: bool,
    /// Whether its run wants no further attempt.
    pub is_recalled: bool,
    /// Whether attempts may have been made that are not counted here.
    pub is_inherited: bool,
    /// None of those began earlier. `None` if the log shows that there was none.
    pub inherited_ms: Option<u64>,
    count: u64,
    first_ms: Option<u64>,
    /// The end of the last that may have had an effect.
    doubt_ms: Option<u64>,
    /// Whether one was redirected, or met another.
    is_unsure: bool,
    /// The last response, shortened.
    last: Option<Box<[u8]>>,
}

/// Why a call has to be repeated, and how long its service asks it to wait.
#[derive(Debug)]
pub struct Again {
    pub error: String,
    pub wait: Duration,
}

/// The end of a call.
#[derive(Debug)]
pub struct End {
    pub outcome: Outcome,
    /// If the outcome is unknown: the last response, if there was one and the callback takes it.
    pub response: Option<Vec<u8>>,
}

impl End {
    /// The end of a request that cannot be made.
    pub fn invalid(reason: &str) -> Self {
        Self::refused(INVALID_REQUEST, format!("invalid_request: {reason:.300}"))
    }

    fn refused(code: u32, data: impl Into<Vec<u8>>) -> Self {
        End { outcome: Outcome::Refused(Refused { code, data: data.into() }), response: None }
    }
}

impl Attempts {
    pub fn new(terms: &Terms, sent_ms: u64, takes_response: bool) -> Self {
        Attempts {
            deadline_ms: terms.deadline_ms,
            most: terms.attempts,
            has_terms: *terms != Terms::default(),
            takes_response,
            is_recalled: false,
            is_inherited: false,
            inherited_ms: Some(sent_ms),
            count: 0,
            first_ms: None,
            doubt_ms: None,
            is_unsure: false,
            last: None,
        }
    }

    pub fn has_deadline(&self) -> bool {
        self.deadline_ms.is_some()
    }

    pub fn recall(&mut self) {
        (self.is_recalled, self.has_terms, self.deadline_ms) = (true, true, Some(0));
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// The earliest time at which the service may have got the call's key.
    pub fn first_ms(&self) -> Option<u64> {
        self.inherited_ms.filter(|_| self.is_inherited).or(self.first_ms)
    }

    /// The time in which an attempt may begin. None if that has no end yet.
    pub fn time_left(&self, now_ms: u64) -> Option<Duration> {
        let end_ms = self.first_ms().map(|first_ms| first_ms.saturating_add(KEY_LASTS_MS));
        Some(Duration::from_millis(self.deadline_ms.or(end_ms)?.saturating_sub(now_ms)))
    }

    pub fn begin(&mut self, now_ms: u64) {
        self.first_ms.get_or_insert(now_ms);
        self.count += 1;
    }

    /// Takes an attempt without a response. `what` follows the words "the endpoint NAME".
    pub fn note_silence(&mut self, what: String, may_have_arrived: bool, now_ms: u64) -> Again {
        self.doubt_ms = may_have_arrived.then_some(now_ms).or(self.doubt_ms);
        Again { error: what, wait: Duration::ZERO }
    }

    /// The same after a timeout.
    pub fn note_timeout(
        &mut self,
        timeout: Duration,
        may_have_arrived: bool,
        now_ms: u64,
    ) -> Again {
        self.note_silence(format!("did not answer within {timeout:?}"), may_have_arrived, now_ms)
    }

    /// Takes a response. A failure goes on to [`after_failure`](Self::after_failure).
    pub fn judge(
        &mut self,
        answer: &Answer,
        settings: &EndpointSettings,
        now_ms: u64,
    ) -> Result<End, Again> {
        let (response, status) = (&answer.response, answer.response.status);
        if (200..300).contains(&status) {
            let outcome = Outcome::Done((!answer.is_cut).then(|| response.encode()));
            return Ok(End { outcome, response: None });
        }
        let is_stored = response.header("idempotent-replayed") == Some("true");
        // A gateway answers a bare 503 when its service hangs up, also after the service has acted.
        let is_declined =
            status == 503 && (settings.trust_503 || response.header("retry-after").is_some());
        if status >= 500 && (is_stored || !is_declined) {
            self.doubt_ms = Some(now_ms);
        }
        self.is_unsure |= matches!(status, 300..400 | 409);
        self.last = (self.takes_response || self.has_terms).then(|| answer.shortened());
        // No service declines the payment that it has taken under the same key.
        let is_final = status == 402 || is_stored;
        let first_ms = self.first_ms.unwrap_or(now_ms);
        let doubt_ms = self.doubt_ms.or(self.is_inherited.then_some(first_ms));
        // At first, a newer leader's attempt may be running.
        let may_be_running = now_ms < first_ms + 2 * settings.timeout.as_millis() as u64
            || doubt_ms.is_some_and(|doubt_ms| now_ms < doubt_ms + PATIENCE_MS);
        let answered = format!("answered with status {status}");
        let again = |remark| Again {
            error: format!("{answered}{remark}"),
            wait: advice::wait_of(response, now_ms),
        };
        let advice = response.retry_advice();
        if advice.unwrap_or(response.is_retried() || settings.retry_statuses.contains(&status)) {
            return Err(again(if status == 401 { ": check its headers" } else { "" }));
        }
        let reason = match status {
            409 if advice.is_none() && may_be_running && !is_final => {
                return Err(again(": an earlier attempt may be running"));
            }
            400..500 if is_final || doubt_ms.is_none() => {
                return Ok(End::refused(status.into(), response.encode()));
            }
            400..500 => ", but an earlier attempt may have had an effect",
            300..400 => ", and redirects are not followed: check its URL and the path",
            500..600 => ", and says that a retry is useless",
            _ => "",
        };
        Ok(self.unknown(format!("the endpoint {answered}{reason}"), Some(&response.encode())))
    }

    /// Ends the call if its own limits allow no further attempt after this failure.
    pub fn after_failure(&self, endpoint: &str, again: Again, now_ms: u64) -> Result<End, Again> {
        let Again { error, wait } = again;
        let error = format!("the endpoint {endpoint} {error}{}", advice::words(wait));
        let is_too_late = self.has_deadline() && self.time_left(now_ms) <= Some(wait);
        let limit = match self.most {
            Some(most) if self.count >= most => format!("attempt {most} was its last"),
            _ if is_too_late => "its deadline allows no further attempt".to_owned(),
            _ => return Err(Again { error, wait }),
        };
        Ok(self.given_up(&format!("{limit}: {error}")))
    }

    /// The end once no time is left. `error` is the last reason for which the call waited.
    pub fn expired(&self, error: Option<&str>) -> End {
        let error = error.unwrap_or("it waited for its turn, or was sent too late");
        match (self.deadline_ms, self.count) {
            _ if self.is_recalled => self.given_up(&format!("its run was cancelled: {error}")),
            (None, _) => {
                self.unknown(format!("no answer within 24 hours: {error}"), self.last.as_deref())
            }
            (_, 0) if !self.is_inherited => {
                self.given_up(&format!("its deadline passed before any attempt: {error}"))
            }
            _ => self.given_up(&format!("its deadline has passed: {error}")),
        }
    }

    fn given_up(&self, reason: &str) -> End {
        let last = self.last.as_deref();
        if self.doubt_ms.is_some() || self.is_unsure || self.is_inherited {
            let reason = format!("it was given up, and may have had an effect; {reason}");
            return self.unknown(reason, last);
        }
        match last.and_then(|last| Some((Response::decode(last).ok()?.status, last))) {
            _ if self.is_recalled => End::refused(RECALLED, format!("cancelled: {reason}")),
            Some((status, last)) => End::refused(status.into(), last),
            None => End::refused(GAVE_UP, format!("gave_up: {reason}")),
        }
    }

    fn unknown(&self, reason: String, response: Option<&[u8]>) -> End {
        let response = response.filter(|_| self.takes_response).map(Vec::from);
        End { outcome: Outcome::Unknown(reason), response }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_attempt_begins_once_a_service_may_have_forgotten_the_key() {
        let (day, late_ms) = (Duration::from_millis(KEY_LASTS_MS), 2 * KEY_LASTS_MS);
        let never_tried = Attempts::new(&Terms::default(), 0, false);
        let from_a_backup = Attempts { is_inherited: true, ..never_tried.clone() };
        assert_eq!(from_a_backup.time_left(late_ms), Some(Duration::ZERO));
        assert!(matches!(from_a_backup.expired(None).outcome, Outcome::Unknown(_)));

        let logged_as_untried = Attempts { inherited_ms: None, ..from_a_backup };
        for mut attempts in [never_tried, logged_as_untried] {
            assert_eq!(attempts.time_left(late_ms), None);
            attempts.begin(late_ms);
            assert_eq!(attempts.time_left(late_ms), Some(day));
            assert_eq!(attempts.time_left(late_ms + KEY_LASTS_MS), Some(Duration::ZERO));
        }
    }
}
