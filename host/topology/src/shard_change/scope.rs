//! Which changes of different shards may be applied as one batch, with one flush.
//!
//! Each change of a batch sees the replicas as they were before the batch. So a change that asks its
//! `Surroundings` for another group has to name that group here.

use raft_lite::{ChangeScope, Entry, EntryKind};

use super::ShardChange;
use crate::{replace::ReplaceStep, restore::RestoreStep};

impl ShardChange {
    /// The groups involved in an entry that changes a shard or its members.
    pub fn scope(entry: &Entry) -> ChangeScope {
        if entry.kind == EntryKind::Membership as i32 {
            return ChangeScope::Own;
        }
        match Self::decode(&entry.structural) {
            Ok(Self::Split { child: other, .. } | Self::Absorb { source: other, .. }) => {
                ChangeScope::With(other)
            }
            Ok(
                Self::Prepare { .. }
                | Self::Freeze { .. }
                | Self::Cancel { .. }
                | Self::Unfreeze { .. }
                | Self::SetTime { .. }
                | Self::Restore { step: RestoreStep::Seal | RestoreStep::Open, .. }
                | Self::Replace(ReplaceStep::Hold | ReplaceStep::Release)
                | Self::Resume
                | Self::Retire { force: true, .. },
            ) => ChangeScope::Own,
            // A migration and a search for data may take long.
            Ok(
                Self::Activate { .. }
                | Self::Close { .. }
                | Self::Retire { force: false, .. }
                | Self::Restore { .. }
                | Self::Replace(ReplaceStep::Clear(_)),
            )
            | Err(_) => ChangeScope::Alone,
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_lite::{GroupId, Index};

    use super::*;
    use crate::{
        record::{Allowance, MergeId},
        slots::{Slot, SlotRange},
    };

    #[test]
    fn splits_and_absorbs_name_their_other_group_and_slow_changes_run_alone() {
        let scope = |change: ShardChange| {
            let (kind, structural) = (EntryKind::Structural as i32, change.encode());
            ShardChange::scope(&Entry { kind, structural, ..Entry::default() })
        };
        let (other, merge) = (GroupId(2), MergeId(7));
        let slots = vec![SlotRange { start: Slot(0), end: Slot(1) }];
        let split = ShardChange::Split { child: other, name: "b".into(), slots };
        let absorb = ShardChange::Absorb { merge, source: other, frozen_at: Index(9) };
        assert_eq!([split, absorb].map(scope), [ChangeScope::With(other); 2]);
        let (plugin, allowance) = ([1; 32], Allowance::default());
        let activate = ShardChange::Activate {
            plugin,
            allowance,
            config: Default::default(),
            force: true,
            restores: None,
        };
        let retire = ShardChange::Retire { deletion: merge, force: false };
        assert_eq!([activate, retire].map(scope), [ChangeScope::Alone; 2]);
        assert_eq!(scope(ShardChange::Unfreeze { merge }), ChangeScope::Own);
    }
}
