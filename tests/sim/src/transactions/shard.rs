//! A shard's state, and its state machine.

use std::{collections::BTreeMap, convert::Infallible, mem, rc::Rc};

use bytes::Bytes;
use prost::Message;
use raft_kv_topology::{
    ApplyState, ShardDescriptor, ShardRecord, Slot, first_replica, normalized,
    transaction::{
        Call, HOME_KEY, Home, Host, LOCK_KEY, Lock, Moment, Order, TRANSACTION_PROTOCOL,
    },
};
use raft_lite::{Command, CommandFailure, CommandOutcome, Rejection};

use super::{SLOTS, all_slots, bank::Account};

/// A session keeps no longer answer.
pub const KEPT_BYTES: usize = 16 << 10;

/// All that a slot stores.
#[derive(Clone, Default)]
pub struct SlotData {
    account: Rc<Account>,
    rows: Rc<BTreeMap<Vec<u8>, Bytes>>,
    /// Each session has one command. This is its deadline and its answer.
    sessions: Rc<BTreeMap<u64, (u64, Bytes)>>,
}

#[derive(Clone)]
pub struct Shard {
    pub record: Rc<ShardRecord>,
    pub state: ApplyState,
    /// Only those that it owns count.
    pub slots: [SlotData; SLOTS],
    savepoint: Option<[Rc<Account>; SLOTS]>,
}

impl Shard {
    pub fn first() -> Self {
        let shard = crate::first_record(1, 1, SLOTS as u32, 1);
        let (replica, slots) =
            (first_replica(shard.group), normalized(shard.slots.iter().copied()));
        let record = ShardDescriptor { slots, ..shard }.into_record(replica).into();
        Shard { record, state: ApplyState::INITIAL, slots: Default::default(), savepoint: None }
    }

    /// The same data under another record.
    pub fn with(&self, record: ShardRecord, state: ApplyState) -> Self {
        Shard { record: record.into(), state, ..self.clone() }
    }

    pub fn at_next_entry(&self, time_ms: u64) -> Self {
        let mut next = self.clone();
        next.state.applied.index = self.state.applied.index.next();
        next.state.time_ms = self.state.time_ms.max(time_ms);
        next
    }

    pub fn owned(&self) -> impl Iterator<Item = Slot> {
        all_slots().into_iter().filter(|slot| self.record.owns(*slot))
    }

    pub fn has_locks(&self) -> bool {
        self.owned().any(|slot| self.is_locked(slot))
    }

    pub fn account(&self, slot: Slot) -> &Account {
        &self.slots[slot.0 as usize].account
    }

    pub fn lock(&self, slot: Slot) -> Option<Lock> {
        self.row(slot, LOCK_KEY).map(|row| Lock::decode(row).unwrap())
    }

    pub fn home(&self, slot: Slot) -> Home {
        Home::decode(self.row(slot, HOME_KEY).unwrap_or_default()).unwrap()
    }

    fn row(&self, slot: Slot, key: &[u8]) -> Option<Bytes> {
        self.slots[slot.0 as usize].rows.get(key).cloned()
    }

    fn data(&mut self, slot: Slot) -> &mut SlotData {
        &mut self.slots[slot.0 as usize]
    }

    /// The checks come in the engine's order.
    pub fn apply(&mut self, command: &Command) -> Result<CommandOutcome, Rejection> {
        let (slot, now_ms) = (Slot(command.slot), self.state.time_ms);
        self.record.check(command, now_ms)?;
        if command.protocol != TRANSACTION_PROTOCOL {
            return match self.is_locked(slot) {
                true => Err(Rejection::Frozen),
                false => Ok(self
                    .call(command)
                    .map_or_else(CommandOutcome::Failed, CommandOutcome::Applied)),
            };
        }
        let order = Order::of_command(command, self.record.keyspace.id)?;
        if let Ok(Some(refusal)) = order.refusal(slot, self) {
            return Ok(refusal);
        }
        match self.data(slot).sessions.get(&command.session).filter(|known| now_ms <= known.0) {
            Some((_, answer)) if answer.len() > KEPT_BYTES => return Err(Rejection::AnswerNotKept),
            Some((_, answer)) => return Ok(CommandOutcome::Applied(answer.clone())),
            None => {}
        }
        let Ok(answer) = order.apply(slot, self);
        assert!(self.savepoint.is_none(), "an order leaves its savepoint open");
        if command.session != 0 {
            let known = (command.not_after_ms, answer.clone());
            Rc::make_mut(&mut self.data(slot).sessions).insert(command.session, known);
        }
        Ok(CommandOutcome::Applied(answer))
    }

    fn call(&mut self, command: &Command) -> Result<Bytes, CommandFailure> {
        let time_ms = self.state.time_ms;
        Rc::make_mut(&mut self.data(Slot(command.slot)).account).run(&command.payload, time_ms)
    }
}

impl Host for Shard {
    type Error = Infallible;

    fn get(&mut self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, Infallible> {
        Ok(self.row(slot, key))
    }

    fn set(&mut self, slot: Slot, key: &[u8], value: Option<&[u8]>) {
        assert!(self.savepoint.is_none(), "a row is set within a savepoint");
        let rows = Rc::make_mut(&mut self.data(slot).rows);
        match value {
            Some(value) => rows.insert(key.to_vec(), Bytes::copy_from_slice(value)),
            None => rows.remove(key),
        };
    }

    fn damaged(&self, error: prost::DecodeError) -> Infallible {
        panic!("a row is damaged: {error}")
    }

    fn is_locked(&self, slot: Slot) -> bool {
        self.row(slot, LOCK_KEY).is_some()
    }

    fn check(&self, command: &Command) -> Result<(), Rejection> {
        self.record.check(command, self.state.time_ms)
    }

    fn now(&self) -> Moment {
        let index = self.record.shown_index(self.state.applied.index);
        Moment::new(index, 0, self.state.time_ms, self.record.lineage.generation.0)
    }

    fn savepoint(&mut self) {
        self.savepoint = Some(self.slots.each_ref().map(|data| Rc::clone(&data.account)));
    }

    fn run(&mut self, call: &Call) -> Result<Result<Bytes, CommandFailure>, Infallible> {
        Ok(self.call(&call.command))
    }

    fn keep(&mut self) {
        self.savepoint.take().unwrap();
    }

    fn undo(&mut self) {
        for (data, before) in self.slots.iter_mut().zip(self.savepoint.take().unwrap()) {
            data.account = before;
        }
    }

    fn set_aside(&mut self, slots: &[Slot]) -> Vec<Bytes> {
        let after =
            Vec::from_iter(slots.iter().map(|slot| mem::take(&mut self.data(*slot).account)));
        self.undo();
        let changes = |(slot, after): (&Slot, Rc<Account>)| {
            let mut changes = Rc::unwrap_or_clone(after);
            changes.writes.drain(..self.account(*slot).writes.len());
            changes.encode_to_vec().into()
        };
        slots.iter().zip(after).map(changes).collect()
    }

    /// Merging appends the writes, and replaces the lease.
    fn put_back(&mut self, slot: Slot, changes: Bytes) -> Result<(), Infallible> {
        Rc::make_mut(&mut self.data(slot).account).merge(changes).unwrap();
        Ok(())
    }
}
