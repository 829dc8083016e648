//! Commands, queries and their responses, as JSON. All times are in milliseconds; points in time
//! count from 1970-01-01 UTC.

use serde::{Deserialize, Serialize};

/// A change to the queue. In JSON, `{"op": "send", …}` and so on.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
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
    /// Sets the queue's limit on deliveries.
    Configure {
        /// A message becomes a dead letter after this many deliveries; 0 for no limit.
        max_deliveries: u32,
    },
    /// Removes up to [`MAX_REMOVED`] messages, hidden ones included, but no dead letters.
    // With braces, unknown fields are refused.
    Purge {},
    /// Sends dead letters again, with new ids.
    Redrive {
        /// The dead letter; up to [`MAX_REMOVED`] of them unless given.
        #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
        id: Option<u64>,
    },
    /// Removes dead letters.
    DropDead {
        /// The dead letter; up to [`MAX_REMOVED`] of them unless given.
        #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
        id: Option<u64>,
    },
}

/// Refuses `null`, so that a caller's unset variable does not select all dead letters.
fn given<'de, D: serde::Deserializer<'de>>(id: D) -> Result<Option<u64>, D::Error> {
    u64::deserialize(id).map(Some)
}

fn one() -> usize {
    1
}

fn full_page() -> usize {
    MAX_RECEIVED
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// A message that was received.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// Its number; no other message of the queue has it.
    pub id: u64,
    /// How often it was delivered, this time included. Above 1, an earlier receiver did not
    /// acknowledge it in time.
    pub delivery: u32,
    /// When it becomes visible again.
    pub deadline_ms: u64,
    /// Whether it becomes a dead letter unless this delivery is acknowledged.
    #[serde(default)]
    pub last: bool,
    /// Its content.
    pub body: String,
}

/// The reply to a command.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
#[non_exhaustive]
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
    /// To `configure`.
    Configured {
        /// The limit; 0 for none.
        max_deliveries: u32,
    },
    /// To `purge`, and to `drop_dead`.
    Removed {
        /// The number that this command removed.
        removed: usize,
        /// The number of messages, or of dead letters, that are left.
        remaining: u64,
    },
    /// To `redrive`.
    Redriven {
        /// The number that this command sent again.
        redriven: usize,
        /// The number of dead letters that are left.
        remaining: u64,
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
#[non_exhaustive]
pub enum Query {
    /// How full the queue is.
    Status,
    /// A page of the dead letters, in the order of their ids.
    Dead {
        /// The cursor from the previous page; none for the first page.
        after: Option<u64>,
        /// The maximum number of dead letters; [`MAX_RECEIVED`] by default.
        #[serde(default = "full_page")]
        max: usize,
    },
    /// The next messages, hidden ones included, in the order in which they become visible.
    Peek {
        /// The maximum number of messages; [`MAX_RECEIVED`] by default.
        #[serde(default = "full_page")]
        max: usize,
    },
    /// A page of all queues in the slot of the routing key, from the last name down.
    Queues {
        /// Only names that begin with this.
        prefix: Option<Name>,
        /// The cursor from the previous page; none for the first page.
        after: Option<Name>,
    },
}

/// A queue's name. In JSON, a string, or a list of bytes if it is not UTF-8.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
#[non_exhaustive]
pub enum Name {
    /// UTF-8.
    Text(String),
    /// Any bytes.
    Bytes(Vec<u8>),
}

impl Name {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// How full the queue is.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// All messages, hidden ones included.
    pub messages: u64,
    /// The earliest visibility time of any message, possibly past; `null` if the queue is empty.
    pub next_ms: Option<u64>,
    /// Replicated time.
    pub now_ms: u64,
    /// The dead letters, which `messages` does not count.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dead: u64,
    /// The limit on deliveries; 0 for none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub max_deliveries: u32,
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
