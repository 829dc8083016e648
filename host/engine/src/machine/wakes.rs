//! Wakes in the state machine: the changes of a shard that arm them, and the accounts of those that ran.
//!
//! A wake is a command, and applying it never asks whether it is due: a batch is admitted before any of
//! it runs, and replicas cut batches differently. The service decides when to propose one.

mod times;

use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};

use bytes::Bytes;
use raft_kv_common::clock::thread_cpu_time;
use raft_kv_sandbox::{Call, FailureKind, PluginModule, PluginResult};
use raft_kv_storage::{Overlay, ReadView, ShardDescriptor, Slot, StorageError, WriteSet};
use raft_kv_topology::{RestoreStep, ShardChange, WAKE_PROTOCOL};
use raft_lite::Command;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Machine, Shard, Tally, activation::slots_with_data, apply::Progress, shipped_name};

pub use times::{Wake, WakeTimes};

/// The cost of wakes on this replica. No result depends on it.
#[derive(Clone, Copy, Debug, Default)]
pub struct WakeCost {
    /// Their share of their batches' processor time, by fuel.
    pub time: Duration,
    /// The keys and values that were put in their slots.
    pub put_bytes: u64,
    /// The bytes that their slots grew by, after [`WakeTimes::measure_growth`].
    pub growth_bytes: i64,
}

/// The wakes of a batch that ran.
#[derive(Default)]
pub(super) struct Woken {
    /// The slots whose last wake failed, and if an earlier one succeeded, whether rows were written.
    failed: Vec<(Slot, Option<bool>)>,
    cost: WakeCost,
}

impl Woken {
    /// Adds a later wake of one slot.
    pub(super) fn add(&mut self, slot: Slot, later: Woken) {
        self.failed.retain(|(other, _)| *other != slot);
        self.failed.extend(later.failed);
        self.cost.time += later.cost.time;
        self.cost.put_bytes += later.cost.put_bytes;
        self.cost.growth_bytes += later.cost.growth_bytes;
    }
}

/// A stored batch's effect on its shard's [`WakeTimes`].
pub(super) enum WakeChanges {
    Commands {
        times: Vec<(Slot, Option<u64>)>,
        woken: Woken,
    },
    /// Any wake time may have changed.
    Armed,
}

impl WakeChanges {
    #[inline]
    pub(super) fn of(times: Vec<(Slot, Option<u64>)>, woken: Option<Woken>) -> Option<Box<Self>> {
        (woken.is_some() || !times.is_empty())
            .then(|| Box::new(WakeChanges::Commands { times, woken: woken.unwrap_or_default() }))
    }
}

/// The wakes among a batch's calls.
pub(super) struct BatchWakes {
    /// Their places among the calls, in order, their slots, and the keys of those that are retries.
    places: Vec<(usize, Slot, Option<Bytes>)>,
    /// The thread's processor time before the batch; none if it has no wakes.
    began: Option<Duration>,
}

impl BatchWakes {
    #[inline]
    pub(super) fn among(calls: &[Call]) -> Self {
        let wakes = calls.iter().enumerate().filter(|(_, call)| call.is_wake);
        let note =
            |call: &Call| (call.payload[..] == [1]).then(|| call.key.clone().unwrap_or_default());
        let places: Vec<_> =
            wakes.map(|(place, call)| (place, Slot(call.slot), note(call))).collect();
        BatchWakes { began: (!places.is_empty()).then(thread_cpu_time), places }
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    /// Counts a batch for the canary. Wakes would dilute the clients' failures, so they are not among the
    /// commands. They have no input to refuse, so a failure is a fault. But a plugin may find its batch size by
    /// running out of fuel, so that counts only in a retry.
    #[inline]
    pub(super) fn count(
        &self,
        tally: &mut Tally,
        module: &PluginModule,
        results: &[PluginResult],
        fuel: u64,
    ) {
        if self.places.is_empty() {
            tally.count(results);
            return tally.note_fuel(fuel, results.len());
        }
        let mut wakes = self.places.iter().peekable();
        for (place, result) in results.iter().enumerate() {
            let Some((_, _, note)) = wakes.next_if(|(wake, ..)| *wake == place) else {
                tally.count(slice::from_ref(result));
                continue;
            };
            let fault = match (result, note, module.has_named_timers()) {
                // A timer has failed again, and may be parked now.
                (Ok(answer), Some(_), true) if matches!(&answer[..], b"a" | b"p") => {
                    tally.date_wake_fault();
                    None
                }
                (Ok(answer), Some(note), true) => new_fault(note, answer),
                (Err(failure), Some(_), _) => Some(failure.to_string()),
                (Err(failure), None, false) if failure.kind != FailureKind::OutOfFuel => {
                    Some(failure.to_string())
                }
                _ => None,
            };
            if let Some(fault) = fault {
                tally.count_fault(&format_args!("in a wake: {fault}"));
                tally.date_wake_fault();
            }
        }
    }

    /// Sums up the wakes that ran, before their writes leave the overlay.
    #[inline]
    pub(super) fn finish(
        &self,
        shard: &Shard,
        results: &[PluginResult],
        (wake_fuel, batch_fuel): (u64, u64),
        overlay: &Overlay,
    ) -> Result<Option<Woken>, StorageError> {
        let Some(began) = self.began else { return Ok(None) };
        let mut woken = Woken::default();
        let share = match self.places.len() < results.len() {
            true => wake_fuel as f64 / batch_fuel.max(1) as f64,
            false => 1.0,
        };
        woken.cost.time = thread_cpu_time().saturating_sub(began).mul_f64(share);
        // A slot with a backlog has several wakes: whether any has succeeded, and whether the last has.
        let mut slots = BTreeMap::<Slot, (bool, bool)>::new();
        for &(place, slot, _) in &self.places {
            let Some(result) = results.get(place) else { break };
            let (any, last) = slots.entry(slot).or_default();
            (*any, *last) = (*any || result.is_ok(), result.is_ok());
        }
        for (slot, (any, last)) in slots {
            if any {
                let puts =
                    overlay.writes(slot).filter_map(|(key, value)| Some(key.len() + value?.len()));
                woken.cost.put_bytes += puts.sum::<usize>() as u64;
                if shard.wake_times.measures_growth() {
                    woken.cost.growth_bytes += match shard.wake_times.measures_quota() {
                        true => overlay.quota_growth(slot)?,
                        false => overlay.growth(slot)?,
                    };
                }
            }
            if !last {
                woken.failed.push((slot, any.then(|| overlay.writes(slot).next().is_some())));
            }
        }
        Ok(Some(woken))
    }
}

/// The fault that a module with named timers has set aside, from its answer and the leader's note
/// (`sdk/src/timers/protocol.rs`). A timer that had failed before is no new fault: it may be an older version's.
fn new_fault(note: &[u8], answer: &[u8]) -> Option<String> {
    let (is_out_of_fuel, error) = match note {
        [fuel, _, error @ .., _, _] => (*fuel == 1, error),
        _ => (false, &b"see the plugin's log"[..]),
    };
    (answer == b"f" || (answer.is_empty() && !is_out_of_fuel))
        .then(|| String::from_utf8_lossy(error).into_owned())
}

/// Whether the plugin has to look at its timers after a change: the module before it may have set no wake
/// times, a backup holds none, and "now" may lie far ahead of a time that was set back.
pub(super) fn are_armed_by(change: &ShardChange, before: &ShardDescriptor) -> bool {
    match change {
        ShardChange::Activate { .. } | ShardChange::SetTime { .. } => true,
        ShardChange::Restore { step, .. } => *step == RestoreStep::Open,
        // The shard may have been rebuilt from a restore that was never opened.
        ShardChange::Unfreeze { .. } => before.is_closed() && before.rebuilt_from.is_some(),
        _ => false,
    }
}

/// Whether a command is a wake that a leader proposes when it is due. The other payloads are an operator's request
/// (`sdk/src/timers/protocol.rs`) and the steps of a rollback.
pub(super) fn is_scheduled_wake(command: &Command) -> bool {
    command.protocol == WAKE_PROTOCOL && matches!(command.payload[..], [] | [1 | 3 | 4])
}

impl Machine {
    /// Makes a wake due in each slot with data or a lock, if the module after this change takes wakes.
    pub(super) fn arm_wakes(
        &self,
        progress: &mut Progress,
        writes: &mut WriteSet,
    ) -> Result<(), StorageError> {
        let Progress { shard, plugin, state, wakes, .. } = progress;
        let plugin = plugin.as_ref().or(shard.plugin.as_ref());
        if plugin.is_some_and(|plugin| plugin.module.info().takes_wakes) {
            let view = ReadView::Latest(Arc::clone(&self.storage));
            let locked = shard.locks.all().into_iter().map(|mark| Ok(Slot(mark.lock.id.slot)));
            for slot in slots_with_data(&shard.record, &view).chain(locked) {
                let slot = slot?;
                writes.wake_at_once(slot);
                state.state_hash = xxh3_64_with_seed(&slot.0.to_le_bytes(), state.state_hash);
            }
            *wakes = Some(Box::new(WakeChanges::Armed));
        }
        Ok(())
    }

    /// Reads a shard's [`WakeTimes`] from the database, with one read for each slot.
    pub fn load_wake_times(&self, shard: &Shard) -> Result<(), StorageError> {
        shard.wake_times.load(&self.storage, &shard.record.slots)
    }
}

impl Shard {
    /// Whether its plugin sets timers.
    pub fn takes_wakes(&self) -> bool {
        self.module().is_some_and(|module| module.info().takes_wakes)
    }

    /// Whether a pause keeps its wakes from running. Those of the stores and of the shipped plugins go on: they end
    /// TTLs and leases, without which clients would get wrong answers.
    #[inline]
    pub fn holds_timers(&self) -> bool {
        self.record.is_paused
            && shipped_name(&self.record.plugin).is_none()
            && self.module().is_none_or(|module| module.declared().protocol.is_none())
    }

    /// The wake times of its slots.
    pub fn wake_times(&self) -> &WakeTimes {
        &self.wake_times
    }
}
