//! Spaces a node's attempts at an endpoint that has a rate.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Timers are coarse, so an attempt may make up for this much of a late one.
const SLACK: Duration = Duration::from_millis(10);
const SHARE_LASTS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Pace {
    last: Mutex<Option<Instant>>,
    /// The node's part of the rate, and until when it holds.
    share: Mutex<Option<(f64, Instant)>>,
}

impl Pace {
    /// The time at which the next attempt may begin. `interval` is that of the whole cluster.
    pub(super) fn next(&self, interval: Duration, share: impl FnOnce() -> f64) -> Instant {
        let (now, mut known) = (Instant::now(), self.share.lock());
        known.take_if(|(_, until)| *until <= now);
        let (share, _) = known.get_or_insert_with(|| (share(), now + SHARE_LASTS));
        self.last.lock().map_or(now, |last| last + interval.div_f64(*share))
    }

    /// Counts an attempt that was due at this time.
    pub(super) fn begin(&self, due: Instant) {
        *self.last.lock() = Some(Instant::now().checked_sub(SLACK).map_or(due, |it| it.max(due)));
    }
}
