//! A shard takes part in one merge at a time and changes in no other way until that merge has ended
//! in the shard's own log. A merge that has ended there never begins again.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{MergeId, ShardChange};
use raft_lite::{GroupId, Index};

use crate::machine::EntryId;

/// A shard's role in a merge or deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Nothing,
    Target(MergeId),
    Source(MergeId),
    Closed(MergeId),
    Deletion,
}

#[derive(Default)]
pub(crate) struct OneMergeAtATime {
    /// The index of each shard's latest change, and its role since then.
    parts: BTreeMap<GroupId, (Index, Part)>,
    ended: BTreeSet<(GroupId, MergeId)>,
}

impl OneMergeAtATime {
    /// Checks an applied shard change; `None` stands for a membership change.
    pub(crate) fn check(&mut self, entry: EntryId, change: Option<&ShardChange>) {
        let EntryId { group, index, .. } = entry;
        let (seen, part) = self.parts.entry(group).or_default();
        if index <= *seen {
            // Another replica was the first to apply it.
            return;
        }
        let after = after(*part, change);
        let Some(after) = after else { panic!("group {group}, {part:?}, went through {change:?}") };
        if let Part::Target(merge) | Part::Source(merge) | Part::Closed(merge) = after {
            let is_new = !self.ended.contains(&(group, merge));
            assert!(is_new, "{merge:?} has ended in group {group} and begins again");
        }
        if let Some(merge) = change.and_then(ended_by) {
            self.ended.insert((group, merge));
        }
        (*seen, *part) = (index, after);
    }
}

/// A shard's role after a change; `None` if the change must not take effect.
fn after(before: Part, change: Option<&ShardChange>) -> Option<Part> {
    use ShardChange::{Absorb, Cancel, Close, Freeze, Prepare, Retire, Unfreeze};
    match (before, change) {
        (Part::Nothing, Some(Prepare { merge, .. })) => Some(Part::Target(*merge)),
        (Part::Nothing, Some(Freeze { merge, .. })) => Some(Part::Source(*merge)),
        (Part::Nothing, Some(Close { deletion })) => Some(Part::Closed(*deletion)),
        (Part::Nothing, Some(Retire { .. })) => Some(Part::Deletion),
        (Part::Nothing, Some(Absorb { .. })) => None,
        (Part::Nothing, _) => Some(Part::Nothing),
        (Part::Target(own), Some(Absorb { merge, .. } | Cancel { merge, .. })) => {
            (own == *merge).then_some(Part::Nothing)
        }
        (Part::Source(own) | Part::Closed(own), Some(Unfreeze { merge })) => {
            (own == *merge).then_some(Part::Nothing)
        }
        _ => None,
    }
}

/// The merge that a change ends, or keeps from beginning.
fn ended_by(change: &ShardChange) -> Option<MergeId> {
    match change {
        ShardChange::Absorb { merge, .. }
        | ShardChange::Cancel { merge, .. }
        | ShardChange::Unfreeze { merge } => Some(*merge),
        _ => None,
    }
}
