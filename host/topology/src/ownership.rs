//! The rule of slot ownership, for combining records of different ages.
//!
//! Of all shards that ever owned a slot, the one with the highest epoch owns it. So an older
//! record's claim is no conflict, and the order in which records arrive does not matter.

use raft_lite::{GroupId, planted};

use crate::{
    meta::{MetaState, Table},
    record::{ShardDescriptor, ShardRecord},
    slots::{SlotRange, normalized, overlap, without},
};

/// Enters a shard's newest record among those of the others; each slot keeps one owner at most.
///
/// `released` has the slots that earlier records of the same batch have left without an owner.
pub(crate) fn enter(
    shards: &mut Table<GroupId, ShardDescriptor>,
    record: ShardDescriptor,
    released: &mut Vec<SlotRange>,
) {
    // Most records gain no slots, and a split's child gains its parent's. Those need no search for other owners.
    let own = shards.get(&record.group).map(|known| known.slots.as_slice()).unwrap_or_default();
    let uncontested = normalized(released.iter().chain(own).copied());
    *released = without(&uncontested, &record.slots);
    if without(&record.slots, &uncontested).is_empty() {
        return shards.insert(record.group, record);
    }
    let mut slots = record.slots.clone();
    let is_rival = |other: &ShardDescriptor| {
        other.group != record.group && overlap(&other.slots, &record.slots)
    };
    for other in shards.values_mut_where(is_rival) {
        if other.epoch < record.epoch {
            other.slots = without(&other.slots, &record.slots);
        } else {
            slots = without(&slots, &other.slots);
        }
    }
    shards.insert(record.group, ShardDescriptor { slots, ..record });
}

impl MetaState {
    /// The shards as they are for a node with this copy of the state and these replicas, whose
    /// records are often newer.
    pub fn shards_seen_with<'a>(
        &self,
        replicas: impl IntoIterator<Item = &'a ShardRecord>,
    ) -> Table<GroupId, ShardDescriptor> {
        let (mut shards, mut released) = (self.shards.clone(), Vec::new());
        for own in replicas {
            let is_older = shards.get(&own.group).is_some_and(|known| known.epoch >= own.epoch);
            if is_older || self.is_gone(own) {
                continue;
            }
            for source in &own.absorbed {
                shards.remove(source);
            }
            enter(&mut shards, own.shard.clone(), &mut released);
        }
        shards
    }
}

/// The given slots that no local replica owns. Their data must be deleted.
pub fn unowned<'a>(
    slots: impl IntoIterator<Item = SlotRange>,
    here: impl IntoIterator<Item = &'a ShardRecord>,
) -> Vec<SlotRange> {
    let here = here.into_iter().filter(|_| !planted("data of another owner is wiped"));
    let owned = here.flat_map(|record| record.slots.iter().copied());
    without(&normalized(slots), &normalized(owned))
}

#[cfg(test)]
mod tests {
    use raft_lite::{Epoch, ReplicaId};

    use super::*;
    use crate::slots::Slot;

    fn record(group: u64, epoch: u64, slots: (u32, u32)) -> ShardRecord {
        let slots = vec![SlotRange { start: Slot(slots.0), end: Slot(slots.1) }];
        let (group, epoch) = (GroupId(group), Epoch(epoch));
        ShardDescriptor { group, epoch, slots, ..ShardDescriptor::default() }
            .into_record(ReplicaId(1))
    }

    #[test]
    fn a_node_that_applied_a_split_or_a_merge_goes_by_it_before_the_cluster_has_heard_of_it() {
        let mut copy = MetaState { slots: 8, next_group: GroupId(3), ..MetaState::default() };
        copy.shards =
            [record(1, 1, (0, 4)), record(2, 4, (4, 8))].map(|r| (r.group, r.shard)).into();
        let owner = |own: &[ShardRecord], slot| {
            let shards = copy.shards_seen_with(own);
            let mut owners = shards.values().filter(|shard| shard.owns(Slot(slot)));
            let owner = owners.next().map(|shard| shard.group.0);
            assert!(owners.next().is_none(), "slot {slot} has two owners");
            owner
        };
        // The split made a group that this copy has no number for yet.
        let split = [record(1, 2, (0, 2)), record(3, 2, (2, 4))];
        assert_eq!([1, 2, 4].map(|slot| owner(&split, slot)), [Some(1), Some(3), Some(2)]);
        let mut merged = [record(1, 5, (0, 8))];
        merged[0].shard.absorbed = vec![GroupId(2)];
        assert_eq!([1, 4].map(|slot| owner(&merged, slot)), [Some(1), Some(1)]);
        // A lagging replica regains no slots.
        let lagging = [record(2, 3, (0, 8))];
        assert_eq!([1, 4].map(|slot| owner(&lagging, slot)), [Some(1), Some(2)]);
    }

    #[test]
    fn a_batch_of_records_has_the_result_of_one_record_at_a_time() {
        let ranges = [(0, 2), (0, 4), (2, 4), (2, 6), (4, 8)];
        let all = Vec::from_iter((1..4).flat_map(|group| ranges.map(|slots| (group, slots))));
        for choice in 0..all.len().pow(3) {
            let start = [record(1, 2, (0, 4)), record(2, 4, (4, 8))].map(|r| (r.group, r.shard));
            let (mut together, mut released) = (Table::from(start), Vec::new());
            let mut apart = together.clone();
            for (place, epoch) in (0..).zip([3, 5, 3]) {
                let (group, slots) = all[choice / all.len().pow(place) % all.len()];
                enter(&mut together, record(group, epoch, slots).shard, &mut released);
                enter(&mut apart, record(group, epoch, slots).shard, &mut Vec::new());
            }
            assert_eq!(together, apart, "choice {choice}");
        }
    }

    #[test]
    fn slots_are_unowned_that_no_replica_here_has() {
        let here = [record(1, 1, (0, 2)), record(2, 1, (4, 6))];
        let slots = record(3, 1, (1, 8)).shard.slots;
        let left = unowned(slots, &here);
        let ranges: Vec<_> = left.iter().map(|range| (range.start.0, range.end.0)).collect();
        assert_eq!(ranges, [(2, 4), (6, 8)]);
    }
}
