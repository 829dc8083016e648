//! A node's stored state: each replica's record and apply state, and each slot's data, which
//! belongs to the slot's current owner. The rules of `raft-kv-topology` decide all transitions.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use raft_kv_topology::{
    ApplyState, Changed, Installed, Refusal, ShardChange, ShardDescriptor, ShardRecord, Slot,
    SlotRange, Surroundings, bars_founding, check_key, gets_back, install, unowned,
};
use raft_lite::{
    ApplyError, Command, CommandFailure, CommandOutcome, Effects, Entry, EntryKind, Epoch,
    GroupDescriptor, GroupId, INITIAL_POSITION, MembershipChange, Rejection, ReplicaId,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{EntryId, Event, number_of};

/// A position in a slot's history: the index at which its data was created, and the number of
/// writes since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) created: u64,
    pub(crate) writes: u64,
}

impl Place {
    fn encode(self) -> Bytes {
        [self.created, self.writes].iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    /// The place that a write was given.
    pub(crate) fn decode(mut bytes: Bytes) -> Self {
        let writes = bytes.split_off(8);
        Place { created: number_of(&bytes), writes: number_of(&writes) }
    }
}

/// A slot's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) place: Place,
    /// Over the numbers of all its commands, in their order.
    pub(crate) hash: u64,
    /// The response and deadline of each retryable command, for deduplication.
    answered: BTreeMap<u64, (Place, u64)>,
}

/// The hash of a slot's data after one more command.
pub(crate) fn after_write(hash: u64, number: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), hash)
}

/// Whether a shard's plugin asks for routing keys: one of the two that storms activate does.
pub(crate) fn takes_key(record: &ShardRecord) -> bool {
    record.plugin == [1; 32]
}

#[derive(Clone)]
pub(super) struct Replica {
    pub(super) record: Arc<ShardRecord>,
    pub(super) state: ApplyState,
}

impl Replica {
    fn new((record, state): (ShardRecord, ApplyState)) -> Self {
        Replica { record: Arc::new(record), state }
    }
}

#[derive(Clone, Default)]
pub(super) struct Stored {
    pub(super) replicas: BTreeMap<GroupId, Replica>,
    /// Tombstones: the newest removed replica of each group.
    pub(super) removed: BTreeMap<GroupId, ReplicaId>,
    pub(super) data: BTreeMap<u32, Arc<Content>>,
    /// Quarantined replicas.
    pub(super) fenced: BTreeMap<GroupId, (ReplicaId, String)>,
}

impl Surroundings for Stored {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.replicas.get(&group).map(|replica| (*replica.record).clone())
    }

    fn last_removed(&self, group: GroupId) -> Option<ReplicaId> {
        self.removed.get(&group).copied()
    }

    fn is_empty(&self, record: &ShardDescriptor) -> Result<bool, String> {
        let mut data = self.data.iter().filter(|(slot, _)| record.owns(Slot(**slot)));
        Ok(data.all(|(_, content)| content.place.writes == 0))
    }
}

/// The results of an entry other than stored state.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) effects: Effects,
    pub(super) events: Vec<Event>,
}

impl Stored {
    pub(super) fn records(&self) -> impl Iterator<Item = &ShardRecord> {
        self.replicas.values().map(|replica| &*replica.record)
    }

    pub(super) fn descriptors(&self) -> Vec<GroupDescriptor> {
        let descriptor = |replica: &Replica| {
            let descriptor = replica.record.group_descriptor(replica.state.applied);
            let fence = self.fenced.get(&descriptor.group);
            let fence = fence.filter(|(fenced, _)| *fenced == descriptor.replica);
            GroupDescriptor { halted: fence.map(|(_, reason)| reason.clone()), ..descriptor }
        };
        self.replicas.values().map(descriptor).collect()
    }

    /// Deletes the data of those `slots` that no local replica owns.
    fn wipe(&mut self, slots: &[SlotRange]) {
        for range in unowned(slots.iter().copied(), self.records()) {
            self.data.retain(|slot, _| !range.contains(Slot(*slot)));
        }
    }

    fn bury(&mut self, group: GroupId, replica: ReplicaId) {
        self.replicas.remove(&group);
        self.removed.insert(group, replica);
    }

    /// Applies a group's next entry.
    pub(super) fn apply(
        &mut self,
        group: GroupId,
        entry: &Entry,
        outcome: &mut Outcome,
    ) -> Result<(), ApplyError> {
        let replica = self.replicas.get(&group).ok_or_else(|| no_replica(group))?;
        let (mut record, mut state) = (Arc::clone(&replica.record), replica.state);
        let (position, epoch) = (entry.position, record.epoch);
        assert_eq!(position.index, state.applied.index.next(), "entries have a gap");
        let proposed_at = (!entry.is_noop).then_some(Epoch(entry.epoch));
        let id = EntryId { group, index: position.index, epoch: proposed_at };
        if !record.local.started || record.local.applied_by_snapshot {
            record = Arc::new(record.in_service());
        }
        state.applied = position;
        state.state_hash = fold(state.state_hash, position.index.0);
        state.time_ms = record.time_after(state.time_ms, Epoch(entry.epoch), entry.time_ms);
        if let Some(change) = &entry.membership {
            let (after, came) = change_members(&record, Epoch(entry.epoch), change);
            outcome.effects.outcomes.push(came);
            record = after.map_or(record, |after| {
                outcome.events.push(Event::Moved(id, change.clone()));
                Arc::new(after)
            });
        } else if entry.kind == EntryKind::Structural as i32 {
            let (after, came) = self.change(&record, state, (id, entry), outcome)?;
            outcome.effects.outcomes.push(came);
            if let Some((after, then)) = after {
                (record, state) = (Arc::new(after), then);
            }
        } else {
            for command in &entry.commands {
                let came = match self.write(&record, &state, command, outcome) {
                    Ok(place) => {
                        state.state_hash = fold(state.state_hash, place.writes);
                        CommandOutcome::Applied(place.encode())
                    }
                    Err(rejection) => {
                        state.state_hash = fold(!state.state_hash, rejection.number().into());
                        CommandOutcome::Rejected(rejection)
                    }
                };
                outcome.effects.outcomes.push(came);
            }
        }
        if record.epoch != epoch {
            outcome.effects.epochs.insert(group, record.epoch);
            state.state_hash = xxh3_64_with_seed(&record.shard.encode(), state.state_hash);
        }
        outcome.events.push(Event::Applied(id, state));
        self.replicas.insert(group, Replica { record, state });
        Ok(())
    }

    /// Executes a command unless it is a duplicate. Returns its position.
    fn write(
        &mut self,
        record: &ShardRecord,
        state: &ApplyState,
        command: &Command,
        outcome: &mut Outcome,
    ) -> Result<Place, Rejection> {
        let now_ms = record.session_time(state.time_ms);
        record.check(command, now_ms)?;
        check_key(command, takes_key(record))?;
        let number = number_of(&command.payload);
        let content = Arc::make_mut(self.data.entry(command.slot).or_default());
        content.answered.retain(|_, (_, until)| now_ms <= *until);
        if let Some((place, _)) = content.answered.get(&number) {
            return Ok(*place);
        }
        content.place.writes += 1;
        content.hash = after_write(content.hash, number);
        let place = content.place;
        if command.session != 0 {
            content.answered.insert(number, (place, command.not_after_ms));
        }
        let shown = record.shown_index(state.applied.index);
        let lacked_key = takes_key(record) && command.key.is_none();
        let slot = (record.keyspace.id, command.slot);
        outcome.events.push(Event::Wrote { slot, place, number, shown, lacked_key });
        Ok(place)
    }

    /// Applies a shard change if it is allowed. Returns the new record.
    fn change(
        &mut self,
        record: &ShardRecord,
        state: ApplyState,
        (id, entry): (EntryId, &Entry),
        outcome: &mut Outcome,
    ) -> Result<(Option<(ShardRecord, ApplyState)>, CommandOutcome), ApplyError> {
        let group = record.group;
        let fail = |message| ApplyError { group, message };
        if !record.is_current(Epoch(entry.epoch)) {
            return Ok((None, CommandOutcome::Rejected(Rejection::StaleEpoch)));
        }
        let change = ShardChange::decode(&entry.structural).map_err(fail)?;
        let changed = match change.applied_to(record, state, self).map_err(fail)? {
            Ok(changed) => changed,
            Err(refusal) => return Ok((None, refused(refusal))),
        };
        let Changed { record, state, child, absorbed, lost } = changed;
        if let Some((source, replica)) = absorbed {
            self.bury(source, replica);
            outcome.effects.gone.push((source, replica));
        }
        if let Some(child) = child {
            outcome.effects.born.push(child.0.group_descriptor(INITIAL_POSITION));
            self.replicas.insert(child.0.group, Replica::new(child));
        }
        let answer = record.encode().into();
        // Stores the new record first, because `wipe` uses it to find unowned slots.
        self.replicas.insert(group, Replica::new((record.clone(), state)));
        self.wipe(&lost);
        outcome.events.push(Event::Changed(id, change));
        Ok((Some((record, state)), CommandOutcome::Applied(answer)))
    }

    /// Stores a new shard made of unowned slots, and deletes leftover data in them.
    pub(super) fn found(&mut self, record: ShardRecord, time_ms: u64) -> Option<GroupDescriptor> {
        let was_here =
            self.removed.get(&record.group).is_some_and(|last| record.local.replica <= *last);
        if was_here || bars_founding(&record, self.records()).is_some() {
            return None;
        }
        let place = Place { created: record.index_base, writes: 0 };
        for slot in record.slots.iter().flat_map(SlotRange::slots) {
            self.data.insert(slot.0, Arc::new(Content { place, ..Content::default() }));
        }
        let descriptor = record.group_descriptor(INITIAL_POSITION);
        let state = ApplyState { time_ms, ..ApplyState::INITIAL };
        self.replicas.insert(record.group, Replica::new((record, state)));
        Some(descriptor)
    }

    /// A snapshot's effect on the local replicas; `None` if another replica owns its slots.
    pub(super) fn installed(&self, record: &ShardRecord, replica: ReplicaId) -> Option<Installed> {
        install(record.shard.clone(), replica, self.records()).ok()
    }

    pub(super) fn install(
        &mut self,
        installed: Installed,
        state: ApplyState,
        data: &BTreeMap<u32, Arc<Content>>,
    ) -> GroupDescriptor {
        let Installed { record, buried, before } = installed;
        buried.into_iter().for_each(|(group, replica)| self.bury(group, replica));
        let descriptor = record.group_descriptor(state.applied);
        self.data.retain(|slot, _| !record.owns(Slot(*slot)));
        self.data.extend(data.iter().map(|(slot, content)| (*slot, Arc::clone(content))));
        self.replicas.insert(record.group, Replica::new((record, state)));
        self.wipe(&before);
        descriptor
    }

    /// Removes a replica and the data that only it owns. Returns its record if it existed.
    pub(super) fn destroy(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
    ) -> Option<Arc<ShardRecord>> {
        let going = self.replicas.get(&group).map(|found| Arc::clone(&found.record));
        let going = going.filter(|record| record.local.replica == replica)?;
        self.bury(group, replica);
        if let Some(heir) = gets_back(&going, self.records())
            && let Some(old) = self.replicas.get_mut(&heir.group)
        {
            old.record = Arc::new(heir);
        }
        self.wipe(&going.slots);
        Some(going)
    }
}

fn fold(hash: u64, number: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), hash)
}

pub(super) fn no_replica(group: GroupId) -> ApplyError {
    ApplyError { group, message: "there is no replica".to_owned() }
}

fn refused(refusal: Refusal) -> CommandOutcome {
    let (code, message) = (refusal as u32, refusal.to_string());
    CommandOutcome::Failed(CommandFailure { kind: 0, code, message })
}

fn change_members(
    record: &ShardRecord,
    epoch: Epoch,
    change: &MembershipChange,
) -> (Option<ShardRecord>, CommandOutcome) {
    match record.with_members(epoch, change) {
        Some(after) => (Some(record.with_shard(after)), CommandOutcome::Applied(Bytes::new())),
        None => (None, CommandOutcome::Rejected(Rejection::StaleEpoch)),
    }
}
