//! The wakes that a leader would propose for a slot, with its pauses after failures.

use bytes::Bytes;
use raft_kv_sandbox::MemoryStorage;

use crate::commands::Command;

/// A leader's pauses after failed wakes double from the first to the longest.
const FIRST_PAUSE_MS: u64 = 100;
const LONGEST_PAUSE_MS: u64 = 30_000;
/// The payload of a wake that follows a failed one.
const AFTER_FAILURE: &[u8] = &[1];

#[derive(Default)]
pub(crate) struct Wakes {
    slot: u32,
    /// Set while the last wake is one that failed.
    retry: Option<Retry>,
}

#[derive(Clone, Copy)]
struct Retry {
    time_ms: u64,
    pause_ms: u64,
}

impl Wakes {
    pub(crate) fn of(slot: u32) -> Self {
        Wakes { slot, retry: None }
    }

    /// The time of the next wake, from `now_ms` on.
    pub(crate) fn next_ms(&self, storage: &MemoryStorage, now_ms: u64) -> Option<u64> {
        let earliest = self.retry.map_or(0, |retry| retry.time_ms).max(now_ms);
        Some(storage.wake_time(self.slot)?.max(earliest))
    }

    /// The next wake, to be run at this time.
    pub(crate) fn command(&self, time_ms: u64, config: Bytes) -> Command {
        let payload = self.retry.map_or_else(Bytes::new, |_| AFTER_FAILURE.into());
        let (key, slot) = (Bytes::new(), self.slot);
        Command { time_ms, key, slot, caller: None, config, payload, is_wake: true }
    }

    /// Notes the result of a wake.
    pub(crate) fn ran(&mut self, time_ms: u64, has_failed: bool) {
        let doubled = self.retry.map_or(FIRST_PAUSE_MS, |retry| retry.pause_ms * 2);
        let pause_ms = doubled.min(LONGEST_PAUSE_MS);
        self.retry =
            has_failed.then(|| Retry { time_ms: time_ms.saturating_add(pause_ms), pause_ms });
    }
}
