//! The change signal: the index at which each slot of a shard was last written, for waiting queries.
//!
//! A signal belongs to one [`Shard`], and so to one record. It begins with all slots marked as changed,
//! so restarts, snapshots, splits, merges and activations hand nothing over. All indexes are shown
//! indexes, which never go back for a slot that is served.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use raft_kv_storage::{ApplyState, ShardRecord, Slot};
use tokio::sync::Notify;

use super::{QueryError, Shard};

pub(super) struct Signal {
    first: Slot,
    marks: Mutex<Marks>,
}

struct Marks {
    /// For each slot from the shard's first to its last: the end of the last batch that wrote to it.
    changed: Vec<u64>,
    /// The slots that were waited for since their last change.
    waiters: BTreeMap<Slot, Arc<Notify>>,
}

impl Signal {
    pub(super) fn new(record: &ShardRecord, state: &ApplyState) -> Self {
        let first = record.slots.iter().map(|range| range.start).min().unwrap_or_default();
        let end = record.slots.iter().map(|range| range.end).fold(first, Ord::max);
        let changed = vec![record.shown_index(state.applied.index); (end.0 - first.0) as usize];
        Signal { first, marks: Mutex::new(Marks { changed, waiters: BTreeMap::new() }) }
    }

    /// Notes the slots that a batch wrote to, after its last index was published.
    pub(super) fn note(&self, written: &[Slot], index: u64) {
        let mut marks = self.marks.lock();
        for slot in written {
            marks.changed[self.place_of(*slot)] = index;
            if let Some(waiters) = marks.waiters.remove(slot) {
                waiters.notify_waiters();
            }
        }
    }

    /// Wakes all waiters, after the shard was marked as outdated.
    pub(super) fn end(&self) {
        self.marks.lock().waiters.values().for_each(|waiters| waiters.notify_waiters());
    }

    /// The shard must own the slot.
    fn place_of(&self, slot: Slot) -> usize {
        (slot.0 - self.first.0) as usize
    }
}

impl Shard {
    /// An index at or after a slot's last change, and the applied index, which is no lower.
    ///
    /// # Errors
    /// If the shard does not serve the slot. A frozen shard's index may run past the one at which a
    /// merge continues, so a waiter that was given it would miss changes.
    pub fn slot_indexes(&self, slot: Slot) -> Result<(u64, u64), QueryError> {
        let gone = Err(QueryError::NoShard(self.record.group));
        if !self.record.owns(slot) {
            return gone;
        }
        if self.record.is_frozen() {
            return Err(QueryError::Frozen);
        }
        let changed = self.signal.marks.lock().changed[self.signal.place_of(slot)];
        let applied = self.record.shown_index(self.applied().applied.index);
        // Checked last, because the shard's successor advances the same applied index.
        if self.is_outdated() { gone } else { Ok((changed, applied)) }
    }

    /// Waits until [`Shard::slot_indexes`] shows a change above `after`, or fails.
    pub async fn slot_changed(&self, slot: Slot, after: u64) {
        let is_unchanged = || self.slot_indexes(slot).is_ok_and(|(changed, _)| changed <= after);
        while is_unchanged() {
            let woken = {
                let mut marks = self.signal.marks.lock();
                Arc::clone(marks.waiters.entry(slot).or_default()).notified_owned()
            };
            // The change may have come before the subscription.
            if is_unchanged() {
                woken.await;
            }
        }
    }
}
