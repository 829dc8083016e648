//! The order in which a shard's slots are to be woken: a copy of their wake times in memory.
//!
//! The copy is later than the stored time in two cases. A time that had passed when it was set counts from
//! then, so a slot that always asks for the past queues behind the others. And a failed wake backs off.
//! Every replica keeps the copy, so a new leader continues where the old one stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use raft_kv_storage::{Slot, SlotRange, Storage, StorageError};
use tokio::sync::Notify;

use super::{WakeChanges, WakeCost, Woken};

/// A failed wake is retried at once, so that the plugin can set that work aside. The pause after further
/// failures doubles from the first of these to the second.
const SHORTEST_BACKOFF_MS: u64 = 100;
const LONGEST_BACKOFF_MS: u64 = 30_000;

/// A scheduled wake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wake {
    /// Its slot.
    pub slot: Slot,
    /// The shard's time from which it is due.
    pub time_ms: u64,
    /// Whether the slot's last wake failed.
    pub is_retry: bool,
}

/// A replica's wake times, for the one task that proposes its wakes.
#[derive(Default)]
pub struct WakeTimes {
    /// None until it is loaded. The lock is held during a load, so that no stored batch is missed.
    queue: Mutex<Option<Queue>>,
    changed: Notify,
    cost: Mutex<WakeCost>,
    measures_growth: AtomicBool,
    measures_quota: AtomicBool,
    /// The index after a state in which a scan has found no wake time in any slot.
    pub(in crate::machine) none_before: AtomicU64,
}

#[derive(Default)]
struct Queue {
    by_slot: BTreeMap<Slot, Armed>,
    by_time: BTreeSet<(u64, Slot)>,
}

struct Armed {
    time_ms: u64,
    /// The time that the plugin asked for; 0 for "at once", until a wake has failed.
    asked_ms: u64,
    /// None unless the last wake failed.
    backoff_ms: Option<u64>,
}

impl Queue {
    fn insert(&mut self, slot: Slot, armed: Armed) {
        self.by_time.insert((armed.time_ms, slot));
        self.by_slot.insert(slot, armed);
    }

    fn remove(&mut self, slot: Slot) -> Option<Armed> {
        let armed = self.by_slot.remove(&slot)?;
        self.by_time.remove(&(armed.time_ms, slot));
        Some(armed)
    }

    /// Applies a batch that ended at `now_ms`. Returns whether the earliest time decreased.
    fn update(
        &mut self,
        times: &[(Slot, Option<u64>)],
        failed: &[(Slot, Option<bool>)],
        now_ms: u64,
    ) -> bool {
        let earliest = |queue: &Queue| queue.by_time.first().map_or(u64::MAX, |first| first.0);
        let before_ms = earliest(self);
        for &(slot, time_ms) in times {
            self.remove(slot);
            if let Some(time_ms) = time_ms {
                self.insert(
                    slot,
                    Armed { time_ms: time_ms.max(now_ms), asked_ms: time_ms, backoff_ms: None },
                );
            }
        }
        for &(slot, has_advanced) in failed {
            if let Some(armed) = self.remove(slot) {
                let backoff_ms = match (has_advanced, armed.backoff_ms) {
                    (Some(true), _) | (None, None) => 0,
                    (Some(false), _) => SHORTEST_BACKOFF_MS,
                    (None, Some(ms)) => (2 * ms).clamp(SHORTEST_BACKOFF_MS, LONGEST_BACKOFF_MS),
                };
                let asked_ms = if armed.asked_ms == 0 { now_ms } else { armed.asked_ms };
                let time_ms = armed.time_ms.max(now_ms.saturating_add(backoff_ms));
                self.insert(slot, Armed { time_ms, asked_ms, backoff_ms: Some(backoff_ms) });
            }
        }
        earliest(self) < before_ms
    }
}

impl WakeTimes {
    /// The next wakes, at most `count`. `None` if they have to be
    /// [loaded](crate::Machine::load_wake_times) first.
    pub fn earliest(&self, count: usize) -> Option<Vec<Wake>> {
        let queue = self.queue.lock();
        let Queue { by_slot, by_time } = queue.as_ref()?;
        let wake = |&(time_ms, slot): &(u64, Slot)| Wake {
            slot,
            time_ms,
            is_retry: by_slot[&slot].backoff_ms.is_some(),
        };
        Some(by_time.iter().take(count).map(wake).collect())
    }

    /// The earliest time that a slot has asked for, and still waits for.
    pub fn oldest_ms(&self) -> Option<u64> {
        let queue = self.queue.lock();
        let since = |armed: &Armed| [armed.asked_ms, armed.time_ms].into_iter().find(|ms| *ms > 0);
        queue.as_ref()?.by_slot.values().filter_map(since).min()
    }

    /// Lets the other slots go first until this time, or until the slot's wake time is set again.
    pub fn defer(&self, slot: Slot, until_ms: u64) {
        if let Some(queue) = self.queue.lock().as_mut()
            && let Some(armed) = queue.remove(slot)
        {
            let asked_ms = if armed.asked_ms == 0 { until_ms } else { armed.asked_ms };
            queue.insert(slot, Armed { time_ms: armed.time_ms.max(until_ms), asked_ms, ..armed });
        }
    }

    /// Resolves if, since it last did, the earliest time was lowered or the shard's record changed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The cost of the wakes since the last call.
    pub fn take_cost(&self) -> WakeCost {
        mem::take(&mut *self.cost.lock())
    }

    /// Sets whether the cost includes the growth, which takes a read for each written row.
    pub fn measure_growth(&self, measures: bool) {
        self.measures_growth.store(measures, Relaxed);
    }

    /// Sets whether that growth is the one of the quota, and not of the disk.
    pub fn measure_quota(&self, measures: bool) {
        self.measures_quota.store(measures, Relaxed);
    }

    pub(super) fn measures_quota(&self) -> bool {
        self.measures_quota.load(Relaxed)
    }

    pub(super) fn measures_growth(&self) -> bool {
        self.measures_growth.load(Relaxed)
    }

    pub(in crate::machine) fn notify(&self) {
        self.changed.notify_one();
    }

    pub(super) fn load(&self, storage: &Storage, slots: &[SlotRange]) -> Result<(), StorageError> {
        let (mut kept, mut queue) = (self.queue.lock(), Queue::default());
        for slot in slots.iter().flat_map(|range| range.slots()) {
            if let Some(time_ms) = storage.wake_time(slot)? {
                queue.insert(slot, Armed { time_ms, asked_ms: time_ms, backoff_ms: None });
            }
        }
        *kept = Some(queue);
        Ok(())
    }

    /// Notes a batch that is stored, and ended at the shard's time `now_ms`.
    pub(in crate::machine) fn note(&self, changes: WakeChanges, now_ms: u64) {
        let mut queue = self.queue.lock();
        let WakeChanges::Commands { times, woken: Woken { failed, cost } } = changes else {
            *queue = None;
            return self.notify();
        };
        if queue.as_mut().is_some_and(|queue| queue.update(&times, &failed, now_ms)) {
            self.notify();
        }
        let mut total = self.cost.lock();
        total.time += cost.time;
        total.put_bytes += cost.put_bytes;
        total.growth_bytes += cost.growth_bytes;
    }
}
