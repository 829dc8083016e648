//! Of all changes that were proposed at one epoch of a shard, at most one takes effect: each was
//! decided for the shard as it was then, without the others (CockroachDB and TiKV compare region
//! epochs for the same reason).

use std::collections::BTreeMap;

use raft_lite::{Epoch, GroupId, Index};

use crate::machine::EntryId;

#[derive(Default)]
pub(crate) struct OneChangeAnEpoch {
    /// The change that took effect, for each epoch at which one was proposed.
    changes: BTreeMap<(GroupId, Option<Epoch>), Index>,
}

impl OneChangeAnEpoch {
    /// A change of a shard or its members took effect.
    pub(crate) fn check(&mut self, entry: EntryId) {
        let EntryId { group, index, epoch } = entry;
        let first = *self.changes.entry((group, epoch)).or_insert(index);
        assert_eq!(
            first, index,
            "two changes of group {group} took effect that were proposed at epoch {epoch:?}"
        );
    }
}
