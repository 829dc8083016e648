//! An in-memory state machine that applies entries by the rules of `raft-kv-topology`. It crashes
//! like RocksDB without a write-ahead log: a prefix of the writes survives, consistent across all
//! groups.

mod stored;

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use raft_kv_topology::{ApplyState, ShardChange, ShardRecord, Slot};
use raft_lite::{
    ApplyError, ChangeScope, Effects, Entry, Epoch, GroupDescriptor, GroupEntries, GroupId, Index,
    MembershipChange, ReplicaId, SnapshotMeta, SnapshotReply, StateMachine, Stopped, planted,
};

use crate::keyspaces::KeyspaceSlot;
pub(crate) use stored::{Content, Place, after_write, takes_key};
use stored::{Outcome, Stored, no_replica};

/// Applying stops at this interval of entries, and the rest must be submitted again.
const STOPS_AFTER: u64 = 7;

/// An entry of a shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryId {
    pub(crate) group: GroupId,
    pub(crate) index: Index,
    /// The epoch it was proposed at; none for the empty entry of a new leader.
    pub(crate) epoch: Option<Epoch>,
}

/// An event for the invariant checkers.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// An entry was applied; the state after it.
    Applied(EntryId, ApplyState),
    /// A command took effect. `shown` is the index that a plugin is shown; `lacked_key`, whether
    /// the plugin asks for the routing key and got none.
    Wrote { slot: KeyspaceSlot, place: Place, number: u64, shown: u64, lacked_key: bool },
    /// A change of a shard took effect.
    Changed(EntryId, ShardChange),
    /// A change of members took effect.
    Moved(EntryId, MembershipChange),
    /// A merge source's replica was removed by a snapshot of the target that absorbed it.
    WentWithSnapshot,
    /// A replica was destroyed other than by an absorb. Holds its last record.
    Destroyed(Arc<ShardRecord>),
}

/// A shard's state.
#[derive(Clone)]
struct Snapshot {
    record: ShardRecord,
    state: ApplyState,
    data: BTreeMap<u32, Arc<Content>>,
}

/// The data of all snapshots of all nodes, by number.
#[derive(Default)]
pub(crate) struct Snapshots(Mutex<Vec<Arc<Snapshot>>>);

impl Snapshots {
    fn keep(&self, snapshot: Snapshot) -> Bytes {
        let mut all = self.0.lock().unwrap();
        all.push(Arc::new(snapshot));
        Bytes::copy_from_slice(&(all.len() as u64 - 1).to_be_bytes())
    }

    fn get(&self, number: &Bytes) -> Arc<Snapshot> {
        Arc::clone(&self.0.lock().unwrap()[number_of(number) as usize])
    }
}

fn number_of(bytes: &Bytes) -> u64 {
    u64::from_be_bytes(bytes.as_ref().try_into().unwrap())
}

#[derive(Default)]
struct State {
    now: Stored,
    /// The state that survives a crash.
    flushed: Stored,
    writes: u64,
    /// The number of writes between automatic flushes; 0 for never.
    writes_per_flush: u64,
    /// The number of polls for a prerequisite so far, and the number needed for one to succeed.
    asked: u64,
    asks: u64,
    /// How many snapshots were installed.
    installed: u64,
    /// The number of snapshots created and not yet released.
    held: u64,
    /// Snapshots asked for and not made yet.
    wanted: Vec<(GroupId, SnapshotReply)>,
    events: Vec<Event>,
    /// Incremented when a replica is added or removed, or a record changes.
    version: u64,
}

impl State {
    /// Stores the new state atomically.
    fn write(&mut self, after: Stored) {
        self.now = after;
        self.writes += 1;
        if self.writes_per_flush > 0 && self.writes.is_multiple_of(self.writes_per_flush) {
            self.flush();
        }
    }

    /// Stores and flushes a state that others rely on as soon as it is reported.
    fn write_durably(&mut self, after: Stored) {
        self.now = after;
        self.version += 1;
        if !planted("change is not flushed") {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.flushed = self.now.clone();
    }
}

pub(crate) struct SimMachine {
    /// Groups below this may have had replicas on an earlier disk.
    fresh_from: GroupId,
    state: Mutex<State>,
    snapshots: Arc<Snapshots>,
}

impl SimMachine {
    pub(crate) fn new(snapshots: Arc<Snapshots>) -> Self {
        SimMachine { fresh_from: GroupId(0), state: Mutex::default(), snapshots }
    }

    /// The machine on an empty disk in the place of one that was lost.
    pub(crate) fn after_loss(&self, fresh_from: GroupId) -> Self {
        SimMachine { fresh_from, ..SimMachine::new(Arc::clone(&self.snapshots)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Stores the record of a new replica that no split created. `time_ms` is its initial time, or
    /// 0 for none. Returns `None` if it conflicts with a present or removed replica.
    pub(crate) fn found(&self, record: ShardRecord, time_ms: u64) -> Option<GroupDescriptor> {
        let state = &mut *self.state();
        let mut after = state.now.clone();
        let descriptor = after.found(record, time_ms)?;
        state.write_durably(after);
        Some(descriptor)
    }

    /// Returns all stored replicas when the node starts, and marks them as having logs.
    pub(crate) fn start(&self) -> Vec<GroupDescriptor> {
        let state = &mut *self.state();
        let descriptors = state.now.descriptors();
        for replica in state.now.replicas.values_mut().filter(|r| !r.record.local.started) {
            Arc::make_mut(&mut replica.record).local.started = true;
        }
        state.flush();
        descriptors
    }

    /// Drops unflushed state and pending requests.
    pub(crate) fn crash(&self) {
        let state = &mut *self.state();
        state.version += 1;
        state.wanted.clear();
        state.held = 0;
        let lost = mem::replace(&mut state.now, state.flushed.clone());
        if planted("applied ahead of data") {
            for (group, replica) in &mut state.now.replicas {
                let ahead =
                    lost.replicas.get(group).filter(|l| l.record.epoch == replica.record.epoch);
                replica.state = ahead.map_or(replica.state, |ahead| ahead.state);
            }
        }
    }

    /// Marks a replica as permanently out of service (quarantined).
    pub(crate) fn fence(&self, group: GroupId, reason: &str) {
        let state = &mut *self.state();
        let mut after = state.now.clone();
        if let Some(replica) = after.replicas.get(&group) {
            after.fenced.insert(group, (replica.record.local.replica, reason.to_owned()));
        }
        state.write_durably(after);
    }

    /// The groups with a quarantined replica here. Also works while the node is down.
    pub(crate) fn fenced(&self) -> Vec<GroupId> {
        let replicas = self.state().now.descriptors().into_iter();
        replicas.filter(|replica| replica.halted.is_some()).map(|replica| replica.group).collect()
    }

    pub(crate) fn record(&self, group: GroupId) -> Option<Arc<ShardRecord>> {
        self.state().now.replicas.get(&group).map(|replica| Arc::clone(&replica.record))
    }

    /// The apply state of a group's replica; the initial state if there is none here.
    pub(crate) fn applied(&self, group: GroupId) -> ApplyState {
        let state = self.state();
        state.now.replicas.get(&group).map_or(ApplyState::INITIAL, |replica| replica.state)
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        self.state().now.replicas.get(&group).map(|replica| replica.record.local.replica)
    }

    /// The newest replica of a group that was removed from here.
    pub(crate) fn was_removed(&self, group: GroupId) -> Option<ReplicaId> {
        self.state().now.removed.get(&group).copied()
    }

    /// The records of all replicas.
    pub(crate) fn records(&self) -> Vec<Arc<ShardRecord>> {
        let state = self.state();
        state.now.replicas.values().map(|replica| Arc::clone(&replica.record)).collect()
    }

    /// The group whose replica here owns a slot.
    pub(crate) fn owner(&self, slot: u32) -> Option<GroupId> {
        let state = self.state();
        let owner = state.now.records().find(|record| record.owns(Slot(slot)));
        owner.map(|record| record.group)
    }

    /// A slot's current position, if the group's local replica owns it and is readable.
    pub(crate) fn look(&self, group: GroupId, slot: u32, by_index: bool) -> Option<Place> {
        let state = self.state();
        let record = &state.now.replicas.get(&group)?.record;
        let is_frozen = record.is_frozen() && !(by_index && planted("read index on frozen source"));
        let serves = record.owns(Slot(slot)) && !is_frozen;
        serves.then(|| state.now.data.get(&slot).map_or_else(Place::default, |data| data.place))
    }

    pub(crate) fn content(&self, slot: u32) -> Option<Arc<Content>> {
        self.state().now.data.get(&slot).map(Arc::clone)
    }

    pub(crate) fn take_events(&self) -> Vec<Event> {
        mem::take(&mut self.state().events)
    }

    /// Incremented when a replica is added or removed, or a record changes.
    pub(crate) fn version(&self) -> u64 {
        self.state().version
    }

    pub(crate) fn installed(&self) -> u64 {
        self.state().installed
    }

    /// Snapshots that were made here and are still needed.
    #[cfg(test)]
    pub(crate) fn held(&self) -> u64 {
        self.state().held
    }

    /// Captures the state, and returns a function that restores it.
    #[cfg(test)]
    pub(crate) fn image(&self) -> impl Fn(&SimMachine) + use<> {
        let image = self.state().now.clone();
        move |machine| {
            let state = &mut *machine.state();
            state.now = image.clone();
            state.flush();
        }
    }

    /// Corrupts a replica's state hash, in memory and on disk.
    #[cfg(test)]
    pub(crate) fn diverge(&self, group: GroupId) {
        let state = &mut *self.state();
        state.now.replicas.get_mut(&group).unwrap().state.state_hash ^= 1;
        state.flush();
    }

    /// Sets the number of writes between automatic flushes; 0 for never.
    pub(crate) fn set_writes_per_flush(&self, writes: u64) {
        self.state().writes_per_flush = writes;
    }

    /// Sets the number of polls until a prerequisite is available.
    pub(crate) fn set_asks(&self, asks: u64) {
        self.state().asks = asks;
    }

    /// Simulates a prerequisite of a change or snapshot that has not arrived yet.
    fn lacks(&self) -> Option<String> {
        let mut state = self.state();
        state.asked += 1;
        let is_there = state.asked.is_multiple_of(state.asks.max(1));
        (!is_there).then(|| "what it needs is on its way".to_owned())
    }

    /// Makes the snapshots that were asked for.
    pub(crate) fn make_wanted(&self) {
        let wanted = mem::take(&mut self.state().wanted);
        for (group, reply) in wanted {
            reply(self.snapshot(group));
        }
    }

    fn snapshot(&self, group: GroupId) -> Result<SnapshotMeta, ApplyError> {
        let mut state = self.state();
        let replica = state.now.replicas.get(&group).ok_or_else(|| no_replica(group))?;
        let (record, at) = ((*replica.record).clone(), replica.state);
        let mut membership = record.membership.clone();
        if planted("snapshot without learners") {
            membership.learners.clear();
        }
        let owned = state.now.data.iter().filter(|(slot, _)| record.owns(Slot(**slot)));
        let data = owned.map(|(slot, content)| (*slot, Arc::clone(content))).collect();
        state.held += 1;
        let data = self.snapshots.keep(Snapshot { record, state: at, data });
        Ok(SnapshotMeta { position: at.applied, membership, data })
    }
}

impl StateMachine for SimMachine {
    fn apply(&self, batch: &[GroupEntries], effects: &mut Effects) -> Result<(), ApplyError> {
        let state = &mut *self.state();
        // The applied part of a batch is stored atomically.
        let mut after = state.now.clone();
        let mut outcome = Outcome::default();
        'batch: for (place, group) in batch.iter().enumerate() {
            outcome.effects.state_hashes.push(Vec::new());
            for (applied, entry) in (1..).zip(&group.entries) {
                after.apply(group.group, entry, &mut outcome)?;
                outcome.effects.state_hashes[place]
                    .push(after.replicas[&group.group].state.state_hash);
                if entry.position.index.0.is_multiple_of(STOPS_AFTER) {
                    outcome.effects.stopped = Some(Stopped { group: place, entries: applied });
                    break 'batch;
                }
            }
        }
        if outcome.effects.epochs.is_empty() {
            state.write(after);
        } else {
            state.write_durably(after);
        }
        state.events.append(&mut outcome.events);
        *effects = outcome.effects;
        Ok(())
    }

    fn change_scope(&self, change: &Entry) -> ChangeScope {
        ShardChange::scope(change)
    }

    fn change_lacks(&self, _group: GroupId, _change: &Entry) -> Option<String> {
        self.lacks()
    }

    fn snapshot_lacks(&self, _: GroupId, _: &SnapshotMeta, _: &Bytes) -> Option<String> {
        self.lacks()
    }

    fn request_flush(&self) {
        self.state().flush();
    }

    fn persisted_index(&self, group: GroupId) -> Result<Index, ApplyError> {
        let state = self.state();
        let replica = state.flushed.replicas.get(&group).ok_or_else(|| no_replica(group))?;
        Ok(replica.state.applied.index)
    }

    fn time_ms(&self, group: GroupId) -> u64 {
        self.applied(group).time_ms
    }

    fn state_hash(&self, group: GroupId) -> Option<u64> {
        Some(self.applied(group).state_hash)
    }

    fn visible_index(&self, group: GroupId) -> Index {
        self.applied(group).applied.index
    }

    fn make_snapshot(&self, group: GroupId, reply: SnapshotReply) {
        self.state().wanted.push((group, reply));
    }

    fn release_snapshot(&self, _group: GroupId, _snapshot: &SnapshotMeta) {
        self.state().held -= 1;
    }

    fn admits_snapshot(&self, _: GroupId, replica: ReplicaId, snapshot: &SnapshotMeta) -> bool {
        let snapshot = self.snapshots.get(&snapshot.data);
        self.state().now.installed(&snapshot.record, replica).is_some()
    }

    fn never_lost(&self, group: GroupId) -> bool {
        group >= self.fresh_from
    }

    fn install_snapshot(
        &self,
        group: GroupId,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> Result<GroupDescriptor, ApplyError> {
        let Snapshot { record, state: at, data } = &*self.snapshots.get(fetched);
        assert_eq!((at.applied, &record.membership), (snapshot.position, &snapshot.membership));
        let state = &mut *self.state();
        let mut after = state.now.clone();
        let message = || "another replica owns its slots".to_owned();
        let installed = after.installed(record, replica);
        let installed = installed.ok_or_else(|| ApplyError { group, message: message() })?;
        state.events.extend(installed.buried.iter().map(|_| Event::WentWithSnapshot));
        let descriptor = after.install(installed, *at, data);
        state.installed += 1;
        state.write_durably(after);
        Ok(descriptor)
    }

    fn discard_fetched(&self, _fetched: &Bytes) {}

    fn destroy_replica(&self, group: GroupId, replica: ReplicaId) -> Result<(), ApplyError> {
        let state = &mut *self.state();
        let mut after = state.now.clone();
        if let Some(record) = after.destroy(group, replica) {
            state.events.push(Event::Destroyed(record));
            state.write_durably(after);
        }
        Ok(())
    }

    fn last_destroyed(&self, group: GroupId) -> Option<ReplicaId> {
        if planted("destroyed replica comes back") {
            return None;
        }
        self.state().now.removed.get(&group).copied()
    }
}

#[cfg(test)]
mod tests;
