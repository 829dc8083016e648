//! A merge that was cancelled in the target's log never commits later, because its source resumes
//! serving after the cancellation (see tikv#8034). Nor does a cancelled deletion.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{MergeId, ShardChange};
use raft_lite::Index;

#[derive(Default)]
pub(crate) struct CancelIsFinal {
    /// The numbers that a `Cancel` or an `Unfreeze` has ended.
    cancelled: BTreeSet<MergeId>,
    /// Where the target's log has each merge's absorb.
    absorbed: BTreeMap<MergeId, Index>,
}

impl CancelIsFinal {
    /// A change took effect at an index of its group's log.
    pub(crate) fn check(&mut self, at: Index, change: &ShardChange) {
        let merge = match change {
            ShardChange::Cancel { merge, .. } | ShardChange::Unfreeze { merge } => {
                self.cancelled.insert(*merge);
                merge
            }
            ShardChange::Absorb { merge, .. } => {
                let first = *self.absorbed.entry(*merge).or_insert(at);
                assert_eq!(first, at, "{merge:?} absorbs twice");
                merge
            }
            ShardChange::Retire { deletion, .. } => {
                assert!(!self.is_cancelled(*deletion), "{deletion:?} was cancelled");
                return;
            }
            _ => return,
        };
        let is_both = self.is_cancelled(*merge) && self.is_absorbed(*merge);
        assert!(!is_both, "{merge:?} was cancelled and carried out, the later at {at}: {change:?}");
    }

    /// Whether the merge has ended without effect. A target that was deleted cancels nothing: its
    /// source unfreezes all the same.
    pub(crate) fn is_cancelled(&self, merge: MergeId) -> bool {
        self.cancelled.contains(&merge)
    }

    /// Whether any replica has applied the merge's absorb.
    pub(crate) fn is_absorbed(&self, merge: MergeId) -> bool {
        self.absorbed.contains_key(&merge)
    }
}
