//! The plugin: an account that lists its writes, and has a lease that each write renews.

use bytes::Bytes;
use prost::Message;
use raft_kv_topology::{Slot, transaction::Call};
use raft_lite::{Command, CommandFailure};

pub const FIRST_BALANCE: i64 = 10;
const LEASE_MS: u64 = 40;
/// Every answer but a refusal begins with this.
const DONE: &[u8] = b"+";

/// A call's payload.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Action {
    #[prost(uint32, tag = "1")]
    pub slot: u32,
    /// The sum to add, or none for a query.
    #[prost(sint64, optional, tag = "2")]
    pub sum: Option<i64>,
    /// Its operation in the history.
    #[prost(uint32, tag = "3")]
    pub operation: u32,
    /// Its position in that operation. An overdraft fails an even one, and gives an odd one an unexpected answer.
    #[prost(uint32, tag = "4")]
    pub place: u32,
    /// Bytes that lengthen its answer.
    #[prost(uint32, tag = "5")]
    pub padding: u32,
}

impl Action {
    pub fn new(slot: Slot, sum: Option<i64>) -> Self {
        Action { slot: slot.0, sum, ..Action::default() }
    }

    pub fn call(&self) -> Call {
        let payload = self.encode_to_vec().into();
        let command = Command { slot: self.slot, payload, ..Command::default() };
        Call::new(command, self.sum.is_none(), Bytes::from_static(DONE))
    }
}

/// A call's answer: the account as it found it.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct View {
    #[prost(message, required, tag = "1")]
    pub action: Action,
    /// The number of earlier writes.
    #[prost(uint32, tag = "2")]
    pub version: u32,
    #[prost(sint64, tag = "3")]
    pub balance: i64,
    #[prost(bool, tag = "4")]
    pub is_expired: bool,
}

impl View {
    pub fn of(answer: &[u8]) -> Self {
        View::decode_length_delimited(answer.strip_prefix(DONE).expect("a refusal is committed"))
            .unwrap()
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Account {
    #[prost(message, repeated, tag = "1")]
    pub writes: Vec<View>,
    #[prost(uint64, tag = "2")]
    expires_ms: u64,
}

impl Account {
    /// None if it never had that version.
    pub fn balance_at(&self, version: u32) -> Option<i64> {
        let last = self.writes.get(..version as usize)?.last();
        Some(last.map_or(FIRST_BALANCE, |write| write.balance + write.action.sum()))
    }

    pub fn view(&self, action: Action, time_ms: u64) -> View {
        let version = self.writes.len() as u32;
        let balance = self.balance_at(version).unwrap();
        View { action, version, balance, is_expired: time_ms >= self.expires_ms }
    }

    pub fn run(&mut self, payload: &[u8], time_ms: u64) -> Result<Bytes, CommandFailure> {
        let action = Action::decode(payload).unwrap();
        let view = self.view(action, time_ms);
        if view.balance + action.sum() < 0 {
            return match action.place % 2 {
                0 => Err(CommandFailure { kind: 0, code: 1, message: "overdrawn".to_owned() }),
                _ => Ok(Bytes::from_static(b"overdrawn")),
            };
        }
        if action.sum.is_some() {
            self.writes.push(view);
            self.expires_ms = time_ms + LEASE_MS;
        }
        let padding = vec![0; action.padding as usize];
        Ok([DONE, &view.encode_length_delimited_to_vec(), &padding].concat().into())
    }
}
