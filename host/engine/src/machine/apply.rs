//! Applying committed entries.

use std::{
    any::Any,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use bytes::Bytes;
use raft_kv_common::failpoint;
use raft_kv_sandbox::{BatchOutcome, Events, MAX_OUTPUT_BYTES, PluginFailure, PluginResult};
use raft_kv_storage::{
    ApplyState, EventWriter, ShardRecord, Slot, SlotRange, StorageError, WriteSet,
};
use raft_kv_topology::meta::{META_GROUP, MetaState};
use raft_lite::{
    ApplyError, ChangeScope, CommandFailure, CommandOutcome, Effects, Entry, EntryKind, Epoch,
    GroupDescriptor, GroupEntries, GroupId, Index, MembershipChange, Rejection, ReplicaId,
    SnapshotMeta, SnapshotReply, StateMachine, Stopped, Tenant,
};

use super::{
    Machine, OverlayStorage, Shard, ShardChange, ShardPlugin,
    admission::Batch,
    applying::scheduling_fuel,
    counters,
    headroom::MeasuredBatch,
    locks::LockChanges,
    log_tail::Writer,
    outcomes::Outcomes,
    priorities::Work,
    reruns::ShardTap,
    restore::apply_rows,
    sessions::BatchRows,
    steps::{Produced, Stepped},
    wakes::{BatchWakes, WakeChanges},
};

impl Machine {
    /// [`StateMachine::apply`], for any writer.
    pub(super) fn apply_as(
        &self,
        writer: Writer,
        batch: &[GroupEntries],
        effects: &mut Effects,
    ) -> Result<(), ApplyError> {
        let _running = self.applying.begin();
        let _timer = counters::time_batch();
        failpoint::hit_here("apply");
        let mut writes = WriteSet::new();
        let mut progress = Vec::with_capacity(batch.len());
        let outcomes = &mut effects.outcomes;
        let mut held = 0;
        for (place, group) in batch.iter().enumerate() {
            let shard = self.shard(group.group).ok_or_else(|| ApplyError {
                group: group.group,
                message: "this node has no record of it".to_owned(),
            })?;
            progress.push(match structural_entry(group)? {
                Some(entry) => self.apply_change(shard, entry, &mut writes, outcomes)?,
                None if group.group == META_GROUP => {
                    self.apply_meta(shard, group, &mut writes, outcomes)?
                }
                None => {
                    let part = match shard.record.takes_rows() {
                        true => apply_rows(&self.storage, shard, group, &mut writes, outcomes)?,
                        false => self.apply_group(shard, group, &mut writes, outcomes)?,
                    };
                    held += part.bytes;
                    if part.entries < group.entries.len() || held >= MAX_OUTPUT_BYTES {
                        effects.stopped = Some(Stopped { group: place, entries: part.entries });
                    }
                    part.progress
                }
            });
            if effects.stopped.is_some() {
                break;
            }
        }
        let first = batch.first().map_or(GroupId(0), |group| group.group);
        let fail = |error: StorageError| host_failure(first, &error);
        let changes_records = progress.iter().any(|progress| progress.record.is_some());
        let turn = changes_records.then(|| self.changing.lock());
        let writers = self.writing.read();
        progress.iter().try_for_each(|progress| writers.check(&progress.shard.record, writer))?;
        if let Some(progress) = progress.iter().find(|progress| self.has_lost_slots(progress)) {
            let message = "its slots were given to another group meanwhile".to_owned();
            return Err(ApplyError { group: progress.shard.record.group, message });
        }
        if turn.is_some() {
            // Its record would bring back a replica that went with another shard's change meanwhile.
            progress.iter().try_for_each(|progress| self.check_is_here(&progress.shard))?;
        }
        for (one @ Progress { shard, state, plugin, locks, .. }, group) in
            progress.iter().zip(batch)
        {
            shard.write_marks.announce(one, &group.entries);
            shard.unmarked.lock().note(&group.entries);
            if locks.is_some() {
                shard.locks.announce_change(state.applied.index);
            }
            shard.visible.store(state.applied.index.0, Ordering::Release);
            if plugin.is_some() {
                shard.switching.store(true, Ordering::Release);
            }
        }
        let emitted = self.take_events(&mut progress);
        // The tail of a halted replica's log may never be committed.
        let lasting = if writer == Writer::APPLIER { &emitted[..] } else { &[] };
        let encode = |out: &mut EventWriter<'_>| lasting.iter().for_each(|one| one.encode(out));
        self.storage.write_with_events(writes, encode).map_err(fail)?;
        effects.is_written = true;
        if batch.iter().any(|group| group.group != META_GROUP) {
            failpoint::hit_here("stored");
        }
        if progress.iter().any(|progress| progress.is_structural) {
            // The change must be durable when this returns.
            self.storage.flush().map_err(fail)?;
        }
        self.publish_events(emitted);
        for progress in progress {
            self.publish(progress, effects).map_err(|error| host_failure(first, &*error))?;
        }
        Ok(())
    }
}

impl StateMachine for Machine {
    fn apply(&self, batch: &[GroupEntries], effects: &mut Effects) -> Result<(), ApplyError> {
        self.apply_as(Writer::APPLIER, batch, effects)
    }

    fn admits_snapshot(&self, group: GroupId, replica: ReplicaId, snapshot: &SnapshotMeta) -> bool {
        match self.snapshots.check(replica, snapshot) {
            Ok(()) => true,
            Err(reason) => {
                tracing::debug!(group = group.0, "a snapshot is not taken in now: {reason}");
                false
            }
        }
    }

    fn never_lost(&self, group: GroupId) -> bool {
        group >= self.fresh_from
    }

    fn time_ms(&self, group: GroupId) -> u64 {
        self.shard(group).map_or(0, |shard| shard.applied().time_ms)
    }

    fn state_hash(&self, group: GroupId) -> Option<u64> {
        // Meta's hash covers the encoding of its replies, which may differ between releases.
        self.shard(group).filter(|_| group != META_GROUP).map(|shard| shard.applied().state_hash)
    }

    fn visible_index(&self, group: GroupId) -> Index {
        Index(self.shard(group).map_or(u64::MAX, |shard| shard.visible.load(Ordering::Acquire)))
    }

    fn is_watched(&self, group: GroupId) -> bool {
        group == META_GROUP || self.events.is_watched(group)
    }

    fn announces_commits(&self, group: GroupId) -> bool {
        self.events.is_watched(group)
    }

    fn tenant(&self, group: GroupId) -> Tenant {
        self.shard(group).map_or(Tenant::DEFAULT, |shard| shard.tenant())
    }

    fn expensive_groups(&self) -> Vec<GroupId> {
        self.applying.expensive_groups()
    }

    fn change_scope(&self, change: &Entry) -> ChangeScope {
        ShardChange::scope(change)
    }

    fn change_lacks(&self, group: GroupId, change: &Entry) -> Option<String> {
        self.lacks_for_change(group, change)
    }

    fn snapshot_lacks(
        &self,
        group: GroupId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> Option<String> {
        self.snapshots.lacks(group, snapshot, fetched)
    }

    fn request_flush(&self) {
        if let Err(error) = self.storage.start_flush() {
            // The node exits if the database has failed permanently.
            tracing::warn!("cannot flush the database: {error}");
        }
    }

    fn persisted_index(&self, group: GroupId) -> Result<Index, ApplyError> {
        match self.storage.persisted_apply_state(group) {
            Ok(state) => Ok(state.applied.index),
            Err(error) => Err(host_failure(group, &error)),
        }
    }

    fn make_snapshot(&self, group: GroupId, reply: SnapshotReply) {
        self.snapshots.request(group, reply);
    }

    fn release_snapshot(&self, _group: GroupId, snapshot: &SnapshotMeta) {
        self.snapshots.forget_made(snapshot);
    }

    fn install_snapshot(
        &self,
        group: GroupId,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> Result<GroupDescriptor, ApplyError> {
        let installed = self.install(group, replica, snapshot, fetched);
        counters::snapshot_installed(installed.is_ok());
        self.snapshots.forget_fetched(fetched);
        if let Err(error) = &installed {
            self.snapshots.note_not_installed(group, replica, &**error);
        }
        installed.map_err(|error| host_failure(group, &*error))
    }

    fn discard_fetched(&self, fetched: &Bytes) {
        self.snapshots.forget_fetched(fetched);
    }

    fn destroy_replica(&self, group: GroupId, replica: ReplicaId) -> Result<(), ApplyError> {
        self.destroy(group, replica).map_err(|error| host_failure(group, &*error))
    }

    fn last_destroyed(&self, group: GroupId) -> Option<ReplicaId> {
        self.replicas.tombstone(group)
    }
}

pub(super) fn host_failure(group: GroupId, error: &dyn std::error::Error) -> ApplyError {
    ApplyError { group, message: error.to_string() }
}

/// The result of applying a prefix of a group's entries.
pub(super) struct Part {
    pub(super) progress: Progress,
    /// The number of entries applied.
    pub(super) entries: usize,
    /// Memory held until they are stored and answered.
    pub(super) bytes: usize,
}

/// The changes to publish once a group's batch is stored. Every batch moves this several times, so
/// its large and rare parts are boxed.
pub(super) struct Progress {
    pub(super) shard: Arc<Shard>,
    pub(super) state: ApplyState,
    pub(super) sessions: BatchRows,
    pub(super) record: Option<Box<ShardRecord>>,
    /// The shard itself or its members changed.
    pub(super) is_structural: bool,
    /// A shard that a split made, if it has a replica here.
    pub(super) child: Option<Box<Shard>>,
    /// The new plugin, if the module or its limits changed.
    pub(super) plugin: Option<ShardPlugin>,
    /// The replica that a merge absorbed.
    pub(super) absorbed: Option<(GroupId, ReplicaId)>,
    /// Slots whose new owner has no replica on this node.
    pub(super) lost: Vec<SlotRange>,
    /// The new state of the cluster's own group.
    pub(super) meta: Option<Box<MetaState>>,
    /// The state hash after each entry, to be compared with other replicas'.
    pub(super) hashes: Vec<u64>,
    pub(super) events: Events,
    /// A switch's `migrate` wrote a row of the plugin.
    pub(super) has_migrated: bool,
    /// Everything in the shard's slots was removed.
    pub(super) is_cleared: bool,
    /// The slots in which commands put or deleted a row of the plugin.
    pub(super) written: Vec<Slot>,
    pub(super) wakes: Option<Box<WakeChanges>>,
    /// The letters that commands sent, if they changed an outbox.
    pub(super) letters: Option<Vec<(Slot, Vec<u8>)>>,
    pub(super) locks: Option<Box<LockChanges>>,
}

impl Progress {
    pub(super) fn new(shard: Arc<Shard>, state: ApplyState) -> Self {
        Progress {
            shard,
            state,
            sessions: BatchRows::default(),
            record: None,
            is_structural: false,
            child: None,
            plugin: None,
            absorbed: None,
            lost: Vec::new(),
            meta: None,
            hashes: Vec::new(),
            events: Events::default(),
            has_migrated: false,
            is_cleared: false,
            written: Vec::new(),
            wakes: None,
            letters: None,
            locks: None,
        }
    }
}

impl Machine {
    /// Whether the shard lost slots while its entries were being applied, because it was halted and
    /// a new group was created from it. A slow entry must not overwrite that group's data.
    fn has_lost_slots(&self, progress: &Progress) -> bool {
        let before = &progress.shard.record;
        let differs = |now: Arc<Shard>| now.record.slots != before.slots;
        progress.shard.is_outdated() && self.shard(before.group).is_some_and(differs)
    }

    /// Applies one group's entries over their own overlay and adds the result to `writes`. Applies
    /// only a prefix if the batch grows too large.
    fn apply_group(
        &self,
        shard: Arc<Shard>,
        group: &GroupEntries,
        writes: &mut WriteSet,
        outcomes: &mut Vec<CommandOutcome>,
    ) -> Result<Part, ApplyError> {
        let fail = |error: &dyn std::error::Error| host_failure(group.group, error);
        let admit = |entries: &[Entry]| {
            self.admit(&shard, group.group, entries).map_err(|error| fail(&*error))
        };
        let mut batch = admit(&group.entries)?;
        let calls = mem::take(&mut batch.calls);
        if failpoint::refuses("command", calls.iter().map(|call| &call.payload[..])) {
            let message = "a test keeps its command from being carried out".to_owned();
            return Err(ApplyError { group: group.group, message });
        }
        let asked = calls.len();
        let no_plugin = || ApplyError { group: group.group, message: "it has no plugin".into() };
        let plugin = shard.plugin.as_ref().ok_or_else(no_plugin)?;
        let ShardPlugin { module, limits, meter, tally } = plugin;
        let mut overlay = self.overlays.take();
        let measured = MeasuredBatch::begin(&shard, &calls, &mut overlay.0);
        let (wakes, started) = (BatchWakes::among(&calls), Instant::now());
        let calls = (calls, mem::take(&mut batch.traces));
        let mut tap = ShardTap::new(self, &shard);
        let (outcome, _) = self
            .appliers
            .run_for(shard.tenant(), |executor| {
                let job = || executor.tapped(&mut tap).apply_traced(module, limits, calls, overlay);
                self.priorities.run(Work::Commands(shard.tenant()), asked, job)
            })
            .map_err(|error| fail(&error))?;
        let BatchOutcome {
            results,
            output_bytes,
            storage,
            fuel,
            wake_fuel,
            memory_bytes,
            events,
            run_ends,
            ..
        } = outcome;
        for end in run_ends {
            tally.lock().count_run(end);
        }
        meter.count_commands(&results, fuel, started.elapsed());
        let storage: Box<dyn Any> = storage;
        let mut overlay = storage
            .downcast::<OverlayStorage>()
            .expect("the executor gives back what it was given");
        measured.finish(&shard, &results, &mut overlay.0);
        let woken = wakes
            .finish(&shard, &results, (wake_fuel, fuel), &overlay.0)
            .map_err(|error| fail(&error))?;
        let fuel = scheduling_fuel(fuel, overlay.0.busy_scan_time());
        wakes.count(&mut tally.lock(), module, &results, fuel);
        self.applying.note_fuel(shard.record.group, fuel, results.len());
        if asked > wakes.len() {
            self.applying.note_output(output_bytes);
        }
        meter.note_memory(memory_bytes);
        let mut ran: Vec<CommandOutcome> = results.into_iter().map(outcome_of).collect();
        if ran.len() < asked {
            // Reject the rest of the last call's entry. Later entries wait for the next batch.
            batch = admit(&group.entries[..batch.entries_for(ran.len(), &group.entries)])?;
            ran.resize(batch.calls.len(), CommandOutcome::Rejected(Rejection::EntryFull));
        }
        let (mut stepped, together) = (Stepped::default(), ran.len());
        let mut produced = Produced { ran, events, woken };
        if !batch.steps.is_empty() {
            let entry = &group.entries[batch.entries - 1];
            (overlay, stepped) = self
                .apply_steps((&shard, plugin), (&mut batch, entry), overlay, &mut produced)
                .map_err(|error| fail(&*error))?;
        }
        let Produced { mut ran, events, woken } = produced;
        let Batch { mut state, admissions, entries, mut sessions, changes, record, .. } = batch;
        sessions.finish(&ran, writes);
        ran.truncate(together);
        let bytes = output_bytes + stepped.bytes + sessions.bytes();
        let is_structural =
            changes.iter().any(|outcome| matches!(outcome, CommandOutcome::Applied(_)));
        let applied = Outcomes { entries: &group.entries[..entries], admissions, ran, changes };
        let mut hashes = applied.fold_into(&mut state.state_hash, overlay.0.write_hashes());
        stepped.fold_into(&mut state.state_hash, &mut hashes);
        applied.append_to(outcomes);
        let touched = overlay.0.drain_into(writes);
        let (written, wakes) = (touched.slots, WakeChanges::of(touched.wake_times, woken));
        let letters = overlay.0.take_letters();
        self.overlays.give_back(overlay);
        writes.put_apply_state(group.group, &state);
        if let Some(record) = &record {
            writes.put_record(record);
        }
        let progress = Progress::new(shard, state);
        let progress = Progress {
            sessions,
            record,
            is_structural,
            hashes,
            events,
            written,
            wakes,
            letters,
            locks: stepped.locks,
            ..progress
        };
        Ok(Part { progress, entries, bytes })
    }

    fn check_is_here(&self, shard: &Shard) -> Result<(), ApplyError> {
        let (group, replica) = (shard.record.group, shard.record.local.replica);
        match self.shard(group).is_some_and(|here| here.record.local.replica == replica) {
            true => Ok(()),
            false => Err(ApplyError { group, message: "its replica here was removed".to_owned() }),
        }
    }
}

/// The record marked as in service, or `None` if it already is.
pub(super) fn in_service(record: &ShardRecord) -> Option<Box<ShardRecord>> {
    (!record.local.started || record.local.applied_by_snapshot)
        .then(|| Box::new(record.in_service()))
}

/// The group's structural entry, if any. It must be the group's only entry in the batch.
fn structural_entry(group: &GroupEntries) -> Result<Option<&Entry>, ApplyError> {
    let found = group.entries.iter().find(|entry| entry.kind == EntryKind::Structural as i32);
    match (found, group.entries.len()) {
        (Some(_), 2..) => {
            let message = "a change of the shard does not come alone".to_owned();
            Err(ApplyError { group: group.group, message })
        }
        (found, _) => Ok(found),
    }
}

/// Applies a membership change to the batch's pending record, and returns its outcome.
pub(super) fn change_members(
    record: &mut Option<Box<ShardRecord>>,
    shard: &Shard,
    epoch: Epoch,
    change: &MembershipChange,
) -> CommandOutcome {
    let before = record.as_deref().unwrap_or(&shard.record);
    match before.with_members(epoch, change) {
        Some(after) => {
            *record = Some(Box::new(before.with_shard(after)));
            CommandOutcome::Applied(Bytes::new())
        }
        None => CommandOutcome::Rejected(Rejection::StaleEpoch),
    }
}

pub(super) fn is_membership(entry: &Entry) -> bool {
    entry.kind == EntryKind::Membership as i32
}

pub(super) fn outcome_of(result: PluginResult) -> CommandOutcome {
    result.map_err(failure_of).map_or_else(CommandOutcome::Failed, CommandOutcome::Applied)
}

pub(super) fn failure_of(PluginFailure { kind, code, message }: PluginFailure) -> CommandFailure {
    CommandFailure { kind: kind as u32, code, message }
}
