//! The rules of transactions: calls in one keyspace that take effect together or not at all.
//! `docs/architecture/transactions.md` argues why they are strictly serializable.
//!
//! - An [`Order`] is a host command, which a state machine applies through its [`Host`].
//! - A [`Coordinator`] chooses the orders that decide a transaction, and a [`Cleanup`] those that release its locks.

mod apply;
mod cleanup;
mod coordinator;
mod orders;
mod reading;
mod rows;

use bytes::Bytes;
use raft_lite::{Command, CommandFailure, Rejection};

pub use cleanup::Cleanup;
pub use coordinator::{Checked, Coordinator, Ending, Heard, Next};
pub use orders::{
    Abort, Call, Decide, Fence, Finish, Forget, Order, Prepare, Receipt, Resolve,
    TRANSACTION_PROTOCOL,
};
pub use reading::{may_read_together, time_of_read};
pub use rows::{Attempt, Commit, HOME_KEY, Home, LOCK_KEY, Lock, LockId};

use crate::Slot;

/// The most calls in a transaction.
pub const MAX_CALLS: usize = 128;
/// The most bytes in the keys, payloads and expectations of its calls.
pub const MAX_REQUEST_BYTES: usize = 8 << 20;
/// The most locks that the commits of one [`Home`] list.
pub const MAX_LISTED_LOCKS: usize = 1024;
/// Why a switch that depends on the shard's data is [`Busy`](crate::Refusal::Busy) while a slot is locked.
pub const SWITCH_MEETS_LOCKS: &str = "a transaction has locked a slot, and this switch requires a shard \
                                      without locks: see `raft-kv-client shard locks`";
/// A session keeps no longer answer.
const MAX_KEPT_BYTES: usize = 16 << 10;

/// When an order is applied.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    index: u64,
    position: u32,
    time_ms: u64,
    generation: u64,
}

impl Moment {
    /// `index` is the entry's shown index, and `position` differs for each order of the entry.
    pub fn new(index: u64, position: u32, time_ms: u64, generation: u64) -> Self {
        Moment { index, position, time_ms, generation }
    }
}

/// A shard while an [`Order`] is applied to it. All that the order changes is stored atomically. An error is a
/// failure of the node.
pub trait Host {
    type Error;

    /// A slot's row at [`LOCK_KEY`] or [`HOME_KEY`].
    fn get(&mut self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, Self::Error>;
    /// `None` deletes the row. It is never called within a savepoint.
    fn set(&mut self, slot: Slot, key: &[u8], value: Option<&[u8]>);
    fn damaged(&self, error: prost::DecodeError) -> Self::Error;
    /// Whether the slot has a lock row, as of the last [`set`](Self::set).
    fn is_locked(&self, slot: Slot) -> bool;
    /// Checks that the shard owns a call's slot, and that the call fits its plugin.
    fn check(&self, command: &Command) -> Result<(), Rejection>;
    fn now(&self) -> Moment;

    /// Begins a savepoint, which [`keep`](Self::keep), [`undo`](Self::undo) or [`set_aside`](Self::set_aside) ends.
    fn savepoint(&mut self);
    /// Runs a call, which sees the earlier ones.
    fn run(&mut self, call: &Call) -> Result<Result<Bytes, CommandFailure>, Self::Error>;
    fn keep(&mut self);
    /// Drops the writes, messages, events and wake times of the calls.
    fn undo(&mut self);
    /// The same, but gives them encoded, for each of the calls' slots.
    fn set_aside(&mut self, slots: &[Slot]) -> Vec<Bytes>;
    /// Lets what was set aside take effect.
    fn put_back(&mut self, slot: Slot, changes: Bytes) -> Result<(), Self::Error>;
}
