//! Tells overload from a burst, by the waits in one line.
//!
//! A long wait alone is no overload: a burst ends, and a fixed number of callers slow down by themselves. Nor is a
//! line that stands still, as in an election. A line is overloaded when it keeps moving, and yet loses more callers
//! than it serves: they leave, or their deadlines come before their turns.

use std::time::{Duration, Instant};

/// A line is judged once it has moved for this long without running empty.
const JUDGED_AFTER: Duration = Duration::from_secs(1);
/// Of a pause between two answers, twice the time of the last work counts as moving, within these bounds.
const SHORTEST_STEP: Duration = Duration::from_millis(500);
const LONGEST_STEP: Duration = Duration::from_secs(2);
/// The pace follows about this much time, so a short slowdown hardly changes it.
const REMEMBERED: Duration = Duration::from_secs(8);
/// Overload begins when the lost callers outnumber the served ones by this many.
const MOST_LOSSES: u32 = 8;
/// The bounds of the allowed wait. The upper one lasts until refused callers return after `Retry-After`.
const SHORTEST_WAIT: Duration = Duration::from_millis(100);
pub(super) const QUEUE_DELAY: Duration = Duration::from_secs(1);
/// Overload ends after this long without a refusal.
const OVER_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Overload {
    /// The pace while callers have waited: the cost that was served in the time `moved`.
    served: u64,
    moved: Duration,
    stepped_at: Option<Instant>,
    /// What the work of the last step took, once it had begun.
    took: Duration,
    losses: u32,
    /// The longest time that one of those callers would wait.
    patience: Duration,
    /// The allowed wait, and until when it holds.
    limit: Option<(Duration, Instant)>,
}

impl Overload {
    /// How long a caller may wait, if the line is overloaded.
    pub(super) fn allowed_wait(&self, now: Instant) -> Option<Duration> {
        self.limit.filter(|(_, until)| now < *until).map(|(wait, _)| wait)
    }

    pub(super) fn is_judged(&self) -> bool {
        self.moved >= JUDGED_AFTER
    }

    /// The wait behind this much cost; zero if it is unknown. It errs on the short side: answers come in batches,
    /// so the work `under_way` may be done already.
    pub(super) fn expected_wait(&self, ahead: u64, under_way: u64) -> Duration {
        if !self.is_judged() {
            return Duration::ZERO;
        }
        let rounds = ahead as f64 / (self.served + under_way).max(1) as f64;
        Duration::try_from_secs_f64(self.moved.as_secs_f64() * rounds).unwrap_or(Duration::MAX)
    }

    fn step(&self) -> Duration {
        (2 * self.took).clamp(SHORTEST_STEP, LONGEST_STEP)
    }

    /// A caller is the first to wait.
    pub(super) fn note_first(&mut self, now: Instant) {
        if self.allowed_wait(now).is_none() {
            *self = Overload::default();
        }
        self.stepped_at = Some(now);
    }

    /// Work has ended while callers wait.
    pub(super) fn note_step(&mut self, cost: u64, took: Duration, now: Instant) {
        let before = self.stepped_at.replace(now).unwrap_or(now);
        self.moved += (now - before).min(self.step());
        self.took = took;
        self.served += cost;
        if self.moved > REMEMBERED {
            (self.moved, self.served) = (self.moved / 2, self.served / 2);
        }
        self.losses = self.losses.saturating_sub(1);
    }

    /// A caller that would wait for `patience` gets no answer. If its work `has_begun`, that will count as a step.
    pub(super) fn note_loss(&mut self, patience: Duration, has_begun: bool, now: Instant) {
        let is_moving = self.stepped_at.is_some_and(|at| now - at < self.step());
        if !is_moving || !self.is_judged() {
            return;
        }
        self.patience = if self.losses == 0 { patience } else { self.patience.max(patience) };
        self.losses += 1 + u32::from(has_begun);
        if self.losses >= MOST_LOSSES {
            let wait = (self.patience / 2).clamp(SHORTEST_WAIT, QUEUE_DELAY);
            (self.losses, self.limit) = (0, Some((wait, now + OVER_AFTER)));
        }
    }

    /// Whether a wait is too long because of overload, which then goes on.
    pub(super) fn refuses(&mut self, wait: Duration, now: Instant) -> bool {
        // Work that takes more than its share of a caller's time leaves less for the wait.
        let left = |allowed: Duration| {
            (allowed * 3 / 2).saturating_sub(self.took).clamp(SHORTEST_WAIT, allowed)
        };
        let exceeded = self.allowed_wait(now).filter(|allowed| wait > left(*allowed));
        if let Some(allowed) = exceeded {
            self.limit = Some((allowed, now + OVER_AFTER));
        }
        exceeded.is_some()
    }
}
