//! The longest of some recent times.

use std::time::{Duration, Instant};

/// A peak is replaced by a shorter time after this long.
const KEPT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Peak(Option<(Duration, Instant)>);

impl Peak {
    /// A time of zero stands for none.
    pub(super) fn note(&mut self, time: Duration, now: Instant) {
        if !time.is_zero() && self.0.is_none_or(|(peak, at)| time >= peak || now >= at + KEPT) {
            self.0 = Some((time, now));
        }
    }

    pub(super) fn get(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |(peak, _)| peak)
    }
}
