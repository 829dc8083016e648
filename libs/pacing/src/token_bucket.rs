//! The rate limiter of nodes and tools: a token bucket that may go into debt.
//!
//! It reads no clock, takes no lock and never sleeps. Its user decides whether to wait or to refuse.

use std::time::{Duration, Instant};

/// A token bucket, kept as the time at which it is full again (the generic cell rate algorithm).
#[derive(Clone, Debug)]
pub struct TokenBucket {
    tokens_per_second: u64,
    burst: Duration,
    longest_debt: Duration,
    full_at: Instant,
}

impl TokenBucket {
    /// A full bucket that holds the tokens of the time `burst`. A rate of 0 means no limit.
    pub fn full(tokens_per_second: u64, burst: Duration, now: Instant) -> Self {
        TokenBucket { tokens_per_second, burst, longest_debt: Duration::MAX, full_at: now }
    }

    /// Like [`full`](Self::full), but without tokens at first.
    pub fn empty(tokens_per_second: u64, burst: Duration, now: Instant) -> Self {
        Self::full(tokens_per_second, burst, now + burst)
    }

    /// Forgives the part of a debt that would take longer than this to pay.
    #[must_use]
    pub fn with_longest_debt(self, longest_debt: Duration) -> Self {
        TokenBucket { longest_debt, ..self }
    }

    /// Whether it holds its whole burst.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }

    /// The time until it holds `tokens`, if it does not now. For 0 that is the time until its debt is paid.
    #[inline]
    pub fn wait_for(&self, tokens: usize, now: Instant) -> Option<Duration> {
        self.refill_time(tokens, now).checked_sub(self.burst).filter(|wait| !wait.is_zero())
    }

    /// Takes tokens out, whether or not it holds them.
    #[inline]
    pub fn take(&mut self, tokens: usize, now: Instant) {
        if self.tokens_per_second != 0 {
            let longest = self.burst.saturating_add(self.longest_debt);
            self.full_at = now + self.refill_time(tokens, now).min(longest);
        }
    }

    /// Takes tokens out, and returns when they may be used: once the debt before them is paid.
    pub fn reserve(&mut self, tokens: usize, now: Instant) -> Instant {
        let start = now + self.wait_for(0, now).unwrap_or_default();
        self.take(tokens, now);
        start
    }

    /// The time until it would be full if `tokens` were taken now.
    fn refill_time(&self, tokens: usize, now: Instant) -> Duration {
        let nanos = (tokens as u128 * 1_000_000_000).checked_div(self.tokens_per_second.into());
        let nanos = u64::try_from(nanos.unwrap_or(0)).unwrap_or(u64::MAX);
        self.full_at.saturating_duration_since(now) + Duration::from_nanos(nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn an_idle_bucket_saves_up_its_burst_and_no_more() {
        let start = Instant::now();
        let mut bucket = TokenBucket::empty(10, 2 * SECOND, start);
        assert_eq!(bucket.wait_for(10, start), Some(SECOND));
        assert!(!bucket.is_full(start + SECOND) && bucket.is_full(start + 2 * SECOND));
        let later = start + 100 * SECOND;
        assert_eq!(bucket.wait_for(20, later), None);
        bucket.take(20, later);
        assert_eq!(bucket.wait_for(0, later), None);
        assert_eq!(bucket.wait_for(1, later), Some(SECOND / 10));
    }

    #[test]
    fn a_debt_is_paid_at_the_rate_and_forgiven_beyond_the_longest() {
        let start = Instant::now();
        let mut bucket = TokenBucket::full(10, SECOND, start).with_longest_debt(60 * SECOND);
        bucket.take(40, start);
        assert_eq!(bucket.wait_for(0, start + SECOND), Some(2 * SECOND));
        bucket.take(usize::MAX, start);
        assert_eq!(bucket.wait_for(0, start), Some(60 * SECOND));
    }

    #[test]
    fn each_reservation_begins_when_those_before_it_have_had_their_time() {
        let start = Instant::now();
        let mut bucket = TokenBucket::full(1, Duration::ZERO, start);
        let later = start + 100 * SECOND;
        assert_eq!(bucket.reserve(7200, later), later);
        assert_eq!(bucket.reserve(1, later + SECOND), later + 7200 * SECOND);
    }

    #[test]
    fn a_rate_of_zero_is_no_limit() {
        let start = Instant::now();
        let mut bucket = TokenBucket::full(0, Duration::ZERO, start);
        bucket.take(usize::MAX, start);
        assert_eq!(bucket.wait_for(usize::MAX, start), None);
        assert_eq!(bucket.reserve(1, start), start);
    }
}
