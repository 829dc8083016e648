//! Applies the entries that are not plugin commands: shard changes and meta commands.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use prost::Message;
use raft_kv_sandbox::FailureKind;
use raft_kv_storage::{ApplyState, ReadView, ShardDescriptor, ShardRecord, WriteSet};
use raft_kv_topology::{
    Changed, Refounded, Refusal, ReplaceStep, RestoreStep, ShardChange, Surroundings,
    bars_founding, refound, transaction::SWITCH_MEETS_LOCKS,
};
use raft_lite::{
    ApplyError, CommandFailure, CommandOutcome, Effects, Entry, Epoch, GroupEntries, GroupId,
    INITIAL_POSITION, Rejection, ReplicaId,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Machine, OpenError, Shard, ShardPlugin,
    activation::Switched,
    admission::membership_change,
    apply::{Progress, change_members, host_failure, in_service, is_membership},
    contents, limits_of,
    restore::remove_rows,
    wakes,
};

type AnyError = Box<dyn std::error::Error>;

impl Surroundings for Machine {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        Machine::shard(self, group).map(|shard| shard.record.clone())
    }

    fn last_removed(&self, group: GroupId) -> Option<ReplicaId> {
        self.replicas.tombstone(group)
    }

    fn is_empty(&self, record: &ShardDescriptor) -> Result<bool, String> {
        let view = ReadView::Latest(Arc::clone(&self.storage));
        contents::is_empty(record, &view).map_err(|error| error.to_string())
    }
}

impl Machine {
    /// Applies an entry that changes a shard itself.
    pub(super) fn apply_change(
        &self,
        shard: Arc<Shard>,
        entry: &Entry,
        writes: &mut WriteSet,
        outcomes: &mut Vec<CommandOutcome>,
    ) -> Result<Progress, ApplyError> {
        let group = shard.record.group;
        let state = advanced(&shard, shard.applied(), entry);
        let record = in_service(&shard.record);
        let (mut switch, mut arms_wakes, mut locks, mut clears) = (None, false, None, false);
        let (outcome, changed) = if !shard.record.is_current(Epoch(entry.epoch)) {
            (CommandOutcome::Rejected(Rejection::StaleEpoch), None)
        } else {
            let before = record.as_deref().unwrap_or(&shard.record);
            let fail = |message| ApplyError { group, message };
            let change = ShardChange::decode(&entry.structural).map_err(fail)?;
            let mut applied = change.applied_to(before, state, self).map_err(fail)?;
            let mut reason = None;
            if let (Ok(_), ShardChange::Activate { plugin, .. }) = (&applied, &change)
                && self
                    .switch_meets_locks(&shard, plugin)
                    .map_err(|error| host_failure(group, &*error))?
            {
                (applied, reason) = (Err(Refusal::Busy), Some(SWITCH_MEETS_LOCKS.to_owned()));
            }
            if let (Ok(changed), ShardChange::Activate { force, .. }) = (&applied, &change) {
                match self.switch(&shard, &changed.record, (state, entry.entropy), *force, writes) {
                    Ok(Ok(carried)) => switch = Some(carried),
                    Ok(Err(refusal)) => {
                        reason = Some(refusal);
                        applied = Err(Refusal::Migration);
                    }
                    Err(error) => return Err(host_failure(group, &*error)),
                }
            }
            match applied {
                Ok(changed) => {
                    if let ShardChange::SetTime { time_ms } = change {
                        let (shard, before_ms) = (&before.name, state.time_ms);
                        tracing::warn!(shard, before_ms, time_ms, "the shard's time was set");
                    }
                    if let ShardChange::Restore {
                        step: RestoreStep::Begin(_) | RestoreStep::Abort,
                        ..
                    } = change
                    {
                        remove_rows(&self.storage, before, writes)
                            .map_err(|error| host_failure(group, &error))?;
                        // The shard is empty, so they hold no changes. Nothing could release them during the restore.
                        locks = Some(shard.locks.remove_all(writes));
                    }
                    arms_wakes = wakes::are_armed_by(&change, before);
                    clears = matches!(change, ShardChange::Replace(ReplaceStep::Clear(_)));
                    let answer = changed.record.encode().into();
                    (CommandOutcome::Applied(answer), Some(changed))
                }
                Err(refusal) => {
                    let reason = reason.unwrap_or_else(|| refusal.to_string());
                    (refused(refusal, reason), None)
                }
            }
        };
        outcomes.push(outcome);
        let mut progress = Progress { record, locks, ..Progress::new(shard, state) };
        if let Some(changed) = changed {
            self.take_over(&mut progress, changed, writes)
                .map_err(|error| host_failure(group, &*error))?;
        }
        if clears {
            self.clear(&mut progress, writes).map_err(|error| host_failure(group, &*error))?;
        }
        if let Some(Switched { plugin, hash, has_migrated }) = switch {
            progress.has_migrated = has_migrated;
            progress.plugin = Some(plugin);
            progress.state.state_hash =
                xxh3_64_with_seed(&hash.to_le_bytes(), progress.state.state_hash);
        }
        if arms_wakes {
            self.arm_wakes(&mut progress, writes).map_err(|error| host_failure(group, &error))?;
        }
        let flag = [u8::from(progress.is_structural)];
        progress.state.state_hash = xxh3_64_with_seed(&flag, !progress.state.state_hash);
        progress.hashes.push(progress.state.state_hash);
        writes.put_apply_state(group, &progress.state);
        if let Some(record) = &progress.record {
            writes.put_record(record);
        }
        Ok(progress)
    }

    /// Empties a shard's slots, and gives it the plugin of its new record.
    fn clear(&self, progress: &mut Progress, writes: &mut WriteSet) -> Result<(), AnyError> {
        let record = progress.record.as_deref().unwrap_or(&progress.shard.record);
        let module = self.plugins.module(&record.plugin)?;
        writes.clear_slots(&record.slots);
        progress.plugin = Some(ShardPlugin::new(&self.plugins, module, record.allowance));
        progress.is_cleared = true;
        Ok(())
    }

    /// Records the effects of an accepted change on this shard and on others.
    fn take_over(
        &self,
        progress: &mut Progress,
        changed: Changed,
        writes: &mut WriteSet,
    ) -> Result<(), AnyError> {
        let Changed { record, state, child, absorbed, lost } = changed;
        progress.is_structural = true;
        progress.state = state;
        progress.lost = lost;
        if let Some((child, state)) = child {
            writes.put_record(&child);
            writes.put_apply_state(child.group, &state);
            progress.child = Some(Box::new(self.shard_of(child, state)?));
        }
        if let Some((source, replica)) = absorbed {
            writes.bury(source, replica);
        }
        progress.absorbed = absorbed;
        progress.record = Some(Box::new(record));
        Ok(())
    }

    /// Applies commands of the cluster's own group, and changes of its members.
    pub(super) fn apply_meta(
        &self,
        shard: Arc<Shard>,
        group: &GroupEntries,
        writes: &mut WriteSet,
        outcomes: &mut Vec<CommandOutcome>,
    ) -> Result<Progress, ApplyError> {
        let damaged = || ApplyError { group: group.group, message: "it has no state".to_owned() };
        let before = self.meta.borrow().clone().ok_or_else(damaged)?;
        let mut meta = (*before).clone();
        let mut state = shard.applied();
        let mut record = in_service(&shard.record);
        let mut is_structural = false;
        for entry in &group.entries {
            state = advanced(&shard, state, entry);
            if is_membership(entry) {
                if let Some(change) = membership_change(group.group, entry)? {
                    let outcome = change_members(&mut record, &shard, Epoch(entry.epoch), change);
                    is_structural |= matches!(outcome, CommandOutcome::Applied(_));
                    outcomes.push(outcome);
                }
                continue;
            }
            for command in &entry.commands {
                let reply: Bytes =
                    meta.apply(&command.payload, state.time_ms).encode_to_vec().into();
                state.state_hash = xxh3_64_with_seed(&reply, state.state_hash);
                outcomes.push(CommandOutcome::Applied(reply));
            }
        }
        writes.put_apply_state(group.group, &state);
        if let Some(record) = &record {
            writes.put_record(record);
        }
        let meta = (meta.version != before.version).then_some(meta);
        if let Some(meta) = &meta {
            writes.change_meta(&meta.rows_changed_since(&before));
        }
        let meta = meta.map(Box::new);
        Ok(Progress { record, is_structural, meta, ..Progress::new(shard, state) })
    }

    /// Makes a stored batch visible in memory.
    pub(super) fn publish(
        &self,
        progress: Progress,
        effects: &mut Effects,
    ) -> Result<(), AnyError> {
        let Progress {
            shard, state, sessions, record, child, plugin, absorbed, lost, meta, ..
        } = progress;
        shard.checkpoints.lock().note_up_to(state.applied.index, &progress.hashes);
        effects.state_hashes.push(progress.hashes);
        if !sessions.is_empty() {
            shard.sessions.lock().keep(sessions);
        }
        let advance = || {
            let before = std::mem::replace(&mut *shard.applied.lock(), state);
            shard.signal.note(&progress.written, shard.record.shown_index(state.applied.index));
            before
        };
        let before = match progress.locks {
            Some(changes) => shard.locks.change(*changes, advance),
            None => advance(),
        };
        let is_break = before.applied.term != state.applied.term || shard.record.is_frozen();
        shard.mailbox.note(progress.letters, is_break);
        if let Some(changes) = progress.wakes {
            shard.wake_times.note(*changes, state.time_ms);
        }
        if let Some(meta) = meta {
            self.meta.send_replace(Some(Arc::from(meta)));
        }
        let Some(record) = record else { return Ok(()) };
        let group = record.group;
        if record.epoch != shard.record.epoch {
            effects.epochs.insert(group, record.epoch);
        }
        let moves_slots = record.slots != shard.record.slots;
        let mut after = if moves_slots || progress.is_cleared {
            shard.with_slots(*record, &self.storage)?
        } else {
            shard.with_record(*record)
        };
        if progress.is_cleared {
            after.note_empty();
        }
        if plugin.is_some() {
            after.plugin = plugin;
        } else if let Some(kept) = &mut after.plugin {
            // A merge may turn on `fresh_instances`.
            kept.limits = limits_of(after.record.allowance);
        }
        if let Some(child) = &child {
            *child.unmarked.lock() = shard.unmarked.lock().for_child();
        }
        if let Some(source) = absorbed.and_then(|(source, _)| self.shard(source)) {
            let of_source = *source.unmarked.lock();
            shard.unmarked.lock().absorb(of_source);
        }
        let born = child.as_ref().map(|child| child.record.group_descriptor(INITIAL_POSITION));
        if !self.replicas.change_if_here(after, child.map(|child| *child), absorbed) {
            // Another shard absorbed it meanwhile.
            return Ok(());
        }
        effects.born.extend(born);
        effects.gone.extend(absorbed);
        self.replicas.announce();
        Ok(self.wipe_unowned(&lost)?)
    }

    /// Creates a shard from unowned slots, wiping their data first. Its time begins at `time_ms`,
    /// in milliseconds since 1970.
    ///
    /// # Errors
    /// If a replica here owns some of the slots, or the shard was here before.
    pub fn found_shard(
        &self,
        record: ShardRecord,
        time_ms: u64,
    ) -> Result<raft_lite::GroupDescriptor, OpenError> {
        let _turn = self.changing.lock();
        let replicas = self.replicas.owners(&record.slots);
        let owner = bars_founding(&record, replicas.iter().map(|shard| &shard.record));
        let taken = owner.map(|other| format!("{} owns some of its slots here", other.name));
        // The other voters do not wait for this one, and may have replaced it meanwhile.
        let was_removed = self.was_removed(record.group, record.local.replica);
        if let Some(reason) = taken.or(was_removed.then(|| "its replica was removed".to_owned())) {
            return Err(
                raft_kv_storage::StorageError::Damaged { group: record.group, reason }.into()
            );
        }
        self.storage.wipe(&record.slots)?;
        let mut writes = WriteSet::new();
        writes.put_record(&record);
        let state = ApplyState { time_ms, ..ApplyState::INITIAL };
        writes.put_apply_state(record.group, &state);
        self.storage.write(writes)?;
        self.storage.flush()?;
        let descriptor = record.group_descriptor(INITIAL_POSITION);
        let shard = self.shard_of(record, state)?;
        shard.note_empty();
        self.replicas.put(shard);
        Ok(descriptor)
    }

    /// Creates a shard from the state of the halted local replica of `old`, which loses these
    /// slots. The data stays in place. The shard's time begins no earlier than `now_ms`.
    ///
    /// # Errors
    /// If there is no such replica, or it does not own the slots.
    pub fn refound_shard(
        &self,
        record: ShardRecord,
        old: GroupId,
        now_ms: u64,
    ) -> Result<raft_lite::GroupDescriptor, OpenError> {
        self.hand_slots_over(&self.changing.lock(), record, old, now_ms)
    }

    /// [`Machine::refound_shard`] for a caller that holds the `changing` lock.
    pub(super) fn hand_slots_over(
        &self,
        _turn: &MutexGuard<'_, ()>,
        record: ShardRecord,
        old: GroupId,
        now_ms: u64,
    ) -> Result<raft_lite::GroupDescriptor, OpenError> {
        // The old group may still be applying an entry.
        let _alone = self.writing.write();
        let damaged = |reason: &str| {
            let reason = reason.to_owned();
            OpenError::from(raft_kv_storage::StorageError::Damaged { group: old, reason })
        };
        let source = self.shard(old).ok_or_else(|| damaged("it has no replica here"))?;
        let Refounded { record, state, old: left } =
            refound(record, &source.record, &source.applied(), now_ms)
                .ok_or_else(|| damaged("its replica here does not own these slots"))?;
        let mut writes = WriteSet::new();
        writes.put_record(&left);
        writes.put_record(&record);
        writes.put_apply_state(record.group, &state);
        let descriptor = record.group_descriptor(INITIAL_POSITION);
        let shard = self.shard_of(record, state)?;
        let left = source.with_slots(left, &self.storage)?;
        self.storage.write(writes)?;
        self.storage.flush()?;
        self.replicas.change([left, shard], &[]);
        self.replicas.announce();
        Ok(descriptor)
    }

    /// Whether a replica of the group was here and was removed.
    pub fn was_removed(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.replicas.tombstone(group).is_some_and(|last| replica <= last)
    }
}

/// A group's state after one more entry.
pub(super) fn advanced(shard: &Shard, mut state: ApplyState, entry: &Entry) -> ApplyState {
    state.applied = entry.position;
    state.time_ms = shard.record.time_after(state.time_ms, Epoch(entry.epoch), entry.time_ms);
    let index = entry.position.index.0.to_le_bytes();
    state.state_hash = xxh3_64_with_seed(&index, state.state_hash);
    state
}

fn refused(refusal: Refusal, message: String) -> CommandOutcome {
    CommandOutcome::Failed(CommandFailure {
        kind: FailureKind::Failed as u32,
        code: refusal as u32,
        message,
    })
}
