//! Applying the rest of a halted replica's log, before its shard is rebuilt from it.
//!
//! A follower learns of a commit after the client does, so entries beyond its commit index may have been
//! acknowledged.
//!
//! Invariant: a replica has one [`Writer`]. Its applier may still be at work after the halt, and so may an
//! earlier attempt; their batches are refused, so no entry takes effect twice.

use std::collections::BTreeMap;

use raft_kv_storage::ShardRecord;
use raft_kv_topology::{ReplaceStep, RestoreStep, ShardChange};
use raft_lite::{
    ApplyError, Effects, Entry, EntryKind, GroupEntries, GroupId, Index, LogStore, ReplicaId,
    Startup, decide_startup,
};

use super::Machine;

/// Bytes of log entries that are read at once.
const READ_BYTES: u64 = 4 << 20;

/// The right to store the effects of a replica's entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Writer(u64);

impl Writer {
    pub(super) const APPLIER: Writer = Writer(0);
}

/// The replicas here whose writer is not their applier.
#[derive(Default)]
pub(super) struct Writers(BTreeMap<(GroupId, ReplicaId), Writer>);

impl Writers {
    pub(super) fn check(&self, record: &ShardRecord, writer: Writer) -> Result<(), ApplyError> {
        let group = record.group;
        match self.0.get(&(group, record.local.replica)).is_none_or(|own| *own == writer) {
            true => Ok(()),
            false => Err(ApplyError { group, message: "its shard is being rebuilt".to_owned() }),
        }
    }
}

/// Applies the entries of a halted replica's log that are not in its state. Plugins run on the caller's
/// stack, which has to be as large as an applier's.
///
/// # Errors
/// Why it stopped early. The entries before that one are applied.
pub fn apply_log_tail(machine: &Machine, group: GroupId, log: &dyn LogStore) -> Result<(), String> {
    let gone = || "it has no replica here".to_owned();
    let mut writers = machine.writing.write();
    let shard = machine.shard(group).ok_or_else(gone)?;
    writers.0.retain(|(group, replica), _| !machine.was_removed(*group, *replica));
    let writer = writers.0.entry((group, shard.record.local.replica)).or_insert(Writer::APPLIER);
    writer.0 += 1;
    let (writer, applied) = (*writer, shard.applied().applied);
    drop(writers);

    let found = log.state(group).map_err(|error| error.to_string());
    let state = match decide_startup(shard.record.group_descriptor(applied).record, found) {
        Startup::Resume(state) => state,
        Startup::Create { .. } => return Ok(()),
        Startup::Quarantine(reason) => return Err(reason),
    };
    let mut waiting = Vec::new();
    read_log(log, group, (applied.index, state.last.index), |entry| {
        // The operation of an uncommitted change may have been reported as rolled back. The change is
        // applied only for the sake of writes that follow it.
        let is_due = !entry.commands.is_empty() || entry.position.index <= state.hard_state.commit;
        waiting.push(entry);
        if !is_due {
            return Ok(());
        }
        waiting.drain(..).try_for_each(|entry| {
            let index = entry.position.index;
            if involves_others(&entry) {
                return Err(format!("log entry {index} splits, merges or closes the shard"));
            }
            let batch = [GroupEntries { group, entries: vec![entry] }];
            machine
                .apply_as(writer, &batch, &mut Effects::default())
                .map_err(|error| format!("log entry {index} cannot be applied: {}", error.message))
        })
    })
}

/// Whether an entry is a change that other shards or the cluster would have to follow.
fn involves_others(entry: &Entry) -> bool {
    entry.kind == EntryKind::Structural as i32
        && !matches!(
            ShardChange::decode(&entry.structural),
            Ok(ShardChange::Activate { .. }
                | ShardChange::SetTime { .. }
                | ShardChange::Prepare { .. }
                | ShardChange::Cancel { .. }
                | ShardChange::Close { .. }
                | ShardChange::Unfreeze { .. }
                | ShardChange::Replace(ReplaceStep::Hold | ReplaceStep::Release)
                | ShardChange::Resume
                | ShardChange::Restore { step: RestoreStep::Open, .. })
        )
}

/// Gives `each` a group's entries after `after` up to `last`.
///
/// # Errors
/// If `each` fails, or an entry cannot be read.
pub fn read_log(
    log: &dyn LogStore,
    group: GroupId,
    (mut after, last): (Index, Index),
    mut each: impl FnMut(Entry) -> Result<(), String>,
) -> Result<(), String> {
    while after < last {
        let read = |bytes| log.entries(group, after.next(), last.next(), bytes);
        // The entries before a damaged one are still read.
        let entries = read(READ_BYTES).or_else(|_| read(1));
        let unreadable = |index, error: &dyn std::error::Error| {
            format!("log entry {index} cannot be read: {error}")
        };
        for entry in entries.map_err(|error| unreadable(after.next(), &error))? {
            after = entry.index();
            let decoded = Entry::decode(entry.position(), entry.payload().clone());
            each(decoded.map_err(|error| unreadable(after, &error))?)?;
        }
    }
    Ok(())
}
