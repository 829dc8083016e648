//! Tells whether a tenant's groups are worth applying on several threads, and whether a core is spare.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};

use crate::applier::ApplyTask;

/// A batch is long from this processor time on, about ten times that of waking a thread.
const LONG_BATCH: Duration = Duration::from_micros(250);
/// The time for storing is added to that: threads would only wait for each other there.
const NANOS_PER_GROUP: usize = 30_000;
const NANOS_PER_BYTE: usize = 50;
/// A long batch outweighs up to this many short ones.
const MOST_WEIGHT: u32 = 4;
const BUSY_SCORE: u32 = 4 * MOST_WEIGHT;

/// The cores that all pools of a node share.
#[derive(Default)]
pub(super) struct Cores {
    count: AtomicUsize,
    turns: AtomicUsize,
    /// Counts the batches of tenants that are not busy. They are too short to show in `turns`.
    light_batches: AtomicUsize,
}

impl Cores {
    pub(super) fn set_count(&self, count: usize) {
        self.count.store(count, Relaxed);
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Relaxed).max(1)
    }

    pub(super) fn spare(&self) -> usize {
        self.count().saturating_sub(self.turns.load(Relaxed))
    }

    pub(super) fn light_batches(&self) -> usize {
        self.light_batches.load(Relaxed)
    }

    pub(super) fn note_light_batch(&self) {
        self.light_batches.fetch_add(1, Relaxed);
    }

    /// Counts a turn that runs whether or not a core is spare.
    pub(super) fn take(&self) {
        self.turns.fetch_add(1, Relaxed);
    }

    pub(super) fn take_spare(&self) -> bool {
        let more = |turns| (turns < self.count()).then_some(turns + 1);
        self.turns.try_update(Relaxed, Relaxed, more).is_ok()
    }

    pub(super) fn give_back(&self) {
        self.turns.fetch_sub(1, Relaxed);
    }
}

/// How long a tenant's recent batches were.
#[derive(Clone, Copy, Default)]
pub(super) struct Load(u32);

impl Load {
    pub(super) const FULL: Load = Load(2 * BUSY_SCORE);

    pub(super) fn is_busy(self) -> bool {
        self.0 >= BUSY_SCORE
    }

    /// Notes a result of [`weigh`].
    pub(super) fn note(&mut self, weight: Option<u32>) {
        match weight {
            Some(0) => self.0 = self.0.saturating_sub(1),
            Some(weight) => self.0 = Load::FULL.0.min(self.0 + weight.min(MOST_WEIGHT)),
            None => {}
        }
    }
}

/// Runs a batch, and returns how many long batches it was worth. None if it has no entries.
pub(super) fn weigh(tasks: Vec<ApplyTask>, run: impl FnOnce(Vec<ApplyTask>)) -> Option<u32> {
    let bytes: usize = tasks.iter().map(ApplyTask::bytes).sum();
    if bytes == 0 {
        run(tasks);
        return None;
    }
    let mut groups = Vec::from_iter(tasks.iter().map(ApplyTask::group));
    groups.sort_unstable();
    groups.dedup();
    let storing = groups.len() * NANOS_PER_GROUP + bytes * NANOS_PER_BYTE;
    let long = LONG_BATCH + Duration::from_nanos(storing as u64);
    let before = thread_cpu_time();
    run(tasks);
    Some(thread_cpu_time().saturating_sub(before).div_duration_f32(long) as u32)
}

/// Unlike the elapsed time, this does not grow when the node is short of cores.
pub(super) fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
