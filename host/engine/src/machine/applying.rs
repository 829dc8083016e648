//! The batches that are being applied, so that a stuck applier and an expensive shard are noticed.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_lite::GroupId;
use rustix::time::{ClockId, clock_gettime};

/// Answers or writes of this length are heavy work: copying them takes milliseconds.
pub const HEAVY_BYTES: usize = 1 << 20;
/// A batch is light below this. The parts of a bulk load are neither.
const LIGHT_BYTES: usize = 64 << 10;
/// A shard is expensive once a batch exceeds its ordinary fuel by this much (a few milliseconds).
const EXCESS_FUEL: u64 = 4_000_000;
/// The ordinary fuel per command.
const ORDINARY_FUEL: u64 = 10_000;
/// How long a shard then counts as expensive.
pub(super) const EXPENSIVE_FOR: Duration = Duration::from_secs(60);

/// Whether a batch of this many commands is expensive.
pub(super) fn is_expensive(fuel: u64, commands: usize) -> bool {
    fuel >= EXCESS_FUEL + ORDINARY_FUEL * commands as u64
}

/// The fuel by which a batch is scheduled. Tombstones cost no fuel, so the time of its scans counts
/// instead where that is more, at a unit a nanosecond. It differs between replicas and decides no result.
pub(super) fn scheduling_fuel(fuel: u64, scan_time: Duration) -> u64 {
    fuel.max(scan_time.as_nanos() as u64)
}

/// The monotonic time to within some milliseconds, which is much cheaper to read than the exact one.
pub(super) fn coarse_now() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::MonotonicCoarse;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// By [`coarse_now`], whose errors even out over many batches.
#[derive(Default)]
struct Times {
    /// Of the running batches, at most one for each applier.
    starts: Vec<Duration>,
    last_end: Duration,
    /// For how long any batch ran, up to `last_end`.
    spent: Duration,
}

impl Times {
    fn end(&mut self, started: Duration, now: Duration) {
        let first = self.starts.iter().copied().min().unwrap_or(now);
        self.spent += now.saturating_sub(first.max(self.last_end));
        self.last_end = now;
        if let Some(place) = self.starts.iter().position(|start| *start == started) {
            self.starts.swap_remove(place);
        }
    }
}

#[derive(Default)]
pub(super) struct Applying {
    times: Mutex<Times>,
    /// Batches of commands or queries that were cheap.
    light: AtomicU64,
    /// When each expensive shard last had an expensive batch.
    expensive: Mutex<BTreeMap<GroupId, Instant>>,
}

/// A batch counts as being applied until this is dropped.
pub(super) struct Running<'a> {
    applying: &'a Applying,
    started: Duration,
}

impl Applying {
    pub(super) fn begin(&self) -> Running<'_> {
        let started = coarse_now();
        self.times.lock().starts.push(started);
        Running { applying: self, started }
    }

    /// Counts a batch as light if its answers and writes are short.
    pub(super) fn note_output(&self, bytes: usize) {
        if bytes < LIGHT_BYTES {
            self.light.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn light(&self) -> u64 {
        self.light.load(Relaxed)
    }

    pub(super) fn note_fuel(&self, group: GroupId, fuel: u64, commands: usize) {
        if is_expensive(fuel, commands) {
            self.expensive.lock().insert(group, Instant::now());
        }
    }

    pub(super) fn expensive_groups(&self) -> Vec<GroupId> {
        let mut expensive = self.expensive.lock();
        expensive.retain(|_, noted| noted.elapsed() < EXPENSIVE_FOR);
        expensive.keys().copied().collect()
    }

    pub(super) fn spent(&self) -> Duration {
        self.times.lock().spent
    }

    pub(super) fn longest(&self) -> Duration {
        let first = self.times.lock().starts.iter().copied().min();
        first.map_or(Duration::ZERO, |first| coarse_now().saturating_sub(first))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.applying.times.lock().end(self.started, coarse_now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_batches_count_once_and_pauses_not_at_all() {
        let at = Duration::from_secs;
        let mut times = Times { starts: vec![at(10), at(12)], ..Times::default() };
        times.end(at(12), at(13));
        times.end(at(10), at(15));
        times.starts.push(at(20));
        times.end(at(20), at(21));
        assert_eq!(times.spent, at(6));
    }

    #[test]
    fn a_shard_is_expensive_for_long_commands_and_not_for_many() {
        let applying = Applying::default();
        applying.note_fuel(GroupId(1), 50_000_000, 10_000);
        applying.note_fuel(GroupId(2), 50_000_000, 1);
        applying.note_fuel(GroupId(2), 1_000, 1);
        assert_eq!(applying.expensive_groups(), [GroupId(2)]);
    }
}
