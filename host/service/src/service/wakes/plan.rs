//! Chooses the commands of a shard's next entry of wakes, from the outcomes of earlier ones.
//!
//! A slot gets, in this order: the notice of its last failure, extra wakes for a backlog, and a plain wake.
//! In a module with named timers, only the plain wake retries a timer that has failed. So any number of
//! those delay the slot's healthy timers by one attempt.

use std::{collections::BTreeMap, iter};

use bytes::Bytes;
use raft_kv_sdk::__private::timers::{FIRST_ATTEMPTS, IDLE, NO_ROOM, Note};
use raft_kv_topology::wake_command;
use raft_lite::{Command, CommandOutcome};

use crate::{
    machine::Wake,
    service::{FailureKind, ServiceError},
    storage::Slot,
};

#[derive(Default)]
pub(super) struct Planner {
    /// For each slot of the last entry, its wakes that did work.
    worked: BTreeMap<u32, usize>,
    /// The shard's time after that entry.
    last_ms: u64,
    /// For each slot whose last wake failed, the [`Note`] about it.
    notes: BTreeMap<u32, Bytes>,
}

impl Planner {
    /// The first command for a slot.
    pub(super) fn first(&self, wake: &Wake, has_named_timers: bool) -> Command {
        let note = self.notes.get(&wake.slot.0).filter(|_| wake.is_retry && has_named_timers);
        Command {
            key: Some(note.cloned().unwrap_or_default()),
            ..wake_command(wake.slot, wake.is_retry)
        }
    }

    /// A wake may fire only one timer. So a slot that was still due after the last entry gets twice as many
    /// wakes as did work there, up to `most` in all. A failure adds up to two.
    pub(super) fn entry(&self, due: &[Wake], most: usize, has_named_timers: bool) -> Vec<Command> {
        let (mut commands, mut spare) = (Vec::new(), most.saturating_sub(due.len()));
        for wake in due {
            let plain = wake_command(wake.slot, false);
            let worked = self.worked.get(&wake.slot.0).filter(|_| wake.time_ms <= self.last_ms);
            let worked = worked.filter(|_| has_named_timers || !wake.is_retry);
            let extras = worked.map_or(0, |worked| (2 * worked).saturating_sub(1).min(spare));
            spare -= extras;
            commands.extend(wake.is_retry.then(|| self.first(wake, has_named_timers)));
            commands.extend(match has_named_timers {
                true => iter::repeat_n(
                    Command { payload: FIRST_ATTEMPTS.into(), ..plain.clone() },
                    extras.max(wake.is_retry.into()),
                ),
                false => iter::repeat_n(plain.clone(), extras),
            });
            if !wake.is_retry || self.notes.contains_key(&wake.slot.0) {
                commands.push(plain);
            }
        }
        commands
    }

    /// Notes an entry that ended at the shard's time `now_ms`.
    pub(super) fn learn(&mut self, commands: &[Command], outcomes: &[CommandOutcome], now_ms: u64) {
        (self.worked, self.last_ms) = (BTreeMap::new(), now_ms);
        commands.iter().zip(outcomes).for_each(|(command, _)| _ = self.notes.remove(&command.slot));
        let mut stuck = None;
        for (command, outcome) in commands.iter().zip(outcomes) {
            let slot = command.slot;
            match outcome {
                CommandOutcome::Applied(answer) => {
                    self.notes.remove(&slot);
                    let has_worked = !is_notice(command) && answer != IDLE;
                    *self.worked.entry(slot).or_default() += usize::from(has_worked);
                }
                // A plugin that fails the notice too gets only notices, until one succeeds.
                CommandOutcome::Failed(_) if is_notice(command) => stuck = Some(slot),
                CommandOutcome::Failed(failure) if stuck != Some(slot) => {
                    let error = ServiceError::from(failure.clone());
                    self.notes.entry(slot).or_insert_with(|| note_of(command, error));
                }
                _ => {}
            }
        }
    }
}

/// Whether a wake tells the plugin to set its next work aside.
pub(super) fn is_notice(command: &Command) -> bool {
    !command.payload.is_empty() && command.payload != FIRST_ATTEMPTS
}

/// The notice that a slot's next timer has to wait.
pub(super) fn no_room(slot: Slot, reason: &str) -> Command {
    let key = Some(Note::encode(false, false, reason).into());
    Command { payload: NO_ROOM.into(), key, ..wake_command(slot, false) }
}

fn note_of(command: &Command, error: ServiceError) -> Bytes {
    let is_out_of_fuel = matches!(error, ServiceError::Plugin { kind: FailureKind::OutOfFuel, .. });
    let text = match error {
        ServiceError::Plugin { kind: FailureKind::Failed, message, .. } => message,
        other => other.to_string(),
    };
    Note::encode(is_out_of_fuel, command.payload == FIRST_ATTEMPTS, &text).into()
}
