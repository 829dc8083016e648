//! A token bucket that may go into debt.

use std::time::{Duration, Instant};

/// A full bucket holds the allowance of this time.
const BURST: Duration = Duration::from_secs(1);
/// A debt beyond the allowance of this time is forgiven.
const LONGEST_DEBT: Duration = Duration::from_secs(3600);

/// Its whole state is the time at which it is full again (the generic cell rate algorithm).
#[derive(Debug)]
pub(super) struct Bucket {
    /// Tokens a second; 0 for no limit.
    rate: u64,
    full_at: Instant,
}

impl Bucket {
    pub(super) fn full(rate: u64, now: Instant) -> Self {
        Bucket { rate, full_at: now }
    }

    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.full_at <= now
    }

    /// The time until it holds `tokens`, if it does not now. For 0 that is the time until its debt is paid.
    pub(super) fn wait_for(&self, tokens: usize, now: Instant) -> Option<Duration> {
        let missing = self.full_at.saturating_duration_since(now) + self.time_of(tokens);
        missing.checked_sub(BURST).filter(|wait| !wait.is_zero())
    }

    /// Takes tokens out, whether or not it holds them.
    pub(super) fn take(&mut self, tokens: usize, now: Instant) {
        if self.rate != 0 {
            let full_at = self.full_at.max(now) + self.time_of(tokens);
            self.full_at = full_at.min(now + BURST + LONGEST_DEBT);
        }
    }

    /// The time in which it gains `tokens`.
    fn time_of(&self, tokens: usize) -> Duration {
        let nanos = (tokens as u128 * 1_000_000_000).checked_div(self.rate.into()).unwrap_or(0);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}
