//! The schedule of an open loop: calls are due at a fixed rate, whatever the cluster does.
//!
//! All callers share the schedule, and a free caller takes the next call. A call's latency counts
//! from the time it was due, so the wait for a free caller is part of it. Otherwise a stall would
//! show in the few calls in flight only, and not in all those it held back ("coordinated
//! omission", Tene, "How NOT to Measure Latency").

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

/// The runtime's timers are up to this late. That delay is the load generator's own and does not
/// count as latency; any further delay does.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// The unsent calls are reported in at most this many groups, however many they are.
const UNSENT_GROUPS: u64 = 10_000;

/// The times at which the calls of a phase are due.
#[derive(Debug)]
pub struct Schedule {
    begin: Instant,
    length: Duration,
    calls_per_second: f64,
    /// The number of calls that are due before the end.
    calls: u64,
    /// The number of the first call that no caller has taken.
    next: AtomicU64,
}

impl Schedule {
    /// A schedule whose first call is due at `begin`.
    pub fn new(begin: Instant, length: Duration, calls_per_second: f64) -> Self {
        let calls = (length.as_secs_f64() * calls_per_second).ceil() as u64;
        Self { begin, length, calls_per_second, calls, next: AtomicU64::new(0) }
    }

    /// Takes the next call and waits until it is due. Returns the time from which its latency
    /// counts, or `None` if all calls are taken.
    pub async fn take(&self) -> Option<Instant> {
        let call = self.next.fetch_add(1, Relaxed);
        if call >= self.calls {
            return None;
        }
        let due = self.begin + self.offset(call);
        if due <= Instant::now() {
            return Some(due);
        }
        sleep_until(due).await;
        Some(Instant::now().min(due + TIMER_SLACK))
    }

    /// The calls that no caller has taken, in groups: how long each call of a group had waited at
    /// least when the schedule ended, and the size of the group.
    pub fn unsent(&self) -> Vec<(Duration, u64)> {
        let first = self.next.load(Relaxed).min(self.calls);
        let size = (self.calls - first).div_ceil(UNSENT_GROUPS).max(1);
        let groups = (first..self.calls).step_by(size as usize).map(|start| {
            let end = self.calls.min(start + size);
            (self.length.saturating_sub(self.offset(end - 1)), end - start)
        });
        groups.collect()
    }

    fn offset(&self, call: u64) -> Duration {
        Duration::from_secs_f64(call as f64 / self.calls_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn a_late_call_counts_from_the_time_it_was_due() {
        let begin = Instant::now() - SECOND;
        let schedule = Schedule::new(begin, SECOND, 4.0);
        assert_eq!(schedule.take().await, Some(begin));
        assert_eq!(schedule.take().await, Some(begin + SECOND / 4));
        assert_eq!(schedule.unsent(), [(SECOND / 2, 1), (SECOND / 4, 1)]);
    }

    #[tokio::test]
    async fn no_call_is_sent_early_or_after_the_last() {
        let begin = Instant::now() + SECOND / 50;
        let schedule = Schedule::new(begin, SECOND, 1.0);
        let since = schedule.take().await.unwrap();
        assert!(Instant::now() >= begin);
        assert!((begin..=begin + TIMER_SLACK).contains(&since));
        assert_eq!(schedule.take().await, None);
        assert!(schedule.unsent().is_empty());
    }

    #[test]
    fn a_huge_backlog_is_reported_in_few_groups() {
        let unsent = Schedule::new(Instant::now(), SECOND * 60, 1e9).unsent();
        assert_eq!(unsent.len(), 10_000);
        assert_eq!(unsent.iter().map(|(_, calls)| calls).sum::<u64>(), 60_000_000_000);
    }
}
