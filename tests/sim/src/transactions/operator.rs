//! Splits, merges and rebuilds, between any two steps of a transaction.

use std::collections::BTreeSet;

use prost::Message;
use raft_kv_topology::{
    ApplyState, LastKnown, MergeId, ShardChange, ShardDescriptor, ShardRecord, Slot, SlotRange,
    Surroundings, normalized,
    transaction::{HOME_KEY, Host},
};
use raft_lite::{GroupId, ReplicaId};
use rand::RngExt;

use super::World;

impl Surroundings for World {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.newest(group).map(|shard| (*shard.record).clone())
    }

    fn last_removed(&self, _: GroupId) -> Option<ReplicaId> {
        None
    }

    fn is_empty(&self, _: &ShardDescriptor) -> Result<bool, String> {
        Ok(false)
    }
}

impl World {
    pub(super) fn operate(&mut self) {
        match self.rng.random_range(0..6) {
            0..3 => self.split(),
            3 => self.merge(),
            _ => self.rebuild(),
        }
    }

    /// False if it is refused.
    fn change(&mut self, group: GroupId, change: ShardChange) -> bool {
        let before = self.newest(group).unwrap().at_next_entry(self.now_ms);
        let Ok(changed) = change.applied_to(&before.record, before.state, self).unwrap() else {
            return false;
        };
        let mut after = before.with(changed.record, changed.state);
        if let Some((source, _)) = changed.absorbed {
            let source = self.logs.remove(&source).unwrap().pop().unwrap();
            self.summary.merges_under_locks += u64::from(source.has_locks());
            for slot in source.owned().map(|slot| slot.0 as usize) {
                after.slots[slot] = source.slots[slot].clone();
            }
        }
        if let Some((record, state)) = changed.child {
            self.summary.splits_under_locks += u64::from(before.has_locks());
            self.append(before.with(record, state));
        }
        self.append(after);
        self.then(World::learn_routes);
        true
    }

    /// The child takes any slots, so one shard can have several parts of a transaction.
    pub(super) fn split(&mut self) {
        let (parent, child) = (self.random_replica(0), GroupId(self.next_id()));
        let slots = parent.owned().filter(|_| self.rng.random());
        let slots = normalized(slots.map(|start| SlotRange { start, end: Slot(start.0 + 1) }));
        self.change(parent.record.group, ShardChange::Split { child, name: String::new(), slots });
    }

    fn merge(&mut self) {
        let records = [(); 2].map(|()| self.random_replica(0).record);
        let [source, target] = records.each_ref().map(|record| record.group);
        if source == target || !records.iter().all(|record| record.may_change()) {
            return;
        }
        let nodes = BTreeSet::from_iter(records[0].nodes.values().cloned());
        let merge = MergeId(self.next_id());
        assert!(self.change(target, ShardChange::Prepare { merge, nodes: nodes.clone() }));
        assert!(self.change(source, ShardChange::Freeze { merge, target, nodes }));
        let frozen_at = self.newest(source).unwrap().state.applied.index;
        self.then(move |world| {
            assert!(world.change(target, ShardChange::Absorb { merge, source, frozen_at }));
        });
    }

    /// Gives a shard's slots to a new group, without their fences.
    fn rebuild(&mut self) {
        let survivor = self.random_replica(if self.climate.loses_writes { 10 } else { 0 });
        let mut record = self.shard(survivor.record.group).unwrap();
        if !record.may_change() || record.epoch != survivor.record.epoch {
            return;
        }
        self.logs.remove(&record.group);
        let ApplyState { applied, time_ms, .. } = survivor.state;
        let known = LastKnown { index: record.shown_index(applied.index), time_ms };
        record.shard.group = GroupId(self.next_id());
        record.shard.index_base = known.next_index_base(self.now_ms);
        record.shard.lineage.generation =
            record.lineage.generation.next(self.now_ms, self.rng.random());
        let mut rebuilt = survivor.with(record, ApplyState { time_ms, ..ApplyState::INITIAL });
        for slot in survivor.owned() {
            let mut home = survivor.home(slot);
            self.summary.lost_fences += u64::from(home.fence != 0);
            home.fence = 0;
            rebuilt.set(slot, HOME_KEY, Some(&home.encode_to_vec()));
        }
        self.append(rebuilt);
        self.then(World::learn_routes);
    }
}
