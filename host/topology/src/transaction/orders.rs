//! The host commands of transactions, and their answers.

use bytes::Bytes;
use prost::{Message, Oneof};
use raft_lite::{Command, CommandFailure, CommandOutcome, Rejection};

use super::{Attempt, LockId, MAX_KEPT_BYTES};
use crate::{KeyspaceId, Slot};

/// The `protocol` of a [`Command`] that holds an [`Order`]. No request has this field.
pub const TRANSACTION_PROTOCOL: u32 = 4;

/// A command or query of a transaction.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Call {
    /// With key and caller, and without a session.
    #[prost(message, required, tag = "1")]
    pub command: Command,
    #[prost(bool, tag = "2")]
    pub is_query: bool,
    /// The transaction aborts unless the answer begins with this.
    #[prost(bytes = "bytes", tag = "3")]
    pub expect: Bytes,
    /// Its position in the client's request.
    #[prost(uint32, tag = "4")]
    pub place: u32,
    /// It also aborts unless the answer equals this.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub expect_exact: Option<Bytes>,
}

impl Call {
    pub fn new(command: Command, is_query: bool, expect: Bytes) -> Self {
        Call { command, is_query, expect, place: 0, expect_exact: None }
    }

    /// Whether an answer meets both conditions. In a prefix of text, a number does not match a longer one.
    pub fn accepts(&self, answer: &[u8]) -> bool {
        if self.expect_exact.as_ref().is_some_and(|exact| exact != answer) {
            return false;
        }
        let Some(rest) = answer.strip_prefix(&self.expect[..]) else { return false };
        let goes_on =
            matches!(rest, [b'0'..=b'9', ..] | [b'.' | b'e' | b'E', b'0'..=b'9' | b'+' | b'-', ..]);
        !(goes_on
            && self.expect.last().is_some_and(u8::is_ascii_digit)
            && str::from_utf8(answer).is_ok())
    }

    pub fn slot(&self) -> Slot {
        Slot(self.command.slot)
    }
}

/// The slots of calls that are sorted by slot, each once.
pub(super) fn slots_of(calls: &[Call]) -> Vec<Slot> {
    calls.chunk_by(|one, next| one.slot() == next.slot()).map(|calls| calls[0].slot()).collect()
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(uint64, tag = "1")]
    keyspace: u64,
    #[prost(oneof = "Order", tags = "2, 3, 4, 5, 6")]
    order: Option<Order>,
}

/// A step of a transaction. Its outcome is a rejection or a [`Receipt`].
#[derive(Clone, PartialEq, Oneof)]
#[non_exhaustive]
pub enum Order {
    #[prost(message, tag = "2")]
    Prepare(Prepare),
    #[prost(message, tag = "3")]
    Decide(Decide),
    #[prost(message, tag = "4")]
    Finish(Finish),
    #[prost(message, tag = "5")]
    Resolve(Resolve),
    #[prost(message, tag = "6")]
    Forget(Forget),
}

impl Order {
    pub fn into_command(self, keyspace: KeyspaceId, slot: Slot) -> Command {
        let payload = Envelope { keyspace: keyspace.0, order: Some(self) }.encode_to_vec().into();
        Command { slot: slot.0, payload, protocol: TRANSACTION_PROTOCOL, ..Command::default() }
    }

    /// The order in a command of [`TRANSACTION_PROTOCOL`], if it is meant for this keyspace.
    pub fn of_command(command: &Command, keyspace: KeyspaceId) -> Result<Self, Rejection> {
        let envelope = Envelope::decode(command.payload.clone()).unwrap_or_default();
        let order = envelope.order.ok_or(Rejection::OtherProtocol)?;
        (envelope.keyspace == keyspace.0).then_some(order).ok_or(Rejection::SlotNotOwned)
    }

    /// The order in any command.
    pub fn peek(command: &Command) -> Option<Self> {
        let payload = (command.protocol == TRANSACTION_PROTOCOL).then(|| command.payload.clone());
        Envelope::decode(payload?).ok()?.order
    }

    /// The calls that it runs, sorted by slot.
    pub fn calls(&self) -> &[Call] {
        match self {
            Order::Prepare(Prepare { calls, .. }) | Order::Decide(Decide { calls, .. }) => calls,
            Order::Finish(_) | Order::Resolve(_) | Order::Forget(_) => &[],
        }
    }

    /// The slots that must be unlocked, in ascending order.
    pub fn slots(&self) -> Vec<Slot> {
        slots_of(self.calls())
    }
}

/// Runs calls, sets their effects aside, and locks their slots. If one fails, it locks nothing.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Prepare {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    #[prost(message, repeated, tag = "2")]
    pub calls: Vec<Call>,
    /// A hint for the leader, which may refuse it where it would wait among rivals. Apply never reads it.
    #[prost(bool, tag = "3")]
    pub yields: bool,
    /// A hint for the leader: the hash of an update's keys, or 0. Queries with it claim their slots for the commands
    /// with it. Apply never reads it.
    #[prost(fixed64, tag = "4")]
    pub claim: u64,
}

/// Runs the last calls at the home, in the client's session. If they succeed, the transaction is committed.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Decide {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    #[prost(message, repeated, tag = "2")]
    pub calls: Vec<Call>,
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockId>,
    /// The results of the prepared calls, if the session can keep them.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub results: Vec<Bytes>,
    /// A failure of an earlier attempt, which the session is to record. There are no calls or locks then.
    #[prost(message, optional, tag = "5")]
    pub abort: Option<Abort>,
    /// The locks hold no changes, so the home need not remember the commit.
    #[prost(bool, tag = "6")]
    pub only_reads: bool,
    /// As [`Prepare::claim`].
    #[prost(fixed64, tag = "7")]
    pub claim: u64,
}

/// Releases the lock of its command's slot.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Finish {
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
    /// None for any lock of an attempt that cannot commit.
    #[prost(message, optional, tag = "2")]
    pub lock: Option<LockId>,
    #[prost(bool, tag = "3")]
    pub commits: bool,
}

/// Asks the home whether a lock is committed. If it is not, it never will be.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Resolve {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    #[prost(message, required, tag = "2")]
    pub lock: LockId,
}

/// Removes a commit from its home, once all its locks are released.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Forget {
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
}

/// The answer to an order.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Receipt {
    /// The attempt that was decided. A session may answer with an earlier one.
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub results: Vec<Bytes>,
    #[prost(message, optional, tag = "3")]
    pub abort: Option<Abort>,
    /// The locks that a `Prepare` took.
    #[prost(message, repeated, tag = "4")]
    pub locks: Vec<LockId>,
    /// For a `Decide` or `Resolve`: the attempt can no longer commit.
    #[prost(message, optional, tag = "5")]
    pub fence: Option<Fence>,
}

impl Receipt {
    /// None if the order was not applied.
    pub fn of(outcome: &CommandOutcome) -> Option<Self> {
        let CommandOutcome::Applied(answer) = outcome else { return None };
        Receipt::decode(answer.clone()).ok()
    }
}

/// What a home demands of new attempts.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Fence {
    /// The lowest that can commit.
    #[prost(uint64, tag = "1")]
    pub ticket: u64,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

/// The call that aborted a transaction. It is short enough for a session to keep.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Abort {
    /// Its position in the client's request.
    #[prost(uint32, tag = "1")]
    pub place: u32,
    /// The beginning of its answer, if that was not the expected one. Otherwise see [`Abort::failure`].
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub answer: Option<Bytes>,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(uint32, tag = "4")]
    code: u32,
    #[prost(string, tag = "5")]
    message: String,
}

impl Abort {
    pub(super) fn of(call: &Call, result: Result<Bytes, CommandFailure>) -> Self {
        let (abort, most) = (Abort { place: call.place, ..Abort::default() }, MAX_KEPT_BYTES / 2);
        match result {
            Ok(answer) => Abort { answer: Some(answer.slice(..answer.len().min(most))), ..abort },
            Err(CommandFailure { kind, code, mut message }) => {
                message.truncate(message.floor_char_boundary(most));
                Abort { kind, code, message, ..abort }
            }
        }
    }

    /// How the call failed, unless it has an `answer`.
    pub fn failure(&self) -> CommandFailure {
        CommandFailure { kind: self.kind, code: self.code, message: self.message.clone() }
    }
}
