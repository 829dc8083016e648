//! The commands of an entry that run one at a time: the orders of messages, transactions and objects, and the other commands
//! from the first whose slot was locked when the entry began.
//!
//! An entry that holds some ends its batch. They run after its other commands, in the order of the log and within
//! limits of their own, so their results do not depend on how entries were batched. Their calls take the positions
//! behind the entry's commands, so the positions of versions and events only rise.

use std::{any::Any, error::Error, mem, slice, time::Instant};

use raft_kv_sandbox::{
    BatchOutcome, Call, Events, HostError, MAX_ENTRY_COST, MAX_OUTPUT_BYTES, PluginResult, Tapped,
};
use raft_kv_storage::{Overlay, Slot};
use raft_kv_topology::{mail, transaction};
use raft_lite::{Command, CommandOutcome, Entry, Rejection};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Machine, ObjectRestore, OverlayStorage, Shard, ShardPlugin,
    admission::{Batch, alone, call},
    apply::outcome_of,
    applying::scheduling_fuel,
    headroom::MeasuredBatch,
    locks::LockChanges,
    outcomes::fold,
    priorities::Work,
    reruns::ShardTap,
    sessions::{Admission, answer_again},
    wakes::{BatchWakes, Woken},
};

pub(super) type AnyError = Box<dyn Error>;

/// No order of an entry begins after this many calls.
const MAX_CALLS: usize = 4096;
/// A version in the key-value store has room for this many positions.
const MAX_POSITIONS: usize = 1 << 20;

const FULL: CommandOutcome = CommandOutcome::Rejected(Rejection::EntryFull);

/// A command of a batch's last entry that has passed the shard's checks.
pub(super) struct Step {
    /// Its place among the batch's admissions.
    pub(super) place: usize,
    pub(super) kind: StepKind,
}

pub(super) enum StepKind {
    Mail { order: Box<mail::Order>, measures: bool },
    Transaction(Box<transaction::Order>),
    Object(Box<ObjectRestore>),
    Command,
}

/// The kind of a step's call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    Command,
    /// A command whose failure is known already, or is followed by a second try.
    Retried,
    Query,
}

/// The effects of a batch's calls so far, besides their writes.
pub(super) struct Produced {
    /// The outcomes to which sessions refer.
    pub(super) ran: Vec<CommandOutcome>,
    pub(super) events: Events,
    pub(super) woken: Option<Woken>,
}

/// What else the steps of an entry add to their batch.
#[derive(Default)]
pub(super) struct Stepped {
    /// Covers their writes and outcomes; none without steps.
    hash: Option<u64>,
    pub(super) bytes: usize,
    pub(super) locks: Option<Box<LockChanges>>,
}

impl Stepped {
    /// Rolls on the state hash, which is also the last of the entries' `hashes`.
    #[inline]
    pub(super) fn fold_into(&self, state_hash: &mut u64, hashes: &mut [u64]) {
        if let Some((hash, last)) = self.hash.zip(hashes.last_mut()) {
            *state_hash = xxh3_64_with_seed(&hash.to_le_bytes(), *state_hash);
            *last = *state_hash;
        }
    }
}

impl Machine {
    /// Applies the batch's steps, and puts their outcomes among its admissions.
    pub(super) fn apply_steps(
        &self,
        (shard, plugin): (&Shard, &ShardPlugin),
        (batch, entry): (&mut Batch, &Entry),
        overlay: Box<OverlayStorage>,
        produced: &mut Produced,
    ) -> Result<(Box<OverlayStorage>, Stepped), AnyError> {
        let (sealed, scanned) = (overlay.0.write_hashes().len(), overlay.0.busy_scan_time());
        let (first, all) =
            (batch.admissions.len() - entry.commands.len(), mem::take(&mut batch.steps));
        let mut steps = Steps {
            machine: self,
            shard,
            plugin,
            entry,
            now_ms: shard.record.session_time(batch.state.time_ms),
            is_full: produced.ran.last() == Some(&FULL),
            batch,
            produced,
            overlay: Some(overlay),
            locks: None,
            hash: 0,
            positions: 0,
            calls: 0,
            bytes: 0,
            cost: 0,
            fuel: 0,
        };
        for Step { place, kind } in &all {
            let outcome = steps.apply(place - first, kind)?;
            steps.batch.admissions[*place] = Admission::Known(outcome);
        }
        let Steps { batch, overlay, now_ms, locks, mut hash, calls, bytes, fuel, .. } = steps;
        shard.sessions.lock().sweep_for_created(&mut batch.sessions, &self.storage, now_ms)?;
        let overlay = overlay.expect("only a running call has it");
        let fuel = scheduling_fuel(fuel, overlay.0.busy_scan_time().saturating_sub(scanned));
        self.applying.note_fuel(shard.record.group, fuel, calls);
        if all.iter().any(|step| matches!(step.kind, StepKind::Transaction(_))) {
            plugin.tally.lock().note_fuel(fuel, calls);
            self.applying.note_output(bytes);
        }
        for written in &overlay.0.write_hashes()[sealed..] {
            hash = xxh3_64_with_seed(&written.to_le_bytes(), hash);
        }
        Ok((overlay, Stepped { hash: Some(hash), bytes, locks }))
    }
}

/// The shard while the steps of one entry are applied. Between steps, the overlay has no layer open.
pub(super) struct Steps<'a> {
    machine: &'a Machine,
    pub(super) shard: &'a Shard,
    pub(super) plugin: &'a ShardPlugin,
    entry: &'a Entry,
    /// The time of sessions.
    pub(super) now_ms: u64,
    pub(super) batch: &'a mut Batch,
    pub(super) produced: &'a mut Produced,
    overlay: Option<Box<OverlayStorage>>,
    pub(super) locks: Option<Box<LockChanges>>,
    /// Set once a command has found no room. Its proposer sends all later ones again, so none of them may run.
    is_full: bool,
    pub(super) hash: u64,
    /// Those taken by calls, and by the events of released locks.
    pub(super) positions: usize,
    calls: usize,
    pub(super) bytes: usize,
    /// See [`MAX_ENTRY_COST`]. Unlike `fuel`, it is the same on all replicas.
    pub(super) cost: u64,
    pub(super) fuel: u64,
}

impl Steps<'_> {
    /// Applies the entry's command at `position`.
    fn apply(&mut self, position: usize, kind: &StepKind) -> Result<CommandOutcome, AnyError> {
        let command = &self.entry.commands[position];
        let slot = Slot(command.slot);
        let outcome = match kind {
            StepKind::Mail { .. } | StepKind::Object(_) | StepKind::Command
                if self.is_locked(slot) =>
            {
                CommandOutcome::Rejected(Rejection::Frozen)
            }
            StepKind::Mail { order, measures } => return self.apply_mail(slot, order, *measures),
            StepKind::Transaction(_) if !self.has_room() => FULL,
            StepKind::Transaction(order) => self.apply_transaction(command, position, order)?,
            StepKind::Object(_) | StepKind::Command if self.is_full || !self.is_within_limits() => {
                FULL
            }
            StepKind::Object(order) => {
                self.once(command, |steps| steps.apply_object(slot, order))?
            }
            StepKind::Command => self.once(command, |steps| steps.apply_command(command))?,
        };
        self.is_full |= outcome == FULL;
        self.hash = fold(self.hash, 0, &outcome);
        Ok(outcome)
    }

    /// The outcome that the command's session has, or else that of `apply`, which it then records.
    pub(super) fn once(
        &mut self,
        command: &Command,
        apply: impl FnOnce(&mut Self) -> Result<CommandOutcome, AnyError>,
    ) -> Result<CommandOutcome, AnyError> {
        if command.session == 0 {
            return apply(self);
        }
        let (rows, next) = (&mut self.batch.sessions, (self.now_ms, self.produced.ran.len()));
        let admission =
            self.shard.sessions.lock().admit(rows, &self.machine.storage, command, next)?;
        Ok(match admission {
            Admission::Run => {
                let outcome = apply(self)?;
                self.produced.ran.push(outcome.clone());
                outcome
            }
            Admission::Known(outcome) => outcome,
            Admission::SameAs(place) => answer_again(&self.produced.ran[place]),
            Admission::Rejected(rejection) => CommandOutcome::Rejected(rejection),
        })
    }

    /// Runs a client's command or a wake.
    fn apply_command(&mut self, command: &Command) -> Result<CommandOutcome, AnyError> {
        let (shard, ShardPlugin { module, limits, tally, .. }) = (self.shard, self.plugin);
        let (call, fuel_before) = (self.next_call(command), self.fuel);
        let measured = MeasuredBatch::begin(shard, slice::from_ref(&call), self.overlay());
        let wakes = BatchWakes::among(slice::from_ref(&call));
        let (result, events) = self.run(CallKind::Command, |executor, overlay| {
            executor.apply_traced(module, limits, alone(call, command), overlay)
        })?;
        self.emit(&events);
        let (results, fuel) = (slice::from_ref(&result), self.fuel - fuel_before);
        measured.finish(shard, results, self.overlay());
        // An earlier order may have begun to measure, and the next must not count this command.
        self.overlay().take_changes();
        wakes.count(&mut tally.lock(), module, results, fuel);
        if let Some(woken) = wakes.finish(shard, results, (fuel, fuel), self.overlay())? {
            self.produced.woken.get_or_insert_default().add(Slot(command.slot), woken);
        }
        Ok(outcome_of(result))
    }

    /// Runs one call, and charges it to the entry.
    pub(super) fn run(
        &mut self,
        kind: CallKind,
        job: impl FnOnce(Tapped<'_>, Box<OverlayStorage>) -> Result<(BatchOutcome, u64), HostError>
        + Send,
    ) -> Result<(PluginResult, Events), HostError> {
        let overlay = self.overlay.take().expect("only a running call has it");
        let (meter, started) = (&self.plugin.meter, Instant::now());
        let (machine, tenant) = (self.machine, self.shard.tenant());
        let mut tap = ShardTap::new(machine, self.shard).keeping_faults(kind != CallKind::Retried);
        let (mut outcome, cost) = machine.appliers.run_for(tenant, |executor| {
            let job = || job(executor.tapped(&mut tap), overlay);
            machine.priorities.run(Work::Commands(tenant), 1, job)
        })?;
        let storage: Box<dyn Any> = outcome.storage;
        self.overlay = Some(storage.downcast().expect("the executor gives back what it was given"));
        for end in outcome.run_ends {
            self.plugin.tally.lock().count_run(end);
        }
        self.calls += 1;
        self.positions += 1;
        self.bytes += outcome.output_bytes;
        self.cost = self.cost.saturating_add(cost);
        self.fuel += outcome.fuel;
        match kind == CallKind::Query {
            true => meter.count_queries(1, started.elapsed()),
            false => meter.count_commands(&outcome.results, outcome.fuel, started.elapsed()),
        }
        Ok((outcome.results.pop().expect("a job runs its first call"), outcome.events))
    }

    pub(super) fn emit(&mut self, events: &Events) {
        events.iter().for_each(|event| self.produced.events.push(event));
    }

    pub(super) fn is_locked(&self, slot: Slot) -> bool {
        let changed = self.locks.as_ref().and_then(|changes| changes.is_locked(slot));
        changed.unwrap_or_else(|| self.shard.locks.of(slot).is_some())
    }

    /// Whether another message or part of a transaction may begin.
    pub(super) fn has_room(&self) -> bool {
        self.calls < MAX_CALLS && self.is_within_limits()
    }

    fn is_within_limits(&self) -> bool {
        self.position() + transaction::MAX_CALLS <= MAX_POSITIONS
            && self.bytes < MAX_OUTPUT_BYTES
            && self.cost < MAX_ENTRY_COST
    }

    pub(super) fn overlay(&mut self) -> &mut Overlay {
        &mut self.overlay.as_mut().expect("only a running call has it").0
    }

    /// The position of the next call.
    pub(super) fn position(&self) -> usize {
        self.entry.commands.len() + self.positions
    }

    pub(super) fn next_call(&self, command: &Command) -> Call {
        let call = call(&self.shard.record, &self.batch.state, self.position(), command);
        Call { seed: call.seed.with_entropy(self.entry.entropy), ..call }
    }
}
