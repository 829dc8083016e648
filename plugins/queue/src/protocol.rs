//! Commands, queries and their responses, as JSON. All times are in milliseconds; points in time
//! count from 1970-01-01 UTC.
//!
//! These types are exhaustive, and so cannot grow: [`full`] has the whole protocol.

pub mod full;

use serde::{Deserialize, Serialize};

/// A change to the queue. In JSON, `{"op": "send", …}` and so on.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Puts a message into the queue.
    Send {
        /// Its content.
        body: String,
        /// How long it stays hidden at first; 0 unless given.
        #[serde(default)]
        delay_ms: u64,
    },
    /// Takes messages that are visible and hides them.
    Receive {
        /// How long to hide them.
        visibility_ms: u64,
        /// The maximum number of messages; 1 by default.
        #[serde(default = "one")]
        max: usize,
    },
    /// Removes a message that was received.
    Ack {
        /// The message.
        id: u64,
        /// The delivery to acknowledge, which must be the latest.
        delivery: u32,
    },
    /// Hides a received message until `visibility_ms` from now; 0 makes it visible at once.
    Extend {
        /// The message.
        id: u64,
        /// The delivery to extend, which must be the latest.
        delivery: u32,
        /// How long to hide it from now on.
        visibility_ms: u64,
    },
}

fn one() -> usize {
    1
}

/// A message that was received.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Message {
    /// Its number; no other message of the queue has it.
    pub id: u64,
    /// How often it was delivered, this time included. Above 1, an earlier receiver did not
    /// acknowledge it in time.
    pub delivery: u32,
    /// When it becomes visible again.
    pub deadline_ms: u64,
    /// Its content.
    pub body: String,
}

/// The reply to a command.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
pub enum Reply {
    /// To `receive`: the messages, none if none is visible.
    Received {
        /// The messages, those that have been visible for longest first.
        messages: Vec<Message>,
    },
    /// To `extend`.
    Extended {
        /// When the message becomes visible again.
        deadline_ms: u64,
    },
    /// To `send`, and to `ack`.
    Done {
        /// The message.
        id: u64,
    },
}

/// A read of the queue. In JSON, `{"op": "status"}`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Query {
    /// How full the queue is.
    Status,
}

/// How full the queue is.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Status {
    /// All messages, hidden ones included.
    pub messages: u64,
    /// The earliest visibility time of any message, possibly past; `null` if the queue is empty.
    pub next_ms: Option<u64>,
    /// Replicated time.
    pub now_ms: u64,
}

/// An event, whose topic is the queue's name. In JSON, `{"event": "ready"}`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Change {
    /// A message is visible, and none was before.
    Ready,
}

impl raft_kv_sdk::Event for Change {
    type Format = raft_kv_sdk::Json;
}

/// The codes that commands fail with, beside those of the SDK.
pub mod failure {
    /// The message is not there: it was acknowledged, purged or never sent, or is a dead letter.
    pub const NO_MESSAGE: u32 = 1;
    /// The delivery is not the latest: the message was redelivered since, or never delivered.
    pub const OTHER_DELIVERY: u32 = 2;
    /// A time, a number of messages or a body is too long, or is 0.
    pub const OUT_OF_RANGE: u32 = 3;
}

/// The longest time that a message can be hidden for: seven days.
pub const MAX_VISIBILITY_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// How many messages can be received at once.
pub const MAX_RECEIVED: usize = 32;

/// How many messages one command purges, redrives or drops.
pub const MAX_REMOVED: usize = 1_000;

/// The longest body, in bytes: 64 KiB, so that a full `receive` fits into a response even if JSON
/// escapes every byte as six.
pub const MAX_BODY_LEN: usize = 64 * 1_024;
