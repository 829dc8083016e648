//! A call in a test kit: its attempts, pauses and slow answers, by the test's time.

use std::fmt::Write;
use std::time::Duration;

use super::{Answer, Attempts, End, EndpointSettings, pause_after};
use crate::http::Request;
use crate::mail::Outcome;
use crate::{Failure, codes};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    endpoint: String,
    request: Request,
    timeout_ms: Option<u64>,
    attempts: Attempts,
    state: State,
    /// Why its last attempt failed.
    error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// A node makes the next attempt at `due_ms`. The service has asked for none before `advised_ms`.
    Pausing { due_ms: u64, advised_ms: u64 },
    /// An attempt ends at `due_ms`, with an answer or after its timeout.
    Asking { due_ms: u64, reply: Result<Answer, Duration> },
}

/// What a kit does next for a call.
#[derive(Debug)]
pub enum Step {
    /// Give the request to the mock, and its response to [`Exchange::answer`].
    Ask,
    /// Poll again at this time. Without one, only a mock can help.
    Wait(Option<u64>),
    End(End),
}

impl Exchange {
    /// `key` makes the idempotency key, from the plugin's own if it has one.
    pub fn new(
        endpoint: &str,
        (mut request, sent_ms): (Request, u64),
        takes_response: bool,
        key: impl FnOnce(Option<String>) -> String,
    ) -> Self {
        let terms = request.take_terms(sent_ms);
        request.path = percent_encoded(&request.path);
        Exchange {
            endpoint: endpoint.into(),
            timeout_ms: terms.timeout_ms,
            attempts: Attempts::new(&terms, sent_ms, takes_response),
            request: request.with_header("idempotency-key", key(terms.key)),
            state: State::Pausing { due_ms: 0, advised_ms: 0 },
            error: None,
        }
    }

    /// The request as the service gets it.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Whether a node decodes its response.
    pub fn decodes(&self) -> bool {
        self.request.header("accept-encoding").is_none()
    }

    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Allows no further attempt. One that is under way finishes.
    pub fn recall(&mut self) {
        self.attempts.recall();
    }

    /// `settings` is `None` for an endpoint without a mock, which is like one without a grant. `is_hurried` skips
    /// the node's own pause.
    pub fn poll(
        &mut self,
        settings: Option<&EndpointSettings>,
        now_ms: u64,
        is_hurried: bool,
    ) -> Step {
        let left = self.attempts.time_left(now_ms);
        match (&self.state, settings) {
            (State::Asking { due_ms, .. }, _) if now_ms < *due_ms => Step::Wait(Some(*due_ms)),
            (State::Asking { reply, .. }, Some(settings)) => {
                self.conclude(reply.clone(), settings, now_ms)
            }
            _ if left == Some(Duration::ZERO) => Step::End(self.attempts.expired(self.error())),
            (_, None) => Step::Wait(left.map(|left| later(now_ms, left))),
            (&State::Pausing { due_ms, advised_ms }, Some(_)) => {
                if now_ms < if is_hurried { advised_ms } else { due_ms } {
                    return Step::Wait(Some(due_ms));
                }
                self.attempts.begin(now_ms);
                Step::Ask
            }
        }
    }

    /// Takes the mock's response, which arrives after `delay`. The next step is never [`Step::Ask`].
    pub fn answer(
        &mut self,
        (answer, delay): (Answer, Duration),
        settings: &EndpointSettings,
        now_ms: u64,
    ) -> Step {
        let timeout = settings.timeout_with(self.timeout_ms);
        let reply = if delay < timeout { Ok(answer) } else { Err(timeout) };
        self.state = State::Asking { due_ms: later(now_ms, delay.min(timeout)), reply };
        self.poll(Some(settings), now_ms, false)
    }

    fn conclude(
        &mut self,
        reply: Result<Answer, Duration>,
        settings: &EndpointSettings,
        now_ms: u64,
    ) -> Step {
        let attempts = &mut self.attempts;
        let result = match reply {
            Ok(answer) => attempts.judge(&answer, settings, now_ms),
            Err(timeout) => Err(attempts.note_timeout(timeout, true, now_ms)),
        };
        let again = match result.or_else(|it| attempts.after_failure(&self.endpoint, it, now_ms)) {
            Ok(end) => return Step::End(end),
            Err(again) => again,
        };
        let pause = again.wait.max(pause_after(attempts.count().try_into().unwrap_or(u32::MAX)));
        let left = attempts.time_left(now_ms).unwrap_or(pause);
        if left.is_zero() {
            return Step::End(attempts.expired(Some(&again.error)));
        }
        let due_ms = later(now_ms, pause.min(left));
        self.state = State::Pausing { due_ms, advised_ms: later(now_ms, again.wait) };
        self.error = Some(again.error);
        Step::Wait(Some(due_ms))
    }
}

/// The failure of a dead letter without a callback; none if the message took effect.
pub fn failure_of(outcome: &Outcome) -> Option<Failure> {
    match outcome {
        Outcome::Done(_) => None,
        Outcome::Refused(refused) => Some(refused.failure()),
        Outcome::Unknown(reason) => {
            Some(Failure::new(codes::OBJECT + 500, format!("outcome_unknown: {reason}")))
        }
    }
}

fn later(now_ms: u64, time: Duration) -> u64 {
    now_ms.saturating_add(time.as_millis().try_into().unwrap_or(u64::MAX))
}

/// Encodes the bytes that the URL Standard does not allow in a path and in a query.
fn percent_encoded(target: &str) -> String {
    let (mut encoded, mut reserved) = (String::new(), &b"\"<>^`{}"[..]);
    for byte in target.bytes() {
        if byte == b'?' {
            reserved = b"\"<>'";
        }
        match byte.is_ascii() && !reserved.contains(&byte) {
            true => encoded.push(byte.into()),
            false => _ = write!(encoded, "%{byte:02X}"),
        }
    }
    encoded
}
