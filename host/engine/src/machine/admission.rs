//! Checks before a command runs: slot ownership, expiry, compatibility with the plugin, and
//! deduplication of retries.

use std::cell::LazyCell;

use bytes::Bytes;
use raft_kv_sandbox::{Accounting, Call, PluginModule, Protocol, Seed};
use raft_kv_storage::{ApplyState, ShardRecord, Slot};
use raft_kv_topology::{
    FIRST_TURN_PROTOCOL, KV_PLUGIN, OBJECT_PROTOCOL, Protocols, WAKE_PROTOCOL, caller_in,
    check_caller, check_key, check_protocol,
    mail::{self, MAIL_PROTOCOL},
    trace_in,
    transaction::{self, TRANSACTION_PROTOCOL},
};
use raft_lite::{
    ApplyError, Command, CommandOutcome, Entry, EntryKind, Epoch, GroupId, MembershipChange,
    Rejection,
};

use super::{
    Machine, ObjectRestore, Shard,
    apply::{change_members, in_service, is_membership},
    environment_of,
    sessions::{Admission, BatchRows, MAX_ENTRY_BYTES},
    steps::{Step, StepKind},
    wakes::is_scheduled_wake,
};

/// Entries between two periodic session sweeps, each of one slot.
pub(super) const SWEEP_INTERVAL_ENTRIES: u64 = 256;

/// A group's entries on their way through the plugin.
pub(super) struct Batch {
    pub(super) state: ApplyState,
    /// The decision for each command.
    pub(super) admissions: Vec<Admission>,
    /// The commands that run.
    pub(super) calls: Vec<Call>,
    /// The trace contexts of those that have one, by their place.
    pub(super) traces: Vec<(usize, Bytes)>,
    /// The commands that run one at a time, which are all in its last entry.
    pub(super) steps: Vec<Step>,
    /// The number of entries that were admitted.
    pub(super) entries: usize,
    pub(super) sessions: BatchRows,
    /// The outcome of each membership change.
    pub(super) changes: Vec<CommandOutcome>,
    /// The shard's new record, if it changed.
    pub(super) record: Option<Box<ShardRecord>>,
}

impl Batch {
    /// Makes the next command a step, which counts as rejected until it is applied.
    fn defer(&mut self, kind: StepKind) -> Admission {
        self.steps.push(Step { place: self.admissions.len(), kind });
        Admission::Rejected(Rejection::Frozen)
    }

    fn admit_order(&mut self, record: &ShardRecord, command: &Command, now_ms: u64) {
        let kind = record.check(command, now_ms).and_then(|()| match command.protocol {
            MAIL_PROTOCOL => match mail::Order::of_command(command, record.keyspace.id)? {
                // Only an operator mends letters. All other orders are a courier's.
                (order, _) if record.is_paused && !matches!(order, mail::Order::Mend(_)) => {
                    Err(Rejection::Frozen)
                }
                (order, measures) => Ok(StepKind::Mail { order: Box::new(order), measures }),
            },
            OBJECT_PROTOCOL => ObjectRestore::of_command(command, record.keyspace.id)
                .map(|order| StepKind::Object(Box::new(order))),
            _ => transaction::Order::of_command(command, record.keyspace.id)
                .map(|order| StepKind::Transaction(Box::new(order))),
        });
        let admission = kind.map_or_else(Admission::Rejected, |kind| self.defer(kind));
        self.admissions.push(admission);
    }

    /// How many of its `entries` it takes to hold the first `calls` calls; at least one.
    pub(super) fn entries_for(&self, calls: usize, entries: &[Entry]) -> usize {
        let (mut admissions, mut found) = (self.admissions.iter(), 0);
        let last = entries[..self.entries].iter().position(|entry| {
            let of_entry = admissions.by_ref().take(entry.commands.len());
            found += of_entry.filter(|admission| matches!(admission, Admission::Run)).count();
            found >= calls
        });
        last.map_or(self.entries, |last| last + 1)
    }
}

impl Shard {
    /// Whether its plugin asks for routing keys.
    pub(super) fn takes_key(&self) -> bool {
        self.module().is_some_and(|module| module.info().takes_key)
    }
}

/// The demands of a plugin on its commands.
#[derive(Default)]
pub(super) struct Needs {
    takes_key: bool,
    takes_caller: bool,
    protocols: Protocols,
}

impl Needs {
    pub(super) fn of(module: &PluginModule) -> Self {
        let info = module.info();
        // Admission, sessions and the limits of an entry are versioned by `Accounting`.
        let (Accounting::V1 | Accounting::V2) = info.manifest.accounting;
        let is_kv = module.declared().protocol == Some(Protocol::Kv);
        let is_named_kv = info.manifest.name == KV_PLUGIN;
        let protocols = Protocols { is_kv, is_named_kv, takes_wakes: info.takes_wakes };
        Needs { takes_key: info.takes_key, takes_caller: info.takes_caller, protocols }
    }

    pub(super) fn check(&self, command: &Command) -> Result<(), Rejection> {
        check_protocol(command, self.protocols)?;
        check_key(command, self.takes_key)?;
        check_caller(command, self.takes_caller)
    }
}

impl Machine {
    /// Checks the commands of a group's entries in order. Stops at an earlier entry if the batch's
    /// session rows reach the memory bound, or after one with steps: only those change locks.
    pub(super) fn admit(
        &self,
        shard: &Shard,
        group: GroupId,
        entries: &[Entry],
    ) -> Result<Batch, Box<dyn std::error::Error>> {
        let commands = entries.iter().map(|entry| entry.commands.len()).sum();
        let mut batch = Batch {
            state: shard.applied(),
            admissions: Vec::with_capacity(commands),
            calls: Vec::with_capacity(commands),
            traces: Vec::new(),
            steps: Vec::new(),
            entries: 0,
            sessions: BatchRows::default(),
            changes: Vec::new(),
            record: in_service(&shard.record),
        };
        for entry in entries {
            if batch.sessions.bytes() >= MAX_ENTRY_BYTES || !batch.steps.is_empty() {
                break;
            }
            batch.state.applied = entry.position;
            match membership_change(group, entry)? {
                None if entry.is_noop => {}
                None => self.admit_commands(shard, entry, &mut batch)?,
                Some(change) => {
                    let epoch = Epoch(entry.epoch);
                    let outcome = change_members(&mut batch.record, shard, epoch, change);
                    batch.changes.push(outcome);
                }
            }
            batch.entries += 1;
        }
        Ok(batch)
    }

    /// Checks the commands of the batch's current entry.
    fn admit_commands(
        &self,
        shard: &Shard,
        entry: &Entry,
        batch: &mut Batch,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let (record, mut sessions) = (&shard.record, LazyCell::new(|| shard.sessions.lock()));
        let before_ms = batch.state.time_ms;
        batch.state.time_ms = record.time_after(before_ms, Epoch(entry.epoch), entry.time_ms);
        let now_ms = record.session_time(batch.state.time_ms);
        batch.sessions.begin_entry();
        let (mut is_full, mut met_lock, has_locks) = (false, false, !shard.locks.is_empty());
        let plugin = shard.module().map(Needs::of).unwrap_or_default();
        let holds_timers = shard.holds_timers();
        let (first, mut calls) = (batch.admissions.len(), batch.calls.len());
        for command in &entry.commands {
            if matches!(command.protocol, MAIL_PROTOCOL | TRANSACTION_PROTOCOL | OBJECT_PROTOCOL) {
                batch.admit_order(record, command, now_ms);
                continue;
            }
            let checked = record.check(command, now_ms).and_then(|()| plugin.check(command));
            let admission = match checked {
                // Once the entry is full, all later commands are rejected too, to preserve order.
                _ if is_full => Admission::Rejected(Rejection::EntryFull),
                Err(rejection) => Admission::Rejected(rejection),
                Ok(()) if holds_timers && is_scheduled_wake(command) => {
                    Admission::Rejected(Rejection::Frozen)
                }
                Ok(())
                    if has_locks && (met_lock || shard.locks.of(Slot(command.slot)).is_some()) =>
                {
                    met_lock = true;
                    batch.defer(StepKind::Command)
                }
                Ok(()) if command.session == 0 => Admission::Run,
                Ok(()) => {
                    sessions.admit(&mut batch.sessions, &self.storage, command, (now_ms, calls))?
                }
            };
            is_full |= matches!(admission, Admission::Rejected(Rejection::EntryFull));
            calls += usize::from(matches!(admission, Admission::Run));
            batch.admissions.push(admission);
        }
        // In a pass of their own: cloning a payload is atomic, and would wait for each check's cache miss.
        let commands = entry.commands.iter().zip(&batch.admissions[first..]).enumerate();
        for (position, (command, admission)) in commands {
            if matches!(admission, Admission::Run) {
                let call = call(record, &batch.state, position, command);
                if let Some(trace) = trace_in(command) {
                    batch.traces.push((batch.calls.len(), trace));
                }
                batch.calls.push(Call { seed: call.seed.with_entropy(entry.entropy), ..call });
            }
        }
        if !batch.sessions.is_empty() {
            sessions.sweep_for_created(&mut batch.sessions, &self.storage, now_ms)?;
        }
        if let Some(slot) = sessions_to_sweep(record, batch.state.applied.index.0) {
            sessions.sweep(&mut batch.sessions, &self.storage, slot, now_ms)?;
        }
        Ok(())
    }
}

/// The slot whose sessions are swept at this index, if any, in round-robin order. Frozen shards are
/// skipped, because another shard may own their slots by now.
fn sessions_to_sweep(record: &ShardRecord, index: u64) -> Option<Slot> {
    if record.is_frozen() || !index.is_multiple_of(SWEEP_INTERVAL_ENTRIES) {
        return None;
    }
    let slots: Vec<Slot> = record.slots.iter().flat_map(|range| range.slots()).collect();
    let (sweep, count) = (index / SWEEP_INTERVAL_ENTRIES, slots.len() as u64);
    slots.get(sweep.checked_rem(count)? as usize).copied()
}

/// The entry's membership change, if any. An unknown entry kind is an error: a newer version wrote
/// it.
pub(super) fn membership_change(
    group: GroupId,
    entry: &Entry,
) -> Result<Option<&MembershipChange>, ApplyError> {
    match &entry.membership {
        None if entry.kind == EntryKind::Commands as i32 => Ok(None),
        Some(change) if is_membership(entry) => Ok(Some(change)),
        _ => {
            let message = "its log holds a change that this version does not know".to_owned();
            Err(ApplyError { group, message })
        }
    }
}

/// A command's call as a batch of one, with its trace context.
pub(super) fn alone(call: Call, command: &Command) -> (Vec<Call>, Vec<(usize, Bytes)>) {
    (vec![call], Vec::from_iter(trace_in(command).map(|trace| (0, trace))))
}

#[inline]
pub(super) fn call(
    record: &ShardRecord,
    state: &ApplyState,
    position: usize,
    command: &Command,
) -> Call {
    let (index, position) = (state.applied.index.0, position as u32);
    Call {
        slot: command.slot,
        environment: environment_of(record),
        index: record.shown_index(state.applied.index),
        time_ms: state.time_ms,
        position,
        generation: record.lineage.generation.0,
        seed: Seed::At { group: record.group.0, index, position },
        payload: command.payload.clone(),
        key: command.key.clone(),
        caller: caller_in(command),
        is_wake: command.protocol == WAKE_PROTOCOL,
        may_take_turn: command.protocol == FIRST_TURN_PROTOCOL && !record.is_paused,
    }
}
