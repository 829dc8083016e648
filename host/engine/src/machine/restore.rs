//! Applying the entries of a shard that a backup is restored into. Its plugin does not run: rows are
//! stored as they come, the backup's outcomes are recorded in their sessions, and clients' commands are rejected.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_sandbox::MAX_OUTPUT_BYTES;
use raft_kv_storage::{BackupId, ReadView, ShardDescriptor, Storage, StorageError, WriteSet};
use raft_kv_topology::rows::{rows_of, split_mail_mark};
use raft_lite::{ApplyError, Command, CommandOutcome, Epoch, GroupEntries, Rejection};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Shard,
    activation::slots_with_data,
    admission::membership_change,
    apply::{Part, Progress, change_members, in_service},
    cluster::advanced,
    contents::has_mail_rows,
    sessions::{Admission, BatchRows, row::saved::saved_outcomes},
};

/// Applies a group's entries, and adds their rows to `writes`; only the first ones if they are large.
pub(super) fn apply_rows(
    storage: &Storage,
    shard: Arc<Shard>,
    group: &GroupEntries,
    writes: &mut WriteSet,
    outcomes: &mut Vec<CommandOutcome>,
) -> Result<Part, ApplyError> {
    let (mut state, mut record) = (shard.applied(), in_service(&shard.record));
    let (mut entries, mut bytes, mut is_structural) = (0, 0, false);
    let (mut hashes, mut recorded) = (Vec::new(), Recorded::default());
    let failed =
        |error: StorageError| ApplyError { group: group.group, message: error.to_string() };
    for entry in &group.entries {
        if bytes + recorded.sessions.bytes() >= MAX_OUTPUT_BYTES {
            break;
        }
        state = advanced(&shard, state, entry);
        if let Some(change) = membership_change(group.group, entry)? {
            let outcome = change_members(&mut record, &shard, Epoch(entry.epoch), change);
            let is_applied = matches!(outcome, CommandOutcome::Applied(_));
            state.state_hash = xxh3_64_with_seed(&[u8::from(is_applied)], !state.state_hash);
            is_structural |= is_applied;
            outcomes.push(outcome);
        }
        for command in &entry.commands {
            let taken = match BackupId::carries_outcomes(command) {
                true => recorded.add(storage, &shard, command, state.time_ms).map_err(failed)?,
                false => write_rows(&shard.record, command, writes),
            };
            outcomes.push(match taken {
                Ok(()) => {
                    let hash = xxh3_64_with_seed(&command.slot.to_le_bytes(), state.state_hash);
                    state.state_hash = xxh3_64_with_seed(&command.payload, hash);
                    bytes += command.payload.len();
                    CommandOutcome::Applied(Bytes::new())
                }
                Err(rejection) => CommandOutcome::Rejected(rejection),
            });
        }
        hashes.push(state.state_hash);
        entries += 1;
    }
    writes.put_apply_state(group.group, &state);
    if let Some(record) = &record {
        writes.put_record(record);
    }
    let Recorded { mut sessions, outcomes } = recorded;
    sessions.finish(&outcomes, writes);
    bytes += sessions.bytes();
    let progress =
        Progress { record, is_structural, hashes, sessions, ..Progress::new(shard, state) };
    Ok(Part { progress, entries, bytes })
}

/// The backup's outcomes that a batch adds to sessions.
#[derive(Default)]
struct Recorded {
    sessions: BatchRows,
    outcomes: Vec<CommandOutcome>,
}

impl Recorded {
    /// Adds the outcomes of a command, but for those that have expired or that their session has already.
    fn add(
        &mut self,
        storage: &Storage,
        shard: &Shard,
        command: &Command,
        time_ms: u64,
    ) -> Result<Result<(), Rejection>, StorageError> {
        let block = |slot| Ok((slot, saved_outcomes(&command.payload).ok_or(Rejection::Frozen)?));
        let (slot, saved) = match shard.record.check_rows(command).and_then(block) {
            Ok(checked) => checked,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let (mut cache, now_ms) = (shard.sessions.lock(), shard.record.session_time(time_ms));
        for (original, outcome) in saved {
            let not_after_ms = shard.record.session_time(original.not_after_ms);
            let original = Command { slot: slot.0, not_after_ms, ..original };
            // The block bounds the work, so no outcome is rejected for a full entry.
            self.sessions.begin_entry();
            let next = (now_ms, self.outcomes.len());
            if cache.admit(&mut self.sessions, storage, &original, next)? == Admission::Run {
                self.outcomes.push(outcome);
            }
        }
        cache.sweep_for_created(&mut self.sessions, storage, now_ms)?;
        Ok(Ok(()))
    }
}

/// Writes all rows of a command, or none.
fn write_rows(
    shard: &ShardDescriptor,
    command: &Command,
    writes: &mut WriteSet,
) -> Result<(), Rejection> {
    let slot = shard.check_rows(command)?;
    let (_, is_mail) = split_mail_mark(command.slot);
    // The proposer has checked the block; a malformed one is treated like a client's command.
    for (key, value) in rows_of(&command.payload).ok_or(Rejection::Frozen)? {
        match is_mail {
            true => writes.put_mail_row(slot, key, value),
            false => writes.put_row(slot, key, value),
        }
    }
    Ok(())
}

/// Removes the rows of a shard whose restore begins or is aborted. The sessions of earlier clients stay, and
/// so do the fences of aborted transactions.
pub(super) fn remove_rows(
    storage: &Arc<Storage>,
    shard: &ShardDescriptor,
    writes: &mut WriteSet,
) -> Result<(), StorageError> {
    let view = ReadView::Latest(Arc::clone(storage));
    for slot in slots_with_data(shard, &view) {
        writes.delete_rows(slot?);
    }
    for slot in shard.slots.iter().flat_map(|range| range.slots()) {
        if has_mail_rows(slot, &view)? {
            writes.delete_mail_rows(slot);
        }
    }
    Ok(())
}
