//! The host commands of messages, as they stand in a log, and their answers. Each may be lost, late or repeated.

use bytes::Bytes;
use prost::{Enumeration, Message, Oneof};
use raft_lite::{Command, Rejection, planted};

use super::{Failure, Host, Letter, NoteAttempt, Outcome};
use crate::{KeyspaceId, Slot};

/// The `protocol` of a [`Command`] that holds an [`Order`]. No request can make one.
pub const MAIL_PROTOCOL: u32 = 3;

#[derive(Clone, PartialEq, Oneof)]
#[non_exhaustive]
pub enum Order {
    #[prost(message, tag = "3")]
    Deliver(Deliver),
    #[prost(message, tag = "4")]
    Settle(Settle),
    #[prost(message, tag = "5")]
    Mend(Mend),
    #[prost(message, tag = "6")]
    NoteAttempt(NoteAttempt),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    /// The slots of a deleted keyspace are reused.
    #[prost(uint64, tag = "1")]
    keyspace: u64,
    #[prost(bool, tag = "2")]
    measures: bool,
    #[prost(oneof = "Order", tags = "3, 4, 5, 6")]
    order: Option<Order>,
}

/// How an order is proposed to a shard that is short of room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Terms {
    /// Not until there is room, unless its letter passes a trial.
    Waits,
    /// Regardless, and its [`Receipt`] tells the growth.
    Measured,
}

impl Terms {
    /// An outbox counts as data, so a keyspace's own orders must pass, or it could never shrink.
    pub fn without_room(is_from_own_keyspace: bool) -> Self {
        match is_from_own_keyspace && !planted("own messages wait for the quota") {
            true => Terms::Measured,
            false => Terms::Waits,
        }
    }
}

impl Order {
    pub fn into_command(self, keyspace: KeyspaceId, slot: Slot, measures: bool) -> Command {
        let envelope = Envelope { keyspace: keyspace.0, measures, order: Some(self) };
        let payload = envelope.encode_to_vec().into();
        Command { slot: slot.0, payload, protocol: MAIL_PROTOCOL, ..Command::default() }
    }

    /// The inverse, at a shard of `keyspace` that has checked the slot. Also tells whether to measure.
    pub fn of_command(command: &Command, keyspace: KeyspaceId) -> Result<(Self, bool), Rejection> {
        let envelope = Envelope::decode(command.payload.clone()).unwrap_or_default();
        let order = envelope.order.ok_or(Rejection::OtherProtocol)?;
        match envelope.keyspace == keyspace.0 || planted("order ignores its keyspace") {
            true => Ok((order, envelope.measures)),
            false => Err(Rejection::SlotNotOwned),
        }
    }

    pub fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        match self {
            _ if !host.has_room() => Ok(Receipt::default()),
            Order::Deliver(deliver) => deliver.apply(host),
            Order::Settle(settle) => settle.apply(host),
            Order::Mend(mend) => mend.apply(host),
            Order::NoteAttempt(note) => note.apply(host),
        }
    }
}

/// Runs letters at their target. It begins with its channel's oldest that is not settled, and skips none.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Deliver {
    #[prost(bytes = "bytes", tag = "1")]
    pub stream: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub channel: Bytes,
    /// The name of the sender's keyspace; empty if it is the target's.
    #[prost(string, tag = "3")]
    pub source: String,
    /// The channel's letters below this number are settled.
    #[prost(uint64, tag = "4")]
    pub floor: u64,
    /// Without the fields that only their source needs.
    #[prost(message, repeated, tag = "5")]
    pub letters: Vec<Letter>,
    #[prost(message, optional, tag = "6")]
    pub finality: Option<Final>,
    /// Its first letter was held before, and has been counted for the canary.
    #[prost(bool, tag = "7")]
    pub was_held: bool,
    /// A step's answer can exceed 256 KiB. Replicas below feature level 6 would disagree on that.
    #[prost(bool, tag = "8")]
    pub keeps_long_answers: bool,
}

/// Ends letters of one channel at their source, in order.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Settle {
    #[prost(bytes = "bytes", tag = "1")]
    pub stream: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub channel: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub settlements: Vec<Settlement>,
    #[prost(message, optional, tag = "4")]
    pub finality: Option<Final>,
    /// Its first letter was held before, and has been counted for the canary.
    #[prost(bool, tag = "5")]
    pub was_held: bool,
    /// For turns: the module that has taken them. Under another, their letters stay.
    #[prost(bytes = "bytes", tag = "6")]
    pub module: Bytes,
}

#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Settlement {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, required, tag = "2")]
    pub outcome: Outcome,
}

/// Makes failures of the misfits up to a number, but only under one module.
#[derive(Clone, PartialEq, Message)]
pub struct Final {
    #[prost(bytes = "bytes", tag = "1")]
    module: Bytes,
    #[prost(uint64, tag = "2")]
    through: u64,
}

impl Final {
    /// The module under which its first misfit has failed before.
    pub fn module(&self) -> &[u8] {
        &self.module
    }
}

/// A misfit that stopped an order, and changed nothing.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Hold {
    #[prost(bytes = "bytes", tag = "1")]
    pub module: Bytes,
    #[prost(string, tag = "2")]
    pub error: String,
}

impl Hold {
    /// None if the failure counts.
    pub(super) fn of(
        host: &impl Host,
        number: u64,
        failure: &Failure,
        finality: Option<&Final>,
    ) -> Option<Self> {
        let is_final = finality.is_some_and(|it| {
            number <= it.through
                && (it.module == host.module() || planted("final under any module"))
        });
        (failure.is_misfit && !is_final).then(|| Hold {
            module: Bytes::copy_from_slice(host.module()),
            error: failure.message.clone(),
        })
    }

    /// For letters that were sent before the module was found to stay.
    pub fn finality(&self, through: u64) -> Final {
        Final { module: self.module.clone(), through }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum MendAction {
    /// Runs a dead letter's callback again if it has one, or else sends it under a new number.
    Retry = 0,
    /// The same, even if it may have taken effect.
    ForceRetry = 1,
    DropDead = 2,
    /// Settles it as unknown, because it may be under way.
    DropWaiting = 3,
}

/// An operator's decision on one letter.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Mend {
    #[prost(bytes = "bytes", tag = "1")]
    pub stream: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub channel: Bytes,
    #[prost(uint64, tag = "3")]
    pub number: u64,
    #[prost(enumeration = "MendAction", tag = "4")]
    pub action: i32,
}

impl Mend {
    pub fn of(letter: &Letter, action: MendAction) -> Self {
        let (stream, channel) = (letter.stream.clone(), letter.channel().into());
        Mend { stream, channel, number: letter.number, action: action.into() }
    }
}

/// The answer to an order. It is empty if the log entry had no room: the order is then proposed again.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Receipt {
    /// Those of the first letters of a [`Deliver`].
    #[prost(message, repeated, tag = "1")]
    pub outcomes: Vec<Outcome>,
    /// How many of the first letters of a [`Settle`] are gone now; 1 for a [`Mend`] that took effect.
    #[prost(uint32, tag = "2")]
    pub passed: u32,
    /// Why the next letter did not pass.
    #[prost(message, optional, tag = "3")]
    pub hold: Option<Hold>,
    /// Why a [`Mend`] took no effect.
    #[prost(string, optional, tag = "4")]
    pub refusal: Option<String>,
    /// The fuel that it used at the leader. Replicas differ in this.
    #[prost(uint64, tag = "5")]
    pub fuel: u64,
    /// The bytes that it added to its slot, if it was measured.
    #[prost(sint64, tag = "6")]
    pub growth_bytes: i64,
}
