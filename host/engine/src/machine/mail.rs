//! Applies the host commands of messages, by the rules of [`raft_kv_topology::mail`].
//!
//! An entry that holds some ends its batch. They run after its other commands, one call at a time and within
//! limits of their own, so their results do not depend on how entries were batched.

mod mailbox;
mod reading;

use std::{any::Any, error::Error, mem, slice, time::Instant};

use bytes::Bytes;
use prost::Message;
use raft_kv_topology::mail::{self, Failure, Host, Letter, Order, Receipt, Rows, Run, Sender};
use raft_lite::{Command, CommandOutcome, Entry};
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Machine, OverlayStorage, Shard, ShardPlugin,
    admission::{Batch, call},
    applying::scheduling_fuel,
    sessions::Admission,
};
use crate::{
    storage::{ApplyState, Overlay, Slot},
    wasm::{Call, Events, FailureKind, MAX_ENTRY_COST, MAX_OUTPUT_BYTES, Outgoing, StorageError},
};

pub use mailbox::{Mailbox, Subscription};

/// The handlers and callbacks of one entry.
const MAX_CALLS: usize = 4096;
/// A version in the key-value store has room for this many positions.
const MAX_POSITIONS: usize = 1 << 20;

/// A host command of a batch's last entry that has passed the shard's checks.
pub(super) struct Admitted {
    /// Its place among the batch's admissions.
    pub(super) place: usize,
    pub(super) slot: Slot,
    pub(super) order: Order,
    pub(super) measures: bool,
}

/// The mail rows of the running command's slot.
struct CommandRows<'a>(&'a mut Overlay);

impl Rows for CommandRows<'_> {
    type Error = StorageError;

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.mail_row(key).map_err(StorageError::new)
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.0.set_mail_row(key, value);
    }

    fn damaged(&self, error: prost::DecodeError) -> StorageError {
        StorageError::new(error)
    }
}

/// The import `send`, in the running command's layer.
pub(super) fn send(overlay: &mut Overlay, sent: Outgoing) -> Result<u32, StorageError> {
    let mut letter = Letter::default();
    (letter.to.scope, letter.to.name) = (sent.kind as i32, sent.to);
    (letter.bucket, letter.hops) = (sent.target_slot, sent.hops);
    (letter.key, letter.payload) = (sent.key, sent.payload);
    (letter.from, letter.token) = (sent.from, sent.token);
    let sender = Sender::new(sent.generation, sent.time_ms, sent.entropy);
    let result = mail::send(&mut CommandRows(overlay), letter, sender, mail::ALLOWANCE)?;
    Ok(result.map_or_else(|reason| reason as u32, |_| 0))
}

/// What the orders of an entry add to their batch.
#[derive(Default)]
pub(super) struct Ordered {
    /// Covers their writes and receipts; none without orders.
    hash: Option<u64>,
    pub(super) bytes: usize,
}

impl Ordered {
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
    /// Applies the batch's orders, and makes their receipts their outcomes.
    pub(super) fn apply_orders(
        &self,
        (shard, plugin): (&Shard, &ShardPlugin),
        (batch, entry): (&mut Batch, &Entry),
        overlay: Box<OverlayStorage>,
        events: &mut Events,
    ) -> Result<(Box<OverlayStorage>, Ordered), Box<dyn Error>> {
        let (sealed, mut hash) = (overlay.0.write_hashes().len(), 0);
        let mut host = EntryHost {
            machine: self,
            shard,
            plugin,
            entry,
            state: batch.state,
            events,
            overlay: Some(overlay),
            slot: Slot(0),
            was_held: false,
            calls: 0,
            bytes: 0,
            cost: 0,
            fuel: 0,
        };
        for admitted in &batch.orders {
            let receipt = host.apply(admitted, &mut hash)?.encode_to_vec();
            batch.admissions[admitted.place] =
                Admission::Known(CommandOutcome::Applied(receipt.into()));
        }
        self.applying.note_fuel(shard.record.group, host.fuel, host.calls);
        let overlay = host.overlay.expect("only a running call has it");
        for written in &overlay.0.write_hashes()[sealed..] {
            hash = xxh3_64_with_seed(&written.to_le_bytes(), hash);
        }
        Ok((overlay, Ordered { hash: Some(hash), bytes: host.bytes }))
    }
}

/// The shard while the orders of one entry are applied. Between calls, the overlay has a layer open for them.
struct EntryHost<'a> {
    machine: &'a Machine,
    shard: &'a Shard,
    plugin: &'a ShardPlugin,
    entry: &'a Entry,
    state: ApplyState,
    events: &'a mut Events,
    overlay: Option<Box<OverlayStorage>>,
    slot: Slot,
    /// Whether the next call repeats one that was held.
    was_held: bool,
    calls: usize,
    bytes: usize,
    /// See [`MAX_ENTRY_COST`]. Unlike `fuel`, it is the same on all replicas.
    cost: u64,
    fuel: u64,
}

impl EntryHost<'_> {
    fn apply(&mut self, admitted: &Admitted, hash: &mut u64) -> Result<Receipt, Box<dyn Error>> {
        let (fuel_before, scanned) = (self.fuel, self.overlay().busy_scan_time());
        self.was_held = match &admitted.order {
            Order::Deliver(deliver) => deliver.was_held,
            Order::Settle(settle) => settle.was_held,
            _ => false,
        };
        self.slot = admitted.slot;
        if admitted.measures {
            self.overlay().measure(|_| false);
        }
        self.overlay().begin(admitted.slot);
        let mut receipt = admitted.order.apply(self)?;
        self.overlay().seal();
        let agreed = receipt.encode_to_vec();
        self.bytes += agreed.len();
        *hash = xxh3_64_with_seed(&agreed, *hash);
        let scanned = self.overlay().busy_scan_time().saturating_sub(scanned);
        receipt.fuel = scheduling_fuel(self.fuel - fuel_before, scanned);
        self.fuel = fuel_before + receipt.fuel;
        let changes = self.overlay().take_changes();
        receipt.growth_bytes = changes.iter().map(|changes| changes.growth_bytes).sum();
        self.shard.note_order(receipt.growth_bytes);
        Ok(receipt)
    }

    fn overlay(&mut self) -> &mut Overlay {
        &mut self.overlay.as_mut().expect("only a running call has it").0
    }

    fn position(&self) -> usize {
        self.entry.commands.len() + self.calls
    }

    fn next_call(&self, key: Bytes, payload: Bytes) -> Call {
        let command = Command { slot: self.slot.0, ..Command::default() };
        let call = call(&self.shard.record, &self.state, self.position(), &command);
        let seed = call.seed.with_entropy(self.entry.entropy);
        Call { seed, payload, key: Some(key), caller: Some(Bytes::new()), ..call }
    }
}

impl Rows for EntryHost<'_> {
    type Error = Box<dyn Error>;

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Self::Error> {
        Ok(self.overlay().mail_row(key)?)
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.overlay().set_mail_row(key, value);
    }

    fn damaged(&self, error: prost::DecodeError) -> Self::Error {
        format!("a row of messages in slot {} is damaged: {error}", self.slot.0).into()
    }
}

impl Host for EntryHost<'_> {
    fn module(&self) -> &[u8] {
        &self.shard.record.plugin
    }

    fn takes_origin(&self) -> bool {
        self.plugin.module.takes_origin()
    }

    fn has_room(&self) -> bool {
        self.calls < MAX_CALLS
            && self.position() < MAX_POSITIONS
            && self.bytes < MAX_OUTPUT_BYTES
            && self.cost < MAX_ENTRY_COST
    }

    fn sender(&self) -> Sender {
        let call = self.next_call(Bytes::new(), Bytes::new());
        let entropy =
            Sha256::new_with_prefix(call.slot.to_le_bytes()).chain_update(call.seed.bytes());
        Sender::new(call.generation, call.time_ms, entropy.finalize().into())
    }

    fn run(&mut self, run: Run) -> Result<Result<Bytes, Failure>, Self::Error> {
        let ShardPlugin { module, limits, meter, tally } = self.plugin;
        let (call, started) = (self.next_call(run.key, run.payload), Instant::now());
        let mut overlay = self.overlay.take().expect("only a running call has it");
        overlay.0.seal();
        let (mut outcome, cost) =
            self.machine.appliers.run_for(self.shard.tenant(), |executor| {
                executor.apply_mail(module, limits, call, (run.origin, run.hops), overlay)
            })?;
        let storage: Box<dyn Any> = outcome.storage;
        let overlay = storage.downcast().expect("the executor gives back what it was given");
        self.overlay.insert(overlay).0.begin(self.slot);
        self.calls += 1;
        self.bytes += outcome.output_bytes;
        self.cost = self.cost.saturating_add(cost);
        self.fuel += outcome.fuel;
        outcome.events.iter().for_each(|event| self.events.push(event));
        let result = outcome.results.pop().expect("a job runs its first call");
        meter.count_commands(slice::from_ref(&result), outcome.fuel, started.elapsed());
        // The retries of one refused letter would look like a regression.
        let is_refused = result.as_ref().is_err_and(|it| it.kind == FailureKind::Failed);
        if !(mem::take(&mut self.was_held) && is_refused) {
            tally.lock().count(slice::from_ref(&result));
        }
        Ok(result.map_err(|failure| match failure.kind {
            FailureKind::Failed => Failure::refusal(failure.code, failure.message),
            _ => Failure::fault(&failure.to_string()),
        }))
    }
}
