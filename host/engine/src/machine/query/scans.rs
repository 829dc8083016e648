//! What a scan of a shipped key-value store can learn from the stored rows, without calling the plugin.

use std::sync::atomic::Ordering::Relaxed;

use raft_kv_storage::{FirstKey, KeyWalk, Overlay, OwnedSnapshot, ReadView, Slot, count};

use super::{QueryError, ShardReader, is_shipped_kv};

impl ShardReader {
    /// The snapshot, if its plugin keeps each value in the row of its key.
    fn plain_rows(&self) -> Option<&OwnedSnapshot> {
        let ReadView::Snapshot(snapshot) = &self.view else { return None };
        let record = &self.shard.record;
        (is_shipped_kv(&record.plugin) && !record.is_restoring()).then_some(snapshot)
    }

    /// For each of some ascending slots, the least key from `from` on that a scan of the key-value store could
    /// give. It may be that of an expired value.
    pub fn first_keys(&self, slots: &[Slot], from: &[u8]) -> Result<Vec<FirstKey>, QueryError> {
        let Some(snapshot) = self.plain_rows() else {
            return Ok(vec![FirstKey::Unknown; slots.len()]);
        };
        let keys = snapshot.first_keys(slots, from)?;
        self.check_present()?;
        Ok(keys)
    }

    /// Keeps this state readable even if the replica is removed or loses slots.
    pub fn pin_for_scan(&self) {
        if let ReadView::Snapshot(snapshot) = &self.view {
            snapshot.pin_for_scan(|| self.check_present().is_ok());
        }
    }

    /// The keys that a scan of all its slots could give, if the replica has an index of them.
    #[doc(hidden)]
    pub fn walk_keys(&self, prefix: &[u8], from: &[u8]) -> Option<KeyWalk<'_>> {
        self.plain_rows()?.walk_keys(&self.shard.record.slots, prefix, from)
    }

    /// Counts a short scan of all its slots towards that index.
    #[doc(hidden)]
    pub fn note_short_scan(&self) {
        if self.plain_rows().is_some() {
            self.machine.storage.note_short_scan(&self.shard.record.slots);
        }
    }

    /// Whether some ascending slots are exactly the shard's.
    #[doc(hidden)]
    pub fn is_covered_by(&self, slots: &[Slot]) -> bool {
        let own = &self.shard.record.slots;
        slots.len() == count(own) as usize
            && own.iter().flat_map(|range| range.slots()).eq(slots.iter().copied())
    }

    /// Those of some slots in which the key-value store may have a value with a deadline. A shipped one that
    /// takes wakes has set one there, and reading that row costs far less than a query of its index.
    pub fn slots_with_deadlines(&self, slots: &[Slot]) -> Result<Vec<Slot>, QueryError> {
        if !is_shipped_kv(&self.shard.record.plugin) || !self.shard.takes_wakes() {
            return Ok(slots.to_vec());
        }
        let (overlay, mut found) = (Overlay::new(self.view.clone()), Vec::new());
        for slot in slots {
            found.extend(overlay.wake_time(*slot)?.map(|_| *slot));
        }
        if found.is_empty() && self.is_covered_by(slots) {
            self.shard.wake_times.none_before.store(self.applied.applied.index.0 + 1, Relaxed);
        }
        Ok(found)
    }

    /// Whether [`slots_with_deadlines`](Self::slots_with_deadlines) has found none in this very state.
    #[doc(hidden)]
    pub fn has_no_deadlines(&self) -> bool {
        self.shard.wake_times.none_before.load(Relaxed) == self.applied.applied.index.0 + 1
    }
}
