//! Each position in a slot's history holds one write, whichever group and node applied it. Two
//! groups that accepted writes for a slot concurrently would fill the same position. This is state
//! machine safety (Raft paper, figure 3) across groups.
//!
//! The index that plugins see never decreases for a slot, even across shards, because plugins
//! derive versions from it.

use std::collections::BTreeMap;

use crate::{keyspaces::KeyspaceSlot, machine::Place};

#[derive(Default)]
pub(crate) struct SlotAgreement {
    /// The number of each write, and the index that it was shown.
    writes: BTreeMap<(KeyspaceSlot, Place), (u64, u64)>,
}

impl SlotAgreement {
    pub(crate) fn check(&mut self, slot: KeyspaceSlot, place: Place, write: (u64, u64)) {
        let before = self.writes.range((slot, Place::default())..(slot, place)).next_back();
        if let Some((_, (_, shown))) = before {
            assert!(*shown <= write.1, "slot {slot:?} was shown index {shown} before {}", write.1);
        }
        let first = *self.writes.entry((slot, place)).or_insert(write);
        assert_eq!(first, write, "slot {slot:?} has two writes at {place:?}");
    }

    /// All writes that took effect, and their places.
    pub(crate) fn all(&self) -> impl Iterator<Item = (KeyspaceSlot, Place, u64)> {
        self.writes.iter().map(|((slot, place), (number, _))| (*slot, *place, *number))
    }
}
