//! The retry policy of one request: attempt timeouts, backoff, and the error to report.
//!
//! Invariants:
//! - An error that promises "no effect" is reported only if that holds for all attempts.
//! - Retries must not amplify an overload: those that may cost the cluster work are limited to one
//!   per ten answered requests, and back off for much longer beyond that ([`Budget`]).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use raft_kv_pacing::Backoff;
use tokio::time::sleep;

use crate::{
    error::{Error, Result},
    failure::{Failure, Kind},
};

/// The bounds of the backoff. The first retry is immediate.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// The longest backoff once the retry budget is spent.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// The number of answers that earn one retry, and the most retries that can be saved up.
const EARNED_BY: u32 = 10;
const MOST_SAVED: u32 = 1_000;
/// The number of leader hints that a request follows without a backoff.
const HASTY_HOPS: u32 = 3;
/// The initial timeout of a detour: an attempt through another node while the leader is
/// unreachable. It is short, so that a new leader is found soon.
const DETOUR: Duration = Duration::from_millis(300);
/// The detour timeout doubles after this many timeouts.
const DETOURS_OF_EQUAL_LENGTH: u32 = 4;

/// Longer timeouts are cut to this, which clocks, timers and `grpc-timeout` can all express.
pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The pauses between the requests of a watch or a lock, which outlast an outage.
pub(crate) fn patient_backoff() -> Backoff {
    Backoff::new(SHORTEST_PAUSE, LONG_PAUSE)
}

/// The route of an attempt, which determines its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// The leader itself. A live leader will answer, so the attempt lasts until the deadline.
    Leader,
    /// Another node, which may not find the leader.
    Forwarded,
    /// Another node, because the leader cannot be reached.
    Detour,
}

/// A client's retry budget.
#[derive(Debug)]
pub(crate) struct Budget(AtomicU32);

impl Default for Budget {
    fn default() -> Self {
        Self(AtomicU32::new(MOST_SAVED * EARNED_BY))
    }
}

impl Budget {
    /// Credits an answered request.
    pub fn earn(&self) {
        // The budget is usually full, and then no atomic write is needed.
        if self.0.load(Ordering::Relaxed) < MOST_SAVED * EARNED_BY {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The backoff before a retry: `usual`, or longer if the budget is spent. The longer one is
    /// capped by the time `left`, so that the request can still succeed.
    pub fn pause(&self, usual: Duration, left: Duration) -> Duration {
        if self.spend() { usual } else { LONG_PAUSE.min(left / 4).max(usual) }
    }

    fn spend(&self) -> bool {
        let spend = |saved: u32| saved.checked_sub(EARNED_BY);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }
}

/// Whether a request with `left` of its timeout has time for a pause and another attempt. An attempt
/// with hardly any time would time out, and hide why those before it failed.
pub(crate) fn has_time_after(pause: Duration, left: Duration, request_timeout: Duration) -> bool {
    let for_attempt = pause.max(request_timeout / 10).min(LONGEST_PAUSE);
    pause + for_attempt < left
}

/// The attempts of one request.
#[derive(Debug)]
pub(crate) struct Attempts {
    pub deadline: Instant,
    request_timeout: Duration,
    budget: Arc<Budget>,
    /// How long the first attempt may take.
    patience: Duration,
    /// Attempts that ran out of time.
    late: u32,
    backoff: Backoff,
    hops: u32,
    /// How the last attempt failed.
    last: Option<Failure>,
    /// The error of an attempt that may have taken effect.
    doubt: Option<Error>,
    /// The request changes nothing, so an attempt that times out leaves no doubt.
    pub is_read: bool,
    /// The request is marked as freeing space, which requires a unary call.
    pub makes_room: bool,
    /// The cluster's latest reason for not serving the request, if it may replace a timeout.
    cause: Option<Error>,
}

impl Attempts {
    /// Starts a request. Its first attempt times out after `patience`, but at most half the request
    /// timeout.
    pub fn new(
        now: Instant,
        request_timeout: Duration,
        patience: Duration,
        budget: &Arc<Budget>,
    ) -> Self {
        Self {
            deadline: now + request_timeout,
            request_timeout,
            budget: budget.clone(),
            patience: patience.min(request_timeout / 2),
            late: 0,
            backoff: Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE).immediate_at_first(),
            hops: 0,
            last: None,
            doubt: None,
            is_read: false,
            makes_room: false,
            cause: None,
        }
    }

    /// The deadline of an attempt that begins now. The time allowed doubles after timeouts.
    pub fn until(&self, now: Instant, way: Way) -> Instant {
        let time = self.patience * (1 << self.late.min(8));
        let detour = DETOUR * (1 << (self.late / DETOURS_OF_EQUAL_LENGTH).min(8));
        match way {
            Way::Leader => self.deadline,
            Way::Forwarded => self.deadline.min(now + time),
            Way::Detour => self.deadline.min(now + time.min(detour)),
        }
    }

    /// Records a failed attempt, and returns its kind.
    ///
    /// # Errors
    /// If the request must not be retried.
    pub fn failed(&mut self, failure: Failure) -> Result<&Kind> {
        if matches!(failure.kind, Kind::Unknown) {
            self.doubt = Some(failure.error.clone());
        }
        if matches!(failure.error, Error::Timeout { .. }) {
            self.late += 1;
        } else if self.explains_timeout(&failure.kind) {
            self.cause = Some(failure.error.clone());
        } else if matches!(&failure.kind, Kind::NotLeader(hint) if hint.address.is_empty()) {
            // Unlike `NotLeader`, this leaves the outcome of a write open.
            let message = "the shard is electing a leader, or has lost its majority \
                           (`raft-kv-client status` names the nodes that are missing)";
            self.cause = Some(Error::Unavailable { message: message.to_owned() });
        }
        let is_final = match failure.kind {
            Kind::Final | Kind::NoKeyspace => true,
            // A write may get a new sequence number only if no attempt can have taken effect.
            Kind::Misnumbered(_) => self.is_doubtful(),
            _ => false,
        };
        self.last = Some(failure);
        if is_final || Instant::now() >= self.deadline {
            return Err(self.verdict());
        }
        Ok(&self.last.as_ref().expect("it was just set").kind)
    }

    /// Whether a failure may be reported in place of a later timeout. A write that timed out may
    /// have been applied, so its error must leave that open. A redirection explains nothing.
    fn explains_timeout(&self, kind: &Kind) -> bool {
        match kind {
            Kind::Unknown => true,
            Kind::Refused | Kind::Throttled(_) | Kind::Stale(None) => self.is_read,
            Kind::NotLeader(hint) => self.is_read && hint.address.is_empty(),
            _ => false,
        }
    }

    /// Ends the request after a failed attempt, because a retry cannot help.
    pub fn give_up<T>(&mut self) -> Result<T> {
        Err(self.verdict())
    }

    /// Whether an attempt has timed out, perhaps because the request takes long to send.
    pub fn was_late(&self) -> bool {
        self.late > 0
    }

    /// Whether a failed attempt may have taken effect.
    pub fn is_doubtful(&self) -> bool {
        self.doubt.is_some()
    }

    /// Whether a hint to a leader may be followed without a pause.
    pub fn may_hop(&mut self) -> bool {
        self.hops += 1;
        self.hops <= HASTY_HOPS && has_time_after(Duration::ZERO, self.left(), self.request_timeout)
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// If the backoff would leave too little time for another attempt.
    pub async fn pause(&mut self) -> Result<()> {
        let pause = self.advised_pause() + Backoff::jitter(self.longest_pause());
        if !has_time_after(pause, self.left(), self.request_timeout) {
            return Err(self.verdict());
        }
        if !pause.is_zero() {
            sleep(pause).await;
        }
        self.backoff.advance();
        Ok(())
    }

    /// The retry delay that a throttling node has advised.
    fn advised_pause(&self) -> Duration {
        match self.last.as_ref().map(|last| &last.kind) {
            Some(Kind::Throttled(pause)) => LONGEST_TIMEOUT.min(*pause),
            _ => Duration::ZERO,
        }
    }

    /// How long to wait before the next attempt, at most, beyond the node's advice.
    fn longest_pause(&self) -> Duration {
        let kind = self.last.as_ref().map(|last| &last.kind);
        let costs_work = matches!(kind, Some(Kind::Unknown | Kind::Refused | Kind::Throttled(_)));
        let usual = self.backoff.pause();
        if costs_work { self.budget.pause(usual, self.left()) } else { usual }
    }

    /// The error to report: the last one, unless it promises "no effect" and an earlier attempt's
    /// outcome is unknown. A timeout is replaced by its cause.
    fn verdict(&mut self) -> Error {
        let last = self.last.take().expect("a verdict follows a failed attempt");
        let mut error = match self.doubt.take() {
            Some(_) if self.is_read && matches!(last.kind, Kind::NoKeyspace) => last.error,
            Some(doubt) if last.is_without_effect() => doubt,
            _ => last.error,
        };
        if let Error::Timeout { after, .. } = &mut error
            && self.left() > LONGEST_PAUSE
        {
            // The request ends early, so it reports the time that it took.
            let taken = self.request_timeout.saturating_sub(self.left());
            *after = Duration::from_millis(taken.as_millis() as u64);
        }
        match self.cause.take() {
            Some(cause) if matches!(error, Error::Timeout { .. }) => cause,
            _ => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;

    fn attempts(timeout: Duration) -> Attempts {
        Attempts::new(Instant::now(), timeout, Duration::from_secs(1), &Arc::default())
    }

    fn answered(code: Code) -> Failure {
        let endpoint = "127.0.0.1:5001".parse().unwrap();
        Failure::from_call(Status::new(code, "x"), &endpoint)
    }

    #[test]
    fn a_doubt_outlives_a_later_failure_without_effect() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::DeadlineExceeded)).unwrap();
        attempts.failed(answered(Code::ResourceExhausted)).unwrap();
        assert!(matches!(attempts.verdict(), Error::Unavailable { .. }));
        let mut attempts = self::attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::ResourceExhausted)).unwrap();
        assert!(matches!(attempts.verdict(), Error::ResourceExhausted { .. }));
    }

    #[test]
    fn a_doubt_outlives_a_change_of_the_plugin() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::DeadlineExceeded)).unwrap();
        let error = attempts.failed(answered(Code::FailedPrecondition)).unwrap_err();
        assert!(error.may_have_taken_effect(), "{error:?}");
    }

    #[test]
    fn a_timeout_before_a_final_refusal_reports_the_time_taken() {
        let (timeout, taken) = (Duration::from_secs(600), Duration::from_secs(2));
        let mut attempts = attempts(timeout);
        attempts.deadline -= taken;
        attempts.failed(Failure::late(&"127.0.0.1:5001".parse().unwrap(), timeout)).unwrap();
        let error = attempts.failed(answered(Code::FailedPrecondition)).unwrap_err();
        let Error::Timeout { after, .. } = error else { panic!("{error:?}") };
        assert!((taken..timeout).contains(&after), "{after:?}");
    }

    #[test]
    fn a_doubt_outlives_a_lower_limit_on_the_size() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::DeadlineExceeded)).unwrap();
        let error = Error::InvalidArgument { field: "value".into(), message: String::new() };
        let error = attempts.failed(Failure { error, kind: Kind::Final }).unwrap_err();
        assert!(error.may_have_taken_effect(), "{error:?}");
    }

    #[test]
    fn a_timeout_hides_an_earlier_error_only_if_that_would_deny_a_write() {
        let verdict = |is_read: bool, code: Code| {
            let mut attempts = attempts(Duration::from_secs(60));
            attempts.is_read = is_read;
            attempts.failed(answered(code)).unwrap();
            let endpoint = "127.0.0.1:5001".parse().unwrap();
            attempts.failed(Failure::late(&endpoint, Duration::ZERO)).unwrap();
            attempts.verdict()
        };
        assert!(matches!(verdict(false, Code::Unavailable), Error::Unavailable { .. }));
        assert!(matches!(verdict(false, Code::ResourceExhausted), Error::Timeout { .. }));
        assert!(matches!(verdict(true, Code::ResourceExhausted), Error::ResourceExhausted { .. }));
    }

    #[test]
    fn a_write_that_timed_out_once_names_a_missing_leader_and_stays_doubtful() {
        let timeout = Duration::from_secs(60);
        let mut attempts = attempts(timeout);
        attempts.failed(Failure::late(&"127.0.0.1:5001".parse().unwrap(), timeout)).unwrap();
        let error = Error::NotLeader { leader: String::new(), address: String::new() };
        attempts.failed(Failure { error, kind: Kind::NotLeader(Box::default()) }).unwrap();
        let error = attempts.verdict();
        assert!(error.may_have_taken_effect() && error.to_string().contains("majority"), "{error}");
    }

    #[test]
    fn a_final_failure_and_one_after_the_deadline_end_the_request() {
        let mut in_time = attempts(Duration::from_secs(60));
        assert!(matches!(in_time.failed(answered(Code::Internal)), Err(Error::Internal { .. })));
        let mut late = attempts(Duration::ZERO);
        let error = late.failed(answered(Code::Unavailable));
        assert!(matches!(error, Err(Error::Unavailable { .. })));
    }

    #[test]
    fn attempts_grow_longer_and_end_at_the_deadline() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let budget = Arc::default();
        let mut attempts = Attempts::new(now, 10 * second, second, &budget);
        assert_eq!(attempts.until(now, Way::Leader), now + 10 * second);
        assert_eq!(attempts.until(now, Way::Forwarded), now + second);
        assert_eq!(attempts.until(now, Way::Detour), now + DETOUR);
        attempts.late = 2;
        assert_eq!(attempts.until(now, Way::Forwarded), now + 4 * second);
        assert_eq!(attempts.until(now, Way::Detour), now + DETOUR);
        assert_eq!(attempts.until(now + 9 * second, Way::Forwarded), now + 10 * second);
        let short = Attempts::new(now, second, second, &budget);
        assert_eq!(short.until(now, Way::Forwarded), now + second / 2);
    }

    #[test]
    fn answers_earn_what_sending_again_costs() {
        let budget = Budget::default();
        budget.earn();
        assert_eq!((0..2 * MOST_SAVED).filter(|_| budget.spend()).count() as u32, MOST_SAVED);
        (1..EARNED_BY).for_each(|_| budget.earn());
        assert!(!budget.spend());
        budget.earn();
        assert!(budget.spend() && !budget.spend());
    }

    #[test]
    fn what_costs_the_cluster_work_is_sent_again_seldom_once_the_budget_is_spent() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::ResourceExhausted)).unwrap();
        assert_eq!(attempts.longest_pause(), Duration::ZERO);
        while attempts.budget.spend() {}
        assert_eq!(attempts.longest_pause(), LONG_PAUSE);
        let unreachable = Failure { kind: Kind::Unreachable, ..answered(Code::Unavailable) };
        attempts.failed(unreachable).unwrap();
        assert_eq!(attempts.longest_pause(), Duration::ZERO);
        let left = Duration::from_millis(400);
        assert_eq!(attempts.budget.pause(Duration::ZERO, left), left / 4, "it may be answered yet");
    }

    #[tokio::test]
    async fn no_attempt_follows_a_long_pause_just_before_the_deadline() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::Unavailable)).unwrap();
        attempts.backoff = Backoff::constant(LONGEST_PAUSE);
        attempts.deadline = Instant::now() + LONGEST_PAUSE;
        assert!(matches!(attempts.pause().await, Err(Error::Unavailable { .. })));
    }

    #[tokio::test]
    async fn neither_a_first_retry_nor_a_hop_begins_just_before_the_deadline() {
        let mut attempts = attempts(Duration::from_secs(60));
        attempts.failed(answered(Code::Unavailable)).unwrap();
        attempts.deadline = Instant::now() + LONGEST_PAUSE;
        assert!(!attempts.may_hop());
        assert!(matches!(attempts.pause().await, Err(Error::Unavailable { .. })));
    }

    #[tokio::test]
    async fn a_throttled_request_waits_as_advised_or_ends_at_once_and_keeps_its_doubt() {
        let throttled = |ms| {
            let kind = Kind::Throttled(Duration::from_millis(ms));
            Failure { kind, ..answered(Code::ResourceExhausted) }
        };
        let (mut attempts, start) = (attempts(Duration::from_secs(60)), Instant::now());
        attempts.failed(answered(Code::DeadlineExceeded)).unwrap();
        attempts.failed(throttled(30)).unwrap();
        attempts.pause().await.unwrap();
        assert!(start.elapsed() >= Duration::from_millis(30));
        attempts.failed(throttled(u64::MAX)).unwrap();
        assert!(attempts.pause().await.unwrap_err().may_have_taken_effect());
    }

    #[test]
    fn a_request_with_a_short_timeout_is_retried_too() {
        let ms = Duration::from_millis;
        assert!(has_time_after(ms(5), ms(40), ms(50)));
        assert!(!has_time_after(ms(5), ms(40), ms(10_000)));
    }
}
