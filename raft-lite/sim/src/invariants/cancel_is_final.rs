//! A merge that was cancelled in the target's log is never carried out after: its source
//! goes on by itself as soon as it was (tikv#8034 is what happens otherwise). Nor is a deletion
//! that was cancelled.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{MergeId, ShardChange};
use raft_lite::Index;

#[derive(Default)]
pub(crate) struct CancelIsFinal {
    /// Where the target's log has each merge's first cancel, and its absorb.
    cancelled: BTreeMap<MergeId, Index>,
    absorbed: BTreeMap<MergeId, Index>,
    /// The numbers that an `Unfreeze` has ended.
    unfrozen: BTreeSet<MergeId>,
}

impl CancelIsFinal {
    /// A change took effect at an index of its group's log.
    pub(crate) fn check(&mut self, at: Index, change: &ShardChange) {
        let merge = match change {
            ShardChange::Cancel { merge, .. } => {
                let first = self.cancelled.entry(*merge).or_insert(at);
                *first = at.min(*first);
                merge
            }
            ShardChange::Absorb { merge, .. } => {
                let first = *self.absorbed.entry(*merge).or_insert(at);
                assert_eq!(first, at, "{merge:?} absorbs twice");
                merge
            }
            ShardChange::Unfreeze { merge } => {
                self.unfrozen.insert(*merge);
                return;
            }
            ShardChange::Retire { deletion, .. } => {
                assert!(!self.unfrozen.contains(deletion), "{deletion:?} was cancelled");
                return;
            }
            _ => return,
        };
        if let (Some(cancelled), Some(absorbed)) =
            (self.cancelled.get(merge), self.absorbed.get(merge))
        {
            panic!("{merge:?} was cancelled at {cancelled} and carried out at {absorbed}");
        }
    }

    /// Whether a cancel of the merge took effect.
    pub(crate) fn is_cancelled(&self, merge: MergeId) -> bool {
        self.cancelled.contains_key(&merge)
    }

    /// Whether its absorb did, on some replica.
    pub(crate) fn is_absorbed(&self, merge: MergeId) -> bool {
        self.absorbed.contains_key(&merge)
    }
}
