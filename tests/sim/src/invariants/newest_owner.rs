//! Among all shards that ever owned a slot, the current owner has the highest epoch, so records may
//! arrive in any order. A split's child starts above its parent's epoch, and a merge's target moves
//! above its source's.
//!
//! A shard created from unowned slots starts empty. This requires that the previous owner was
//! deleted; otherwise data would be lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_topology::{KeyspaceId, ShardChange, ShardRecord, Slot, SlotRange};
use raft_lite::{Epoch, GroupId, Index};

use crate::machine::EntryId;

#[derive(Default)]
pub(crate) struct NewestOwner {
    /// The split entry that created each child group.
    born: BTreeMap<GroupId, (GroupId, Index)>,
    deleted: BTreeSet<GroupId>,
    /// The highest epoch that was seen of each shard.
    epochs: BTreeMap<GroupId, Epoch>,
    /// The newest owner of each slot, and its highest epoch as such.
    owners: BTreeMap<(KeyspaceId, Slot), (GroupId, Epoch)>,
}

impl NewestOwner {
    /// A change of a shard took effect.
    pub(crate) fn note(&mut self, entry: EntryId, change: &ShardChange) {
        match change {
            ShardChange::Split { child, .. } => {
                let split = (entry.group, entry.index);
                let first = *self.born.entry(*child).or_insert(split);
                assert_eq!(first, split, "group {child} was made by two splits");
            }
            ShardChange::Retire { .. } => {
                self.deleted.insert(entry.group);
            }
            _ => {}
        }
    }

    /// To be called with all replicas of a node when a record changed.
    pub(crate) fn check(&mut self, records: &[Arc<ShardRecord>]) {
        // A closed shard has accepted no command, and may never open.
        for record in records.iter().filter(|record| !record.is_closed()) {
            let (group, epoch) = (record.group, record.epoch);
            let seen = self.epochs.entry(group).or_default();
            if epoch <= *seen {
                // A replica that lags behind, or has caught up.
                continue;
            }
            *seen = epoch;
            let came_by_change = self.born.contains_key(&group) || !record.absorbed.is_empty();
            for slot in record.slots.iter().flat_map(SlotRange::slots) {
                let slot = (record.keyspace.id, slot);
                let (before, until) = *self.owners.entry(slot).or_insert((group, epoch));
                let is_right = match came_by_change {
                    _ if before == group => true,
                    true => epoch > until,
                    false => self.deleted.contains(&before),
                };
                assert!(
                    is_right,
                    "{slot:?} came to group {group} at epoch {epoch}; group {before} had it at \
                     {until}, deleted: {}",
                    self.deleted.contains(&before)
                );
                self.owners.insert(slot, (group, epoch));
            }
        }
    }
}
