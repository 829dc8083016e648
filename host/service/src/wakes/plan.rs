//! Chooses the commands of a shard's next entry of wakes, from the outcomes of earlier ones.
//!
//! A slot gets, in this order: the notice of its last failure, wakes for first attempts if the module has named
//! timers, and plain wakes. Only those retry a timer that has failed, and after a failure there is one. So any
//! number of retries delay the slot's healthy timers by one attempt.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use bytes::Bytes;
use raft_kv_engine::Wake;
use raft_kv_sdk::__private::timers::{FIRED, FIRST_ATTEMPTS, IDLE, NO_ROOM, Note};
use raft_kv_storage::Slot;
use raft_kv_topology::wake_command;
use raft_lite::{Command, CommandOutcome};

use crate::{FailureKind, ServiceError};

#[derive(Default)]
pub(super) struct Planner {
    /// For each slot of the last entry, its wakes that did work: plain ones, and those for first attempts.
    worked: BTreeMap<u32, [usize; 2]>,
    /// The shard's time after that entry.
    last_ms: u64,
    failures: BTreeMap<u32, Failure>,
    /// The slots whose next single wake is for first attempts.
    yielding: BTreeSet<u32>,
}

/// A failed wake that the plugin has not been told of.
struct Failure {
    note: Bytes,
    skips_retries: bool,
    time_ms: u64,
}

impl Planner {
    fn notice(&self, wake: &Wake, has_named_timers: bool) -> Option<Command> {
        let failure = self.failures.get(&wake.slot.0).filter(|failure| {
            has_named_timers && (wake.is_retry || wake.time_ms <= failure.time_ms)
        });
        let key = Some(failure.map(|failure| failure.note.clone()).unwrap_or_default());
        (wake.is_retry || failure.is_some())
            .then(|| Command { key, ..wake_command(wake.slot, true) })
    }

    /// The command for a slot that gets only one.
    pub(super) fn single(&self, wake: &Wake, has_named_timers: bool) -> Command {
        self.notice(wake, has_named_timers).unwrap_or_else(|| {
            match has_named_timers && self.yielding.contains(&wake.slot.0) {
                true => first_attempts(wake.slot),
                false => wake_command(wake.slot, false),
            }
        })
    }

    /// A wake may fire only one timer. So a slot that was still due after the last entry gets twice as many
    /// wakes as did work there, up to `most` in all. A backlog or a failure adds up to two for each slot.
    pub(super) fn entry(&self, due: &[Wake], most: usize, has_named_timers: bool) -> Vec<Command> {
        let (mut commands, mut spare) = (Vec::new(), most.saturating_sub(due.len()));
        let mut doubled = |worked: usize| {
            let extras = (2 * worked).saturating_sub(1).min(spare);
            spare -= extras;
            1 + extras
        };
        for wake in due {
            commands.extend(self.notice(wake, has_named_timers));
            if wake.is_retry && !self.failures.contains_key(&wake.slot.0) {
                continue;
            }
            let has_backlog = wake.time_ms <= self.last_ms;
            let worked = self.worked.get(&wake.slot.0).filter(|_| has_backlog);
            let [plain, first] = worked.copied().unwrap_or_default();
            if has_named_timers && has_backlog {
                commands.extend(iter::repeat_n(first_attempts(wake.slot), doubled(first)));
            }
            let count = if wake.is_retry || first > 0 { 1 } else { doubled(plain) };
            commands.extend(iter::repeat_n(wake_command(wake.slot, false), count));
        }
        commands
    }

    /// Notes an entry that ended at the shard's time `now_ms`. It has no outcomes if they are unknown.
    pub(super) fn learn(&mut self, commands: &[Command], outcomes: &[CommandOutcome], now_ms: u64) {
        (self.worked, self.last_ms) = (BTreeMap::new(), now_ms);
        for Command { slot, payload, .. } in commands {
            self.failures.remove(slot);
            if payload[..] != [1] && !self.yielding.remove(slot) {
                self.yielding.insert(*slot);
            }
        }
        let mut stuck = None;
        for (command, outcome) in commands.iter().zip(outcomes) {
            let (slot, skips_retries) = (command.slot, command.payload == FIRST_ATTEMPTS);
            match outcome {
                CommandOutcome::Applied(answer) => {
                    // The success of a retry says nothing of a first attempt that has failed.
                    let is_mended = |failure: &Failure| !failure.skips_retries || answer == FIRED;
                    if self.failures.get(&slot).is_some_and(is_mended) {
                        self.failures.remove(&slot);
                    }
                    if !is_notice(command) && answer != IDLE {
                        self.worked.entry(slot).or_default()[usize::from(skips_retries)] += 1;
                    }
                }
                // A plugin that fails the notice too gets only notices, until one succeeds.
                CommandOutcome::Failed(_) if is_notice(command) => stuck = Some(slot),
                CommandOutcome::Failed(failure) if stuck != Some(slot) => {
                    self.failures.entry(slot).or_insert_with(|| {
                        let note = note_of(failure.clone().into(), skips_retries);
                        Failure { note, skips_retries, time_ms: now_ms }
                    });
                }
                _ => {}
            }
        }
    }
}

fn first_attempts(slot: Slot) -> Command {
    Command { payload: FIRST_ATTEMPTS.into(), ..wake_command(slot, false) }
}

/// Whether a wake tells the plugin to set its next work aside.
pub(super) fn is_notice(command: &Command) -> bool {
    !command.payload.is_empty() && command.payload != FIRST_ATTEMPTS
}

/// The notice that a wake's work has to wait. Without named timers, a plugin knows only that of a failure.
pub(super) fn no_room(wake: &Command, has_named_timers: bool, reason: &str) -> Command {
    if !has_named_timers {
        return wake_command(Slot(wake.slot), true);
    }
    let key = Some(Note::encode(false, wake.payload == FIRST_ATTEMPTS, reason).into());
    Command { payload: NO_ROOM.into(), key, ..wake.clone() }
}

fn note_of(error: ServiceError, skips_retries: bool) -> Bytes {
    let is_out_of_fuel = matches!(error, ServiceError::Plugin { kind: FailureKind::OutOfFuel, .. });
    let text = match error {
        ServiceError::Plugin { kind: FailureKind::Failed, message, .. } => message,
        other => other.to_string(),
    };
    Note::encode(is_out_of_fuel, skips_retries, &text).into()
}
