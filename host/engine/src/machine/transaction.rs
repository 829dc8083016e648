//! Applies the host commands of transactions as [steps](super::steps), by the rules of
//! [`raft_kv_topology::transaction`].

use std::{mem, slice};

use bytes::Bytes;
use prost::Message;
use raft_kv_sandbox::{
    Events, FailureKind, MAX_ENTRY_COST, MAX_OUTPUT_BYTES, QueryResult, Seed, WRITE_OVERHEAD_BYTES,
};
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::{Call, Host, Moment, Order};
use raft_lite::{Command, CommandFailure, CommandOutcome, Rejection};

use super::{
    ShardPlugin,
    admission::{Needs, alone},
    apply::failure_of,
    locks::damaged,
    shipped::is_shipped_kv,
    steps::{AnyError, CallKind, Steps},
    tally::PROBE,
};

/// The effects of prepared calls on one slot, as its lock stores them.
#[derive(Message)]
struct Changes {
    #[prost(message, repeated, tag = "1")]
    writes: Vec<Write>,
    /// Packed.
    #[prost(bytes = "bytes", tag = "2")]
    events: Bytes,
}

/// A write of the plugin's data, the outbox or the wake time.
#[derive(Message)]
struct Write {
    /// The stored key without its slot.
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// None for a delete.
    #[prost(bytes = "bytes", optional, tag = "2")]
    value: Option<Bytes>,
}

impl Steps<'_> {
    /// Applies the order in the entry's command at `position`.
    pub(super) fn apply_transaction(
        &mut self,
        command: &Command,
        position: usize,
        order: &Order,
    ) -> Result<CommandOutcome, AnyError> {
        let slot = Slot(command.slot);
        if let Some(outcome) = order.refusal(slot, &mut OrderHost::new(self, slot, position))? {
            return Ok(outcome);
        }
        self.once(command, |steps| {
            let receipt = order.apply(slot, &mut OrderHost::new(steps, slot, position))?;
            let changes = steps.overlay().take_changes();
            steps.shard.note_transaction(changes.iter().map(|one| one.growth_bytes).sum());
            Ok(CommandOutcome::Applied(receipt))
        })
    }
}

/// The shard while one order is applied.
struct OrderHost<'a, 'b> {
    steps: &'a mut Steps<'b>,
    slot: Slot,
    position: u32,
    /// The entry's output and cost at the savepoint.
    before: (usize, u64),
    /// Those since the savepoint.
    events: Events,
}

impl<'a, 'b> OrderHost<'a, 'b> {
    fn new(steps: &'a mut Steps<'b>, slot: Slot, position: usize) -> Self {
        let (position, events) = (position as u32, Events::default());
        OrderHost { steps, slot, position, before: (0, 0), events }
    }

    fn shown_index(&self) -> u64 {
        self.steps.shard.record.shown_index(self.steps.batch.state.applied.index)
    }

    /// Fails calls that exceed the limits of an entry by themselves, since no later entry would take them either.
    fn check_limits(&self) -> Result<(), CommandFailure> {
        let (kind, excess) = if self.steps.bytes - self.before.0 > MAX_OUTPUT_BYTES {
            let what = "answer, write and emit";
            (
                FailureKind::MemoryLimit,
                format!("{what} over {MAX_OUTPUT_BYTES} bytes (entry-output)"),
            )
        } else if self.steps.cost - self.before.1 > MAX_ENTRY_COST {
            (FailureKind::OutOfFuel, format!("read over {MAX_ENTRY_COST} bytes (entry-cost)"))
        } else {
            return Ok(());
        };
        let message = format!("the transaction's calls in one shard {excess}: send fewer at once");
        Err(CommandFailure { kind: kind as u32, code: 0, message })
    }
}

impl Host for OrderHost<'_, '_> {
    type Error = AnyError;

    fn get(&mut self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, AnyError> {
        let row = self.steps.overlay().transaction_row(slot, key)?;
        self.steps.bytes += row.as_ref().map_or(0, Bytes::len);
        Ok(row)
    }

    fn set(&mut self, slot: Slot, key: &[u8], value: Option<&[u8]>) {
        let changes = self.steps.locks.get_or_insert_default();
        changes.note(slot, key, value).expect("the order has just encoded the row");
        self.steps.overlay().set_transaction_row(slot, key, value);
    }

    fn damaged(&self, error: prost::DecodeError) -> AnyError {
        damaged(self.steps.shard.record.group, self.slot, &error).into()
    }

    fn is_locked(&self, slot: Slot) -> bool {
        self.steps.is_locked(slot)
    }

    fn check(&self, command: &Command) -> Result<(), Rejection> {
        self.steps.shard.record.check(command, self.steps.now_ms)?;
        Needs::of(&self.steps.plugin.module).check(command)
    }

    fn now(&self) -> Moment {
        let generation = self.steps.shard.record.lineage.generation.0;
        Moment::new(self.shown_index(), self.position, self.steps.batch.state.time_ms, generation)
    }

    fn savepoint(&mut self) {
        self.before = (self.steps.bytes, self.steps.cost);
        self.steps.overlay().savepoint();
    }

    fn run(&mut self, call: &Call) -> Result<Result<Bytes, CommandFailure>, AnyError> {
        let ShardPlugin { module, limits, tally, .. } = self.steps.plugin;
        let mut next = self.steps.next_call(&call.command);
        let kind = if call.is_query { CallKind::Query } else { CallKind::Command };
        let (result, events) = self.steps.run(kind, |executor, overlay| {
            if !call.is_query {
                return executor.apply_traced(module, limits, alone(next, &call.command), overlay);
            }
            (next.position, next.seed) = (0, Seed::Given([0; 32]));
            let is_audited = is_shipped_kv(&module.hash().0);
            executor.query_replicated((module, is_audited), limits, next, overlay)
        })?;
        events.iter().for_each(|event| self.events.push(event));
        if call.is_query {
            tally.count_query(&QueryResult::Done(result.clone()), call.command.payload == PROBE);
        } else {
            tally.lock().count(slice::from_ref(&result));
        }
        Ok(result.map_err(failure_of).and_then(|answer| self.check_limits().map(|()| answer)))
    }

    fn keep(&mut self) {
        self.steps.overlay().release_savepoint();
        self.steps.emit(&mem::take(&mut self.events));
    }

    fn undo(&mut self) {
        self.steps.overlay().roll_back(|_, _, _| {});
        self.events = Events::default();
    }

    fn set_aside(&mut self, slots: &[Slot]) -> Vec<Bytes> {
        let mut all = Vec::from_iter(slots.iter().map(|_| (Vec::new(), Events::default())));
        let place = |slot: Slot| {
            slots.iter().position(|other| *other == slot).expect("a call stays in its slot")
        };
        self.steps.overlay().roll_back(|slot, key, value| {
            let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice));
            all[place(slot)].0.push(Write { key, value });
        });
        for event in mem::take(&mut self.events).iter() {
            all[place(Slot(event.slot))].1.push(event);
        }
        let encode = |(writes, events): (Vec<Write>, Events)| {
            Bytes::from(Changes { writes, events: events.into_bytes().into() }.encode_to_vec())
        };
        all.into_iter().map(encode).collect()
    }

    fn put_back(&mut self, slot: Slot, changes: Bytes) -> Result<(), AnyError> {
        let Changes { writes, events } =
            Changes::decode(changes).map_err(|error| self.damaged(error))?;
        self.steps.bytes += writes.len() * WRITE_OVERHEAD_BYTES;
        let writes = writes.iter().map(|write| (&write.key[..], write.value.as_deref()));
        self.steps.overlay().redo(slot, writes)?;
        let (index, first) = (self.shown_index(), self.steps.position() as u32);
        let taken = self.steps.produced.events.push_deferred(&events, index, first);
        self.steps.positions += taken as usize;
        Ok(())
    }
}
