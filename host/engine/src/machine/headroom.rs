//! Decides which commands a full keyspace or a nearly full disk still takes.
//!
//! The leader tries each command on a snapshot, and its [`Ledger`] judges the changes. The real run may
//! differ from the trial, so the ledger is kept by the changes that are measured when entries are applied.
//!
//! Invariants:
//! - No result of an entry depends on this module. Its state is in the leader's memory.
//! - A shard's trials do not overlap, and each begins after the commands of the last were applied.

mod ledger;

use std::{
    any::Any,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_sandbox::{Call, PluginResult, without_log};
use raft_kv_storage::{ApplyState, Overlay, RowChanges, Slot};
use raft_kv_topology::{
    OBJECT_PROTOCOL,
    mail::{MAIL_PROTOCOL, Order, origin_of_message},
};
use raft_lite::{Command, Rejection};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::ledger::{Ledger, Tried};
use super::{
    OverlayStorage, QueryError, Shard, ShardPlugin, ShardReader,
    activation::sdk_rows::is_timer_row,
    admission::{Needs, call},
};

/// A trial begins no further command after this long.
const TRIAL_TIME: Duration = Duration::from_millis(20);

/// The decision on one command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Propose,
    NoRoom,
    /// The shard would not run it.
    Rejected(Rejection),
}

/// The circumstances of a trial.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    pub is_disk_full: bool,
    /// Whether the plugin's data can be deleted without earlier steps, so that it needs no headroom.
    pub has_deletes: bool,
    /// The expected time of the next entry.
    pub time_ms: u64,
    /// Identifies the method that a payload calls.
    pub method_of: fn(&[u8]) -> u64,
}

/// A shard's state from its first admitted command until it has room again.
#[derive(Default)]
pub(super) struct Headroom {
    ledger: Ledger,
    /// The commands that the last trial admitted, by [`id_of`], until they are applied.
    admitted: BTreeMap<u64, Vec<Tried>>,
}

/// The `origin` and the hops of a message.
type Origin = (Bytes, u32);

fn id_of(slot: u32, payload: &[u8]) -> u64 {
    xxh3_64_with_seed(payload, slot.into())
}

impl ShardReader {
    /// Tries commands in order, without writing. Returns the verdicts on the first ones, at least one.
    #[doc(hidden)]
    pub fn try_commands(
        &self,
        commands: &[Command],
        shortage: Shortage,
    ) -> Result<Vec<Verdict>, QueryError> {
        let (shard, began) = (&self.shard, Instant::now());
        let plugin = shard.plugin.as_ref().ok_or(QueryError::NoShard(shard.record.group))?;
        let mut ledger = shard.headroom.lock().as_mut().map_or_else(Ledger::default, |headroom| {
            headroom.ledger.advance(began);
            headroom.ledger.clone()
        });
        let mut state =
            ApplyState { time_ms: self.applied.time_ms.max(shortage.time_ms), ..self.applied };
        state.applied.index.0 += 1;
        // Their rows may be outdated. The snapshot decides, so that all commands of a slot wait if one does.
        let locked = self.lock_times(commands.iter().map(|command| Slot(command.slot)))?;
        let needs = Needs::of(&plugin.module);
        let mut overlay = Overlay::new(self.view.clone());
        let (mut verdicts, mut admitted) = (Vec::new(), Vec::new());
        for command in commands {
            if !verdicts.is_empty() && began.elapsed() >= TRIAL_TIME {
                break;
            }
            // The restore of an object has no trial, and may add rows.
            if command.protocol == OBJECT_PROTOCOL {
                verdicts.push(Verdict::NoRoom);
                continue;
            }
            let (letter, origin) = self.letter_in(command).unzip();
            let (command_bytes, command) =
                (command.size() as i64, letter.as_ref().unwrap_or(command));
            // Only the log decides whether a write has expired.
            let timeless = Command { slot: command.slot, ..Command::default() };
            let unlocked =
                locked.get(&Slot(command.slot)).map_or(Ok(()), |_| Err(Rejection::Frozen));
            let checked = shard.record.check(&timeless, 0).and(needs.check(command));
            if let Err(rejection) = checked.and(unlocked) {
                verdicts.push(Verdict::Rejected(rejection));
                continue;
            }
            let answer_bytes;
            let call = call(&shard.record, &state, admitted.len(), command);
            (overlay, answer_bytes) = self.run(plugin, (call, origin), overlay)?;
            let tried = Tried {
                method: (shortage.method_of)(&command.payload),
                command_bytes,
                payload_bytes: command.payload.len() as i64,
                answer_bytes: answer_bytes as i64,
                changes: overlay.take_changes().pop().unwrap_or_default(),
                shortage,
            };
            if ledger.admits(&tried) {
                ledger.note_proposed(&tried);
                ledger.note_applied(&tried, tried.changes);
                admitted.push((id_of(command.slot, &command.payload), tried));
                verdicts.push(Verdict::Propose);
                continue;
            }
            verdicts.push(Verdict::NoRoom);
            // Its writes can be dropped only together with those before it.
            if !admitted.is_empty() {
                break;
            }
            overlay.reset();
        }
        shard.note_admitted(admitted);
        Ok(verdicts)
    }

    /// The command that an order runs, if it delivers one letter. Any other order is rejected for its protocol.
    fn letter_in(&self, command: &Command) -> Option<(Command, Origin)> {
        let order = (command.protocol == MAIL_PROTOCOL)
            .then(|| Order::of_command(command, self.shard.record.keyspace.id));
        let Ok((Order::Deliver(deliver), _)) = order? else { return None };
        let [letter] = &deliver.letters[..] else { return None };
        let (key, caller, payload) =
            (Some(letter.key.clone()), Some(Bytes::new()), letter.payload.clone());
        let origin =
            (origin_of_message(&deliver.source, &letter.from), letter.hops.saturating_add(1));
        Some((Command { slot: command.slot, key, caller, payload, ..Command::default() }, origin))
    }

    /// The changes that each of the first wakes would make at this time, at least one.
    #[doc(hidden)]
    pub fn try_wakes(
        &self,
        wakes: &[Command],
        time_ms: u64,
    ) -> Result<Vec<RowChanges>, QueryError> {
        let (record, began) = (&self.shard.record, Instant::now());
        let plugin = self.shard.plugin.as_ref().ok_or(QueryError::NoShard(record.group))?;
        let mut state = ApplyState { time_ms: self.applied.time_ms.max(time_ms), ..self.applied };
        state.applied.index.0 += 1;
        let mut changes = Vec::new();
        for wake in wakes {
            let call = call(record, &state, changes.len(), wake);
            let (mut overlay, _) =
                self.run(plugin, (call, None), Overlay::new(self.view.clone()))?;
            changes.push(overlay.take_changes().pop().unwrap_or_default());
            if began.elapsed() >= TRIAL_TIME {
                break;
            }
        }
        Ok(changes)
    }

    /// Runs one command on the executors of long reads. Also returns the length of its answer.
    fn run(
        &self,
        ShardPlugin { module, limits, .. }: &ShardPlugin,
        (call, origin): (Call, Option<Origin>),
        mut overlay: Overlay,
    ) -> Result<(Overlay, usize), QueryError> {
        overlay.measure(is_timer_row);
        let storage = Box::new(OverlayStorage(overlay));
        let outcome = self.machine.long_readers.run_for(self.tenant(), |executor| {
            without_log(|| match origin {
                None => executor.apply(module, limits, vec![call], storage),
                Some(origin) => {
                    executor.apply_mail(module, limits, call, origin, storage).map(|ran| ran.0)
                }
            })
        })?;
        let storage: Box<dyn Any> = outcome.storage;
        let storage = storage.downcast::<OverlayStorage>().expect("the executor gives it back");
        Ok((storage.0, outcome.results.iter().flatten().map(Bytes::len).sum()))
    }
}

impl Shard {
    /// Enters the changes by an order of messages, if the shard is short of room. A courier that sees room does
    /// not have them measured.
    pub(super) fn note_order(&self, slot: Slot, order: &Order, measured: Option<&[RowChanges]>) {
        let mut headroom = self.headroom.lock();
        let Some(Headroom { ledger, admitted }) = headroom.as_deref_mut() else { return };
        let letter =
            if let Order::Deliver(deliver) = order { deliver.letters.first() } else { None };
        let Some(measured) = measured else {
            headroom.take_if(|_| letter.is_some());
            return;
        };
        let mut sum = RowChanges::default();
        for changes in measured {
            sum.growth_bytes += changes.growth_bytes;
            sum.written_bytes += changes.written_bytes;
        }
        match letter.and_then(|letter| admitted.get_mut(&id_of(slot.0, &letter.payload))?.pop()) {
            Some(tried) => ledger.note_applied(&tried, sum),
            None => ledger.note_wake(sum.growth_bytes),
        }
    }

    /// Enters the growth by a transaction, if the shard is short of room. It had no trial, so growth shows that
    /// there is room again.
    pub(super) fn note_transaction(&self, growth_bytes: i64) {
        let mut headroom = self.headroom.lock();
        if growth_bytes > 0 {
            *headroom = None;
        } else if let Some(headroom) = headroom.as_mut() {
            headroom.ledger.note_freed(-growth_bytes);
        }
    }

    fn note_admitted(&self, admitted: Vec<(u64, Tried)>) {
        if admitted.is_empty() {
            return;
        }
        let mut headroom = self.headroom.lock();
        let headroom = headroom.get_or_insert_default();
        headroom.admitted.clear();
        for (id, tried) in admitted.into_iter().rev() {
            headroom.ledger.note_proposed(&tried);
            headroom.admitted.entry(id).or_default().push(tried);
        }
    }
}

/// The calls of a batch that is being applied and measured: the id of each command, and `None` for a wake.
pub(super) struct MeasuredBatch(Vec<Option<u64>>);

impl MeasuredBatch {
    /// Measures nothing unless the shard is short of room.
    pub(super) fn begin(shard: &Shard, calls: &[Call], overlay: &mut Overlay) -> Self {
        if shard.headroom.lock().is_none() {
            return MeasuredBatch(Vec::new());
        }
        overlay.measure(is_timer_row);
        let id = |call: &Call| (!call.is_wake).then(|| id_of(call.slot, &call.payload));
        MeasuredBatch(calls.iter().map(id).collect())
    }

    /// Enters the changes of the successful calls in the ledger.
    pub(super) fn finish(self, shard: &Shard, results: &[PluginResult], overlay: &mut Overlay) {
        if self.0.is_empty() {
            return;
        }
        let mut headroom = shard.headroom.lock();
        let succeeded = self.0.into_iter().zip(results).filter(|(_, result)| result.is_ok());
        for ((id, _), changes) in succeeded.zip(overlay.take_changes()) {
            let Some(Headroom { ledger, admitted }) = headroom.as_deref_mut() else { return };
            match id.map(|id| admitted.get_mut(&id).and_then(Vec::pop)) {
                None => ledger.note_wake(changes.growth_bytes),
                Some(Some(tried)) => ledger.note_applied(&tried, changes),
                // An ordinary write has passed without a trial, so there is room again.
                Some(None) if changes.growth_bytes > 0 => *headroom = None,
                Some(None) if changes.growth_bytes == 0 && changes.changed_rows > 0 => {
                    *headroom = None;
                }
                Some(None) => ledger.note_freed(-changes.growth_bytes),
            }
        }
    }
}
