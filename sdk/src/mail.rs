//! Messages to other keys, keyspaces and HTTP endpoints. They require a cluster at feature level 4.
//!
//! A message exists only if its command succeeded. It takes effect at most once, in the order sent for each
//! pair of keys, and ends as a success, a callback or a dead letter. HTTP calls are unordered, and are
//! repeated under one idempotency key.
//!
//! ```
//! use raft_kv_sdk::mail::{Destination, Message, Origin, Outcome};
//! use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine};
//!
//! struct Ping;
//!
//! impl StateMachine for Ping {
//!     fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
//!         match context.origin() {
//!             None => context.send(Message::new(Destination::Own, command, b"ping").with_token(b"1"))?,
//!             Some(Origin::Message(_)) => return Ok("pong".into()),
//!             Some(Origin::Callback { outcome: Outcome::Done(Some(answer)), .. }) => {
//!                 context.put(&context.key(), &answer);
//!             }
//!             Some(_) => return Err(Failure::new(1, "the ping had no answer")),
//!         }
//!         Ok(Response::empty())
//!     }
//!     fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
//!         Ok(context.get(&context.key()).map_or(Response::empty(), Into::into))
//!     }
//! }
//!
//! let mut host = raft_kv_sdk::testing::TestHost::<Ping>::new();
//! host.apply(b"other")?;
//! host.deliver()?;
//! assert_eq!(host.query(b"")?, b"pong");
//! # Ok::<(), Failure>(())
//! ```

mod origin;

use std::fmt;

pub use self::origin::{Origin, Outcome, Refused, Sender};
use crate::{Buffer, Context, Failure, QueryContext, codes};

/// The most bytes of a message's key, payload, sending key and token together: 256 KiB.
pub const MAX_MESSAGE_LEN: usize = 256 * 1024;
/// The longest answer of a handler that reaches a callback: 16 KiB.
pub const MAX_ANSWER_LEN: usize = 16 * 1024;
/// The longest answer of a method or an endpoint that reaches a workflow's step: 2 MiB.
pub const MAX_STEP_ANSWER_LEN: usize = 2 << 20;
const MAX_NAME_LEN: usize = 64;
const MAX_ROUTING_KEY_LEN: usize = 65_536;

/// Begins the message of a failure that passes when the outbox has room.
pub(crate) const OUTBOX_FULL: &str = "outbox_full: ";

/// The results of the import `send`.
pub(crate) mod status {
    pub(crate) const SENT: u32 = 0;
    pub(crate) const FULL: u32 = 1;
    pub(crate) const TOO_LARGE: u32 = 2;
    pub(crate) const INVALID: u32 = 3;
    pub(crate) const TOO_MANY_DESTINATIONS: u32 = 4;
    /// From the stub in a TypeScript plugin without messages.
    pub(crate) const NO_MESSAGES: u32 = 5;
    /// The host takes a run's first turn within this command.
    #[cfg(any(feature = "objects", not(target_arch = "wasm32")))]
    pub(crate) const TURN_FOLLOWS: u32 = 6;
}

/// The bits that `send_for` takes beside the kind of destination.
#[cfg(feature = "objects")]
pub(crate) mod flags {
    /// The message is a workflow's step.
    pub(crate) const STEP: u32 = 0x100;
    /// It passes a full outbox.
    pub(crate) const ALWAYS: u32 = 0x200;
    /// It asks the runner for a turn.
    pub(crate) const TURN: u32 = 0x400;
}

/// The receiver of a message. Without the operator's grant, a message to a name waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Destination<'a> {
    /// The plugin's own keyspace.
    Own,
    /// The keyspace of this name.
    Keyspace(&'a str),
    /// The endpoint of this name. [`Request::encode`](crate::http::Request::encode) gives key and payload.
    Endpoint(&'a str),
}

impl<'a> Destination<'a> {
    /// Its kind and name in the ABI.
    pub(crate) fn parts(self) -> (u32, &'a str) {
        match self {
            Self::Own => (0, ""),
            Self::Keyspace(name) => (1, name),
            Self::Endpoint(name) => (2, name),
        }
    }
}

impl fmt::Display for Destination<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => out.write_str("this keyspace"),
            Self::Keyspace(name) => write!(out, "keyspace \"{name:.100}\""),
            Self::Endpoint(name) => write!(out, "endpoint \"{name:.100}\""),
        }
    }
}

/// A message for [`Context::send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message<'a> {
    /// Its keyspace or endpoint.
    pub to: Destination<'a>,
    /// The target's routing key.
    pub key: &'a [u8],
    /// The command, as a client would send it.
    pub payload: &'a [u8],
    /// The sending key, or empty for the running command's.
    pub from: &'a [u8],
    /// The bytes that its callback gets, or empty for no callback.
    pub token: &'a [u8],
}

impl<'a> Message<'a> {
    /// A message from the running command's key, without a callback.
    #[must_use]
    pub const fn new(to: Destination<'a>, key: &'a [u8], payload: &'a [u8]) -> Self {
        Self { to, key, payload, from: &[], token: &[] }
    }

    /// Asks for a [callback](Origin::Callback).
    #[must_use]
    pub const fn with_token(self, token: &'a [u8]) -> Self {
        Self { token, ..self }
    }

    /// Names the sending key, which must lie in the running slot. A [`Wake`](crate::Wake) has none of its own.
    #[must_use]
    pub const fn with_sender(self, from: &'a [u8]) -> Self {
        Self { from, ..self }
    }

    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.payload.len() + self.from.len() + self.token.len()
    }

    /// Refuses a message that no outbox would take.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let (_, name) = self.to.parts();
        let is_name = (1..=MAX_NAME_LEN).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        if !self.has_routing_key() || !(is_name || self.to == Destination::Own) {
            return Err(self.failure(status::INVALID));
        }
        if self.size() > MAX_MESSAGE_LEN {
            return Err(self.failure(status::TOO_LARGE));
        }
        Ok(())
    }

    fn has_routing_key(&self) -> bool {
        (1..=MAX_ROUTING_KEY_LEN).contains(&self.key.len())
    }

    #[cold]
    fn failure(&self, status: u32) -> Failure {
        const ADVICE: &str =
            "try again later, with a new idempotency key; `outbox list` shows why they wait";
        let (to, size, key) = (self.to, self.size(), self.key.len());
        let (http_status, message) = match status {
            status::FULL => {
                (429, format!("{OUTBOX_FULL}too many messages wait for {to}: {ADVICE}"))
            }
            status::TOO_MANY_DESTINATIONS => (
                429,
                format!("{OUTBOX_FULL}messages wait for 16 destinations other than {to}: {ADVICE}"),
            ),
            status::NO_MESSAGES => (
                412,
                "no_messages: this version of the plugin sends no messages: upgrade it again"
                    .into(),
            ),
            status::TOO_LARGE => (
                400,
                format!(
                    "message_too_large: a message to {to} has {size} bytes; the limit is {MAX_MESSAGE_LEN}"
                ),
            ),
            _ if self.has_routing_key() => (
                400,
                format!(
                    "invalid_destination: {to}: a name has 1 to {MAX_NAME_LEN} letters, digits, `_`, `-` and `.`"
                ),
            ),
            _ => (
                400,
                format!(
                    "invalid_destination: a message to {to} has a key of {key} bytes; a key has 1 to {MAX_ROUTING_KEY_LEN}"
                ),
            ),
        };
        Failure::new(codes::OBJECT + http_status, message)
    }
}

impl Context<'_> {
    /// Sends a [message](crate::mail), if the command succeeds.
    ///
    /// # Errors
    /// `outbox_full` with the code 1,000,429, in a handler or callback only for a seventeenth destination;
    /// `message_too_large` and `invalid_destination` with 1,000,400.
    ///
    /// # Panics
    /// In a migration, and without a sending key in the running slot.
    pub fn send(&self, message: Message<'_>) -> Result<(), Failure> {
        self.send_by(message, |message| self.backend().send(message))
    }

    /// The same for an effect that a restore must not repeat. It requires feature level 5.
    ///
    /// `cause` has random bytes that were stored when the effect was decided. The node derives a request's
    /// idempotency key from them, and another keyspace runs the message only once. Without a cause, a request
    /// of a handler or a callback derives its key from their message.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub fn send_for(&self, cause: &[u8], message: Message<'_>) -> Result<(), Failure> {
        self.send_flagged(cause, 0, message)
    }

    pub(crate) fn send_flagged(
        &self,
        cause: &[u8],
        flags: u32,
        message: Message<'_>,
    ) -> Result<(), Failure> {
        self.send_by(message, |message| self.backend().send_for(cause, flags, message))
    }

    /// Asks the host to run the callback of this token right after the command, and to keep either both or neither.
    /// Only a node at feature level 6 agrees, for a client's command outside a transaction. If the callback fails, it
    /// runs the command again, and refuses.
    #[cfg(feature = "objects")]
    pub(crate) fn ask_for_first_turn(&self, token: &[u8]) -> bool {
        let request = Message::new(Destination::Own, &[], &[]).with_token(token);
        self.backend().send_for(&[], flags::TURN, &request) == status::TURN_FOLLOWS
    }

    fn send_by(
        &self,
        message: Message<'_>,
        import: impl FnOnce(&Message<'_>) -> u32,
    ) -> Result<(), Failure> {
        let own_key = message.from.is_empty().then(|| self.key());
        let message = own_key.as_ref().map_or(message, |key| message.with_sender(key));
        assert!(
            !message.from.is_empty(),
            "a migration cannot send, and a wake requires `with_sender`"
        );
        message.check()?;
        match import(&message) {
            status::SENT => Ok(()),
            status => Err(message.failure(status)),
        }
    }
}

impl QueryContext<'_> {
    /// The source of a [message or callback](crate::mail), which a client cannot forge. `None` for a
    /// client's command, a query, a wake and a migration.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        let mut record = Buffer::new();
        self.backend()
            .origin(&mut record)
            .then(|| Origin::decode(&record).expect("the host's origin follows the ABI"))
    }

    /// In the callback of a request whose outcome is unknown: the endpoint's last response, if it gave one.
    /// Only a request of [`send_for`](Context::send_for) has it.
    #[must_use]
    pub fn last_response(&self) -> Option<crate::http::Response> {
        let mut record = Buffer::new();
        self.backend().origin(&mut record).then(|| origin::last_response(&record))?
    }
}
