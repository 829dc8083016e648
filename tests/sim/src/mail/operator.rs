//! Splits, merges, activations, backups, restores, rebuilds, drops and retries.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{
    ApplyState, KeyspaceId, MergeId, Phase, ShardChange, ShardDescriptor, ShardRecord, Slot,
    SlotRange, Surroundings, first_replica,
    mail::{Mend, MendAction, Order},
};
use raft_lite::{GroupId, Membership, NodeId, ReplicaId};
use rand::{RngExt, seq::IteratorRandom};

use super::{
    NAMES, World,
    bank::{NEWEST, WITHOUT_ORIGIN, id_of},
};

const NODE: &str = "node";

pub fn slots_of(shard: &ShardDescriptor) -> impl Iterator<Item = Slot> {
    shard.slots.iter().flat_map(|range| range.start.0..range.end.0).map(Slot)
}

impl Surroundings for World {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.shards.iter().find(|shard| shard.group == group).cloned()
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
        self.finish_merge();
        let shard = crate::pick(&mut self.rng, &self.shards).clone();
        match self.rng.random_range(0..24) {
            0..3 => self.split(&shard),
            3..6 => self.begin_merge(&shard),
            6..9 => self.activate(shard.group),
            9..12 => self.cut = self.slots.clone(),
            12 => {
                (0..NAMES.len()).for_each(|place| self.restore(place));
                self.summary.restored_cuts += 1;
            }
            13 if self.climate.loses_writes => {
                let place = self.rng.random_range(0..NAMES.len());
                self.restore(place);
                self.excuse_loss(&self.shards.last().unwrap().clone());
            }
            14 if self.climate.loses_writes => {
                self.go_back(shard.shard.clone());
                self.excuse_loss(&shard);
            }
            15.. if self.climate.mends => self.mend(),
            _ => {}
        }
    }

    /// False if it is refused.
    fn change(&mut self, group: GroupId, change: ShardChange) -> bool {
        let changed = change.applied_to(&self.shard(group).unwrap(), ApplyState::INITIAL, self);
        let Ok(changed) = changed.unwrap() else { return false };
        let absorbed = changed.absorbed.map(|(source, _)| source);
        self.shards.retain(|shard| shard.group != group && Some(shard.group) != absorbed);
        self.shards.push(changed.record);
        self.shards.extend(changed.child.map(|(child, _)| child));
        true
    }

    fn split(&mut self, shard: &ShardRecord) {
        let start = slots_of(shard).choose(&mut self.rng).unwrap();
        let (child, slots) =
            (GroupId(self.next_id()), vec![SlotRange { start, end: Slot(start.0 + 1) }]);
        self.change(shard.group, ShardChange::Split { child, name: String::new(), slots });
    }

    /// The source stays frozen until the operator's next step.
    fn begin_merge(&mut self, shard: &ShardRecord) {
        let (target, merge) = (shard.group, MergeId(self.next_id()));
        let fits = |it: &&ShardRecord| {
            it.group != target && (it.keyspace, it.plugin) == (shard.keyspace, shard.plugin)
        };
        let Some(source) = self.shards.iter().find(fits).map(|it| it.group) else { return };
        let nodes = BTreeSet::from([NODE.to_owned()]);
        assert!(self.change(target, ShardChange::Prepare { merge, nodes: nodes.clone() }));
        assert!(self.change(source, ShardChange::Freeze { merge, target, nodes }));
    }

    pub(super) fn finish_merge(&mut self) {
        let frozen = self.shards.iter().find(|shard| shard.is_frozen());
        if let Some((source, Phase::Frozen(frozen))) =
            frozen.map(|shard| (shard.group, shard.phase))
        {
            let absorb =
                ShardChange::Absorb { merge: frozen.merge, source, frozen_at: frozen.index };
            assert!(self.change(frozen.target, absorb));
            self.summary.merged_outboxes += 1;
        }
    }

    fn activate(&mut self, group: GroupId) {
        let plugin = [self.rng.random_range(NEWEST..=WITHOUT_ORIGIN); _];
        let (allowance, config) = Default::default();
        self.change(
            group,
            ShardChange::Activate { plugin, allowance, config, force: true, restores: None },
        );
    }

    /// Deletes a keyspace, and restores the cut into a new one with its name and slots.
    pub(super) fn restore(&mut self, place: usize) {
        self.keyspaces[place].id = KeyspaceId(self.next_id());
        let keyspace = self.keyspaces[place];
        self.go_back(ShardDescriptor {
            keyspace,
            slots: vec![keyspace.range()],
            ..Default::default()
        });
    }

    /// Gives these slots to a new group, with their data of the cut.
    fn go_back(&mut self, mut shard: ShardDescriptor) {
        for slot in slots_of(&shard) {
            self.slots[slot.0 as usize] = self.cut[slot.0 as usize].clone();
            self.shards.retain(|other| !other.owns(slot));
            self.couriers.retain(|courier| !courier.shard.owns(slot));
        }
        shard.group = GroupId(self.next_id());
        let replica = first_replica(shard.group);
        shard.membership = Membership::of_voters([(replica, NodeId(1))].into());
        shard.nodes = BTreeMap::from([(NodeId(1), NODE.to_owned())]);
        shard.lineage.generation = shard.lineage.generation.next(self.last_id, self.rng.random());
        self.shards.push(shard.into_record(replica));
    }

    /// Later messages have the whole guarantee again.
    fn excuse_loss(&mut self, shard: &ShardDescriptor) {
        for transfer in &mut self.transfers {
            transfer.excuses.source_lost |= shard.owns(transfer.from.slot);
            transfer.excuses.target_lost |= shard.owns(transfer.to.slot);
        }
        self.summary.losses_of_writes += 1;
    }

    fn mend(&mut self) {
        use MendAction::{DropDead, DropWaiting, ForceRetry, Retry};
        let action = *crate::pick(
            &mut self.rng,
            &[DropWaiting, DropWaiting, Retry, Retry, ForceRetry, DropDead],
        );
        let slots = self.slots.iter();
        let letter = match action {
            DropWaiting => slots.flat_map(|slot| slot.waiting.values()).choose(&mut self.rng),
            _ => slots
                .flat_map(|slot| slot.dead.values())
                .map(|dead| &dead.letter)
                .choose(&mut self.rng),
        };
        let Some(letter) = letter else { return };
        let transfer = &mut self.transfers[id_of(&letter.payload)];
        transfer.excuses.dropped |= action == DropWaiting;
        transfer.excuses.discarded |= action == DropDead;
        transfer.excuses.retried |= matches!(action, Retry | ForceRetry);
        transfer.excuses.forced |= action == ForceRetry;
        let (slot, order) = (transfer.from.slot, Order::Mend(Mend::of(letter, action)));
        self.propose(slot, order, None);
    }
}
