//! Applies the host commands of messages as [steps](super::steps), by the rules of [`raft_kv_topology::mail`].

mod mailbox;
mod reading;

use std::{mem, slice};

use bytes::Bytes;
use prost::Message;
use raft_kv_sandbox::{Call, FailureKind, Outgoing, StorageError};
use raft_kv_storage::{Overlay, Slot};
use raft_kv_topology::mail::{self, Failure, Host, Letter, Order, Rows, Run, Scope, Sender};
use raft_lite::{Command, CommandOutcome};
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    ShardPlugin,
    applying::scheduling_fuel,
    steps::{AnyError, CallKind, Steps},
};

pub use mailbox::{Mailbox, Subscription};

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
    (letter.is_step, letter.trace) = (sent.is_step, sent.trace);
    if sent.is_turn {
        letter.to.set_scope(Scope::Runner);
    }
    (letter.bucket, letter.hops) = (sent.target_slot, sent.hops);
    (letter.key, letter.payload) = (sent.key, sent.payload);
    (letter.from, letter.token) = (sent.from, sent.token);
    (letter.takes_response, letter.has_cause) = (sent.takes_response, sent.identity.is_some());
    letter.idempotency_key = sent.identity.map_or_else(Bytes::new, |it| it.to_vec().into());
    let sender = Sender::new(sent.generation, sent.time_ms, sent.entropy);
    let result = mail::send(&mut CommandRows(overlay), letter, sender, mail::ALLOWANCE)?;
    Ok(result.map_or_else(|reason| reason as u32, |_| 0))
}

impl Steps<'_> {
    /// Applies an order, whose outcome is its receipt.
    pub(super) fn apply_mail(
        &mut self,
        slot: Slot,
        order: &Order,
        measures: bool,
    ) -> Result<CommandOutcome, AnyError> {
        let (fuel_before, scanned) = (self.fuel, self.overlay().busy_scan_time());
        let (was_held, finality) = match order {
            Order::Deliver(deliver) => (deliver.was_held, deliver.finality.as_ref()),
            Order::Settle(settle) => (settle.was_held, settle.finality.as_ref()),
            _ => (false, None),
        };
        let is_same_module = finality.is_some_and(|it| it.module() == self.shard.record.plugin);
        if measures {
            self.overlay().measure(|_| false);
        }
        self.overlay().begin(slot);
        let mut receipt =
            order.apply(&mut OrderHost { steps: self, slot, was_held, is_same_module })?;
        self.overlay().seal();
        let agreed = receipt.encode_to_vec();
        self.bytes += agreed.len();
        self.hash = xxh3_64_with_seed(&agreed, self.hash);
        let scanned = self.overlay().busy_scan_time().saturating_sub(scanned);
        receipt.fuel = scheduling_fuel(self.fuel - fuel_before, scanned);
        self.fuel = fuel_before + receipt.fuel;
        let changes = self.overlay().take_changes();
        receipt.growth_bytes = changes.iter().map(|changes| changes.growth_bytes).sum();
        self.shard.note_order(slot, order, measures.then_some(&changes));
        Ok(CommandOutcome::Applied(receipt.encode_to_vec().into()))
    }
}

/// The shard while one order is applied. Between calls, the overlay has a layer open for it.
struct OrderHost<'a, 'b> {
    steps: &'a mut Steps<'b>,
    slot: Slot,
    /// Whether the next call repeats one that was held.
    was_held: bool,
    /// Whether this module has held it, and so has logged its failure.
    is_same_module: bool,
}

impl OrderHost<'_, '_> {
    fn next_call(&self, key: Bytes, payload: Bytes) -> Call {
        let call = self.steps.next_call(&Command { slot: self.slot.0, ..Command::default() });
        Call { payload, key: Some(key), caller: Some(Bytes::new()), ..call }
    }
}

impl Rows for OrderHost<'_, '_> {
    type Error = AnyError;

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Self::Error> {
        Ok(self.steps.overlay().mail_row(key)?)
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.steps.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.steps.overlay().set_mail_row(key, value);
    }

    fn damaged(&self, error: prost::DecodeError) -> Self::Error {
        format!("a row of messages in slot {} is damaged: {error}", self.slot.0).into()
    }
}

impl Host for OrderHost<'_, '_> {
    fn module(&self) -> &[u8] {
        &self.steps.shard.record.plugin
    }

    fn takes_origin(&self) -> bool {
        self.steps.plugin.module.takes_origin()
    }

    fn has_room(&self) -> bool {
        self.steps.has_room()
    }

    fn sender(&self) -> Sender {
        let call = self.next_call(Bytes::new(), Bytes::new());
        let entropy =
            Sha256::new_with_prefix(call.slot.to_le_bytes()).chain_update(call.seed.bytes());
        Sender::new(call.generation, call.time_ms, entropy.finalize().into())
    }

    fn run(&mut self, run: Run) -> Result<Result<Bytes, Failure>, Self::Error> {
        let ShardPlugin { module, limits, tally, .. } = self.steps.plugin;
        // A step's callback that fails runs again with `$aside`, and a run that is then held reports it.
        let has_second_try = run.reports && run.payload.is_empty();
        let call = self.next_call(run.key, run.payload);
        self.steps.overlay().seal();
        let is_repeat = self.was_held && self.is_same_module;
        let terms = ((run.origin, run.hops), [run.cause, run.token, run.trace]);
        let kind = if is_repeat || has_second_try { CallKind::Retried } else { CallKind::Command };
        let (result, events) = self.steps.run(kind, |executor, overlay| {
            let apply = || executor.apply_mail_for(module, limits, call, terms, overlay);
            match kind == CallKind::Retried {
                true => module.log_if(apply, |ran| {
                    ran.as_ref().is_ok_and(|(outcome, _)| outcome.results.iter().all(Result::is_ok))
                }),
                false => apply(),
            }
        })?;
        self.steps.overlay().begin(self.slot);
        self.steps.emit(&events);
        // The retries of one refused letter would look like a regression.
        let is_refused = result.as_ref().is_err_and(|it| it.kind == FailureKind::Failed);
        let is_retry = mem::take(&mut self.was_held) && is_refused;
        if !(is_retry || (has_second_try && result.is_err())) {
            tally.lock().count(slice::from_ref(&result));
        }
        if let Some(report) = result.as_ref().ok().filter(|it| run.reports && !it.is_empty()) {
            tally.lock().count_fault(&String::from_utf8_lossy(report));
        }
        Ok(result.map_err(|failure| match failure.kind {
            FailureKind::Failed => Failure::refusal(failure.code, failure.message),
            _ => Failure::fault(&failure.to_string()),
        }))
    }
}
