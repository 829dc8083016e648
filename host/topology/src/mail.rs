//! The rules of messages. `docs/architecture/messages.md` argues why they keep the guarantee: a message exists
//! only if its command succeeded, takes effect at most once and in the order of its channel, and ends exactly
//! once, as a success, a callback or a dead letter.
//!
//! - [`send`] appends a [`Letter`] to its slot's outbox, within a plugin's command.
//! - [`Order::apply`] runs a host command: [`Deliver`] at the target, [`Settle`] and [`Mend`] at the source.
//! - [`Channel`], [`Deliver::of`] and [`Settle::of`] are the decisions of a courier, which proposes those.

mod channel;
mod deliver;
mod first_attempt;
mod keys;
mod orders;
mod origin;
mod outbox;
mod restored;
mod rows;
mod seen;
mod settle;

use bytes::Bytes;
use prost::Message;

pub use channel::{Channel, Window};
pub use first_attempt::{FirstAttempt, NoteAttempt};
pub use keys::{
    DEAD_LETTERS, HEAD_KEY, OUTBOX, dead_key, first_attempt_key, is_mark, letter_key,
    split_letter_key,
};
pub use orders::{
    Deliver, Final, Hold, MAIL_PROTOCOL, Mend, MendAction, Order, Receipt, Settle, Settlement,
    Terms,
};
pub use origin::{origin_of_callback, origin_of_message};
pub use outbox::{ALLOWANCE, NotSent, Sender, send};
pub use restored::is_restorable;
pub use rows::{DeadLetter, Destination, Head, Lane, Letter, Outcome, OutcomeKind, Scope};

/// The name of the error of a call that needs an index before it is complete.
pub const INDEX_BUILDING: &str = "index_building";
/// The most messages in one [`Deliver`], and the most outcomes that its target keeps.
pub const WINDOW: usize = 256;
/// The longest answer of a handler that reaches a callback.
pub const MAX_ANSWER_BYTES: usize = 16 << 10;
/// The same for a workflow's step.
pub const MAX_STEP_ANSWER_BYTES: usize = 2 << 20;
/// The destinations besides its own keyspace for which a slot may have messages waiting.
pub const MAX_DESTINATIONS: usize = 16;
/// Couriers pace the letters with more hops, so that an endless exchange is only slow.
pub const FREE_HOPS: u32 = 16;
/// The channels from a slot to another keyspace, whose number of slots the sender does not know.
pub const FOREIGN_BUCKETS: u32 = 256;

/// The mail rows of one slot. An error is a failure of the node.
pub trait Rows {
    type Error;

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Self::Error>;
    /// `None` deletes the row.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>);
    fn damaged(&self, error: prost::DecodeError) -> Self::Error;

    /// A row, decoded.
    fn read<M: Message + Default>(&mut self, key: &[u8]) -> Result<Option<M>, Self::Error> {
        self.get(key)?.map(M::decode).transpose().map_err(|error| self.damaged(error))
    }
}

/// A slot while an [`Order`] is applied to it. All that the order changes is stored atomically.
pub trait Host: Rows {
    /// The hash of the shard's module.
    fn module(&self) -> &[u8];
    /// Whether the module can tell a callback from a command.
    fn takes_origin(&self) -> bool;
    /// Whether the log entry takes another step. It must take the first.
    fn has_room(&self) -> bool;
    /// For a dead letter that is sent again.
    fn sender(&self) -> Sender;
    /// Runs a command of the plugin, which may [`send`]. A failed one leaves no trace.
    fn run(&mut self, call: Run) -> Result<Result<Bytes, Failure>, Self::Error>;
}

/// The call of a handler or a callback.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Run {
    pub key: Bytes,
    pub payload: Bytes,
    /// The bytes that the import `origin` gives.
    pub origin: Bytes,
    /// The `hops` of the letters that it sends; at least 1.
    pub hops: u32,
    /// The same whenever this call is repeated after a restore.
    pub cause: Bytes,
    /// The token of the workflow's step that it handles, if any.
    pub token: Bytes,
    /// The trace context of the letters that it sends.
    pub trace: Bytes,
    /// Whether its response, unless that is empty, reports a fault of the plugin.
    pub reports: bool,
}

/// Why a handler or a callback had no effect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    pub code: u32,
    pub message: String,
    /// Whether another version of the plugin might take the call, or this one once its index is built.
    pub is_misfit: bool,
}

impl Failure {
    /// The command for a step's callback that has failed so. It stores the outcome, and runs no code of the author.
    pub fn aside(&self) -> Bytes {
        format!("$aside {}", self.message).into()
    }

    /// The plugin called `fail`. The codes and names are the SDK's.
    pub fn refusal(code: u32, message: String) -> Self {
        let name = error_name(&message);
        let is_misfit = match code {
            1_000_001..=1_000_007 => true,
            1_000_400..=1_000_599 => {
                matches!(
                    name,
                    Some("unknown_method" | "unknown_type" | "invalid_argument" | INDEX_BUILDING)
                )
            }
            _ => false,
        };
        Failure { code, message, is_misfit }
    }

    /// The plugin trapped, or exceeded a limit.
    pub fn fault(cause: &str) -> Self {
        Failure { code: 1_000_500, message: format!("internal: {cause}"), is_misfit: true }
    }
}

/// The name of an object's error. The plugin ABI puts it before the error's text, with `: `.
pub fn error_name(failure: &str) -> Option<&str> {
    failure.split_once(": ").map(|(name, _)| name)
}
