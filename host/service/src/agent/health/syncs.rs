//! Compares the times of the writes on this node's log disk with those on the other nodes.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use raft_kv_peer::Vitals;

use super::peak::Peak;

/// The probes that are judged together. All but `EXCEPTIONS` of them must be slow.
const WINDOW: usize = 10;
const EXCEPTIONS: usize = 2;
/// A probe is slow if it takes this long, and this many times as long as the others'.
const LEAST_SLOW: Duration = Duration::from_millis(10);
const RATIO: u32 = 4;

#[derive(Default)]
pub(super) struct Syncs {
    probes: VecDeque<Duration>,
    slowest: Peak,
}

impl Syncs {
    /// Takes a probe's time. Returns whether the disk is steadily slower than the others'.
    pub(super) fn note_probe(&mut self, probe: Duration, others: &[&Vitals]) -> bool {
        if self.probes.len() == WINDOW {
            self.probes.pop_front();
        }
        self.probes.push_back(probe);
        let Some(limit) = limit(others.iter().map(|it| it.sync_micros), LEAST_SLOW) else {
            return false;
        };
        self.probes.iter().filter(|probe| **probe >= limit).count() + EXCEPTIONS >= WINDOW
    }

    /// Takes the time of a beat's slowest write. Returns whether it was longer than `patience`, and far longer than
    /// the others' slowest.
    pub(super) fn note_write(
        &mut self,
        write: Duration,
        patience: Duration,
        others: &[&Vitals],
        now: Instant,
    ) -> bool {
        self.slowest.note(write, now);
        limit(others.iter().map(|it| it.slowest_write_micros), patience)
            .is_some_and(|it| write >= it)
    }

    /// Zero until there are enough probes.
    pub(super) fn median(&self) -> Duration {
        let known = median(self.probes.iter().copied()).filter(|_| self.probes.len() >= WINDOW / 2);
        known.map_or(Duration::ZERO, |median| median.max(Duration::from_micros(1)))
    }

    pub(super) fn slowest(&self) -> Duration {
        self.slowest.get()
    }
}

/// The time from which a write is slow; none if no other node knows its own time.
fn limit(others_micros: impl Iterator<Item = u64>, least: Duration) -> Option<Duration> {
    let usual = median(others_micros.filter(|micros| *micros != 0).map(Duration::from_micros))?;
    Some(least.max(usual.saturating_mul(RATIO)))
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

    fn taking(ms: u64) -> Vitals {
        Vitals { sync_micros: ms * 1000, slowest_write_micros: ms * 1000, ..Vitals::default() }
    }

    #[test]
    fn only_probes_that_stay_far_behind_the_others_are_slow() {
        for (probes, ms, others, expected) in [
            (8, 11, [1, 1], true),
            (8, 150, [1, 150], true),
            (7, 900, [1, 1], false),
            (99, 9, [1, 1], false),
            (99, 150, [100, 120], false),
            (99, 150, [0, 0], false),
        ] {
            let (mut syncs, vitals) = (Syncs::default(), others.map(taking));
            let note = |_| syncs.note_probe(Duration::from_millis(ms), &vitals.each_ref());
            let found = Vec::from_iter((0..probes).map(note));
            assert_eq!(found.last(), Some(&expected), "{probes} of {ms} ms beside {others:?}");
        }
    }

    #[test]
    fn a_single_write_is_slow_only_if_it_stalls_and_the_others_do_not() {
        let at = Duration::from_millis;
        for (ms, others, expected) in [
            (600, [5, 5], true),
            (400, [5, 5], false),
            (900, [300, 800], false),
            (900, [0, 0], false),
        ] {
            let vitals = others.map(taking);
            let found =
                Syncs::default().note_write(at(ms), at(500), &vitals.each_ref(), Instant::now());
            assert_eq!(found, expected, "{ms} ms beside {others:?}");
        }
    }
}
