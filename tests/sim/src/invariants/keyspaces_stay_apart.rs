//! No command, split, merge or creation crosses keyspaces, also when slots are reused. A later keyspace owns
//! a slot at a higher epoch than all earlier ones. And a keyspace with data is deleted only by force.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_topology::{
    KeyspaceId, ShardRecord, Slot, SlotRange,
    meta::{MetaState, OperationKind},
    overlap, without,
};
use raft_lite::{Epoch, GroupId};

#[derive(Default)]
pub(crate) struct KeyspacesStayApart {
    /// The slots of each keyspace that there ever was.
    ranges: BTreeMap<KeyspaceId, SlotRange>,
    groups: BTreeMap<GroupId, KeyspaceId>,
    /// The keyspace that each command is meant for, by the command's number.
    commands: BTreeMap<u64, KeyspaceId>,
    /// The highest epoch at which each keyspace has owned a slot.
    epochs: BTreeMap<Slot, BTreeMap<KeyspaceId, Epoch>>,
    written: BTreeSet<KeyspaceId>,
    /// Keyspaces whose data an operator has given up, wholly or in part.
    given_up: BTreeSet<KeyspaceId>,
}

impl KeyspacesStayApart {
    /// To be called with each version of meta.
    pub(crate) fn check_meta(&mut self, meta: &MetaState) {
        let mut taken = Vec::new();
        for keyspace in meta.all_keyspaces().map(|row| row.keyspace) {
            let (id, range) = (keyspace.id, keyspace.range());
            assert_eq!(*self.ranges.entry(id).or_insert(range), range, "keyspace {id} has moved");
            assert!(!overlap(&taken, &[range]), "keyspace {id} shares slots with another");
            taken.push(range);
        }
        self.given_up.extend(meta.operations.values().filter_map(|it| match &it.kind {
            OperationKind::DeleteKeyspace(delete) if delete.force => Some(delete.keyspace),
            OperationKind::Delete(delete) if delete.force => {
                self.groups.get(&delete.group).copied()
            }
            _ => None,
        }));
        for id in self.written.difference(&self.given_up) {
            assert!(!meta.has_keyspace_ended(*id), "keyspace {id} has lost its data without force");
        }
    }

    /// To be called with all replicas of a node when a record changed.
    pub(crate) fn check_records(&mut self, records: &[Arc<ShardRecord>]) {
        for record in records {
            let (group, id) = (record.group, record.keyspace.id);
            let first = *self.groups.entry(group).or_insert(id);
            let foreign = without(&record.slots, &[self.ranges[&id]]);
            assert!(
                first == id && foreign.is_empty(),
                "group {group} crosses keyspaces: {record:?}"
            );
            for slot in record.slots.iter().flat_map(SlotRange::slots) {
                let owners = self.epochs.entry(slot).or_default();
                let highest = owners.entry(id).or_default();
                *highest = record.epoch.max(*highest);
                assert!(owners.values().is_sorted_by(|a, b| a < b), "{slot:?} has {owners:?}");
            }
        }
    }

    pub(crate) fn note_command(&mut self, number: u64, meant_for: KeyspaceId) {
        self.commands.insert(number, meant_for);
    }

    /// A command took effect in a keyspace.
    pub(crate) fn check_write(&mut self, number: u64, id: KeyspaceId) {
        assert_eq!(self.commands[&number], id, "command {number} crosses keyspaces");
        self.written.insert(id);
    }

    /// The slots that any keyspace has had.
    pub(crate) fn all_slots(&self) -> impl Iterator<Item = Slot> {
        self.epochs.keys().copied()
    }

    /// The number of keyspaces that were written to in the slots of an earlier one with data.
    pub(crate) fn reuses(&self) -> usize {
        let meet = |a, b| overlap(&[self.ranges[a]], &[self.ranges[b]]);
        self.written
            .iter()
            .filter(|id| self.written.range(..**id).any(|old| meet(old, *id)))
            .count()
    }
}
