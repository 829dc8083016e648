//! Entries proposed before a shard's time was set do not advance that time, or they would undo the
//! reset. `raft_lite::StateMachine::time_ms` requires this.

use std::collections::BTreeMap;

use raft_kv_topology::ShardChange;
use raft_lite::{Epoch, GroupId, Index};

use crate::machine::EntryId;

#[derive(Default)]
pub(crate) struct TimeStaysSet {
    /// The entries that set a shard's time, and the epoch that each was proposed at.
    set: BTreeMap<(GroupId, Index), Option<Epoch>>,
}

impl TimeStaysSet {
    /// A change of a shard took effect.
    pub(crate) fn note(&mut self, entry: EntryId, change: &ShardChange) {
        if let ShardChange::SetTime { .. } = change {
            self.set.insert((entry.group, entry.index), entry.epoch);
        }
    }

    /// An entry was applied. The shard's time was `before_ms`, and is `after_ms`.
    pub(crate) fn check(&self, entry: EntryId, before_ms: u64, after_ms: u64) {
        let EntryId { group, index, epoch } = entry;
        let mut earlier = self.set.range((group, Index(0))..(group, index));
        let Some((_, set_at)) = earlier.next_back() else { return };
        assert!(
            epoch > *set_at || before_ms == after_ms,
            "entry {index} of group {group}, proposed before the time was set, moved it from \
             {before_ms} to {after_ms}"
        );
    }
}
