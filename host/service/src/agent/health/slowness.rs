//! Whether this node's disk is slow, compared with those of the others.

use std::{collections::VecDeque, time::Duration};

/// The syncs that are judged together. All but `EXCEPTIONS` of them must be slow.
const WINDOW: usize = 10;
const EXCEPTIONS: usize = 2;
/// A sync is slow if it takes this long, and this many times as long as the others'.
const LEAST_SLOW: Duration = Duration::from_millis(10);
const RATIO: u32 = 4;
/// A disk counts as slow for this many syncs after it was. The number doubles with each relapse, since
/// leading may be what slows it, and begins anew after the longest without one.
const SHORTEST_HOLD: u32 = 30;
const LONGEST_HOLD: u32 = 960;

#[derive(Default)]
pub(super) struct Slowness {
    syncs: VecDeque<Duration>,
    /// Syncs since the disk was last found slow, and how many there have to be.
    since: u32,
    hold: u32,
}

impl Slowness {
    /// Takes a sync's time, and the medians of the other nodes; zero where unknown.
    pub(super) fn note(&mut self, sync: Duration, others: impl Iterator<Item = Duration>) {
        if self.syncs.len() == WINDOW {
            self.syncs.pop_front();
        }
        self.syncs.push_back(sync);
        self.since = self.since.saturating_add(1);
        let Some(usual) = median(others.filter(|time| !time.is_zero())) else { return };
        let limit = LEAST_SLOW.max(usual.saturating_mul(RATIO));
        if self.syncs.iter().filter(|sync| **sync >= limit).count() + EXCEPTIONS >= WINDOW {
            if !self.is_slow() {
                let last = if self.since < self.hold + LONGEST_HOLD { self.hold } else { 0 };
                self.hold = (2 * last).clamp(SHORTEST_HOLD, LONGEST_HOLD);
            }
            self.since = 0;
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.since < self.hold
    }

    /// Zero until there are enough syncs.
    pub(super) fn median(&self) -> Duration {
        let known = median(self.syncs.iter().copied()).filter(|_| self.syncs.len() >= WINDOW / 2);
        known.map_or(Duration::ZERO, |median| median.max(Duration::from_micros(1)))
    }
}

/// Of two, the shorter.
fn median(times: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_slow_after(disk: &mut Slowness, syncs: usize, ms: u64, others: [u64; 2]) -> bool {
        for _ in 0..syncs {
            disk.note(Duration::from_millis(ms), others.into_iter().map(Duration::from_millis));
        }
        disk.is_slow()
    }

    #[test]
    fn only_a_disk_that_stays_far_behind_the_others_is_slow() {
        for (syncs, ms, others, expected) in [
            (8, 11, [1, 1], true),
            (8, 150, [1, 150], true),
            (7, 900, [1, 1], false),
            (99, 9, [1, 1], false),
            (99, 150, [100, 120], false),
            (99, 150, [0, 0], false),
        ] {
            let found = is_slow_after(&mut Slowness::default(), syncs, ms, others);
            assert_eq!(found, expected, "{syncs} of {ms} ms beside {others:?}");
        }
    }

    #[test]
    fn a_disk_that_relapses_is_avoided_for_longer() {
        let disk = &mut Slowness::default();
        for hold in [30, 60, 120] {
            assert!(is_slow_after(disk, 10, 150, [1, 1]));
            assert!(is_slow_after(disk, hold, 1, [1, 1]));
            assert!(!is_slow_after(disk, EXCEPTIONS, 1, [1, 1]));
        }
    }
}
