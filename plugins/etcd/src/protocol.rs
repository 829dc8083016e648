//! The plugin's requests and replies, as protocol buffers.
//!
//! A reply is short, or one page. A reader continues at a [`Position`], whose state never changes.

pub mod auth;
mod call;
pub mod changes;
pub mod export;
pub mod import;
pub mod jobs;
mod kv;
pub mod lists;
mod refusal;

use prost::{Message, Oneof, bytes::Bytes};

pub(crate) use call::Envelope;
pub use call::{Answered, Call, UNCHECKED, call_bytes, request_bytes};
pub use kv::*;
pub use refusal::Refusal;

/// The routing key of all requests.
pub const ROUTING_KEY: &[u8] = b"etcd";
/// The longest key, and the longest end of a range.
pub const MAX_KEY_BYTES: usize = 64 << 10;

/// A command or a query.
#[derive(Clone, PartialEq, Oneof)]
pub enum Request {
    /// A command, or a query if it cannot write. The reply has `branches` and `steps`.
    #[prost(message, tag = "1")]
    Txn(TxnRequest),
    /// A command: discards the history before this revision.
    #[prost(int64, tag = "2")]
    Compact(i64),
    /// A command: creates a lease with this `ttl`, and this `id` unless it is 0.
    #[prost(message, tag = "3")]
    Grant(Lease),
    /// A command: ends the lease with this id, and deletes its keys.
    #[prost(int64, tag = "4")]
    Revoke(i64),
    /// A command: renews leases. The reply has each, with a `ttl` of 0 if it does not exist.
    #[prost(message, tag = "5")]
    Renew(LeaseIds),
    /// A query for a further `page` of a range.
    #[prost(message, tag = "6")]
    Read(Read),
    /// A query for the `events` from this position on, and the `next` position.
    #[prost(message, tag = "7")]
    Changes(Position),
    /// A query for `bytes`, `config_error`, `alarms` and `generation`.
    #[prost(message, tag = "8")]
    Status(()),
    /// A query for one lease. The reply has none if it does not exist.
    #[prost(message, tag = "9")]
    Lease(LeaseQuery),
    /// A query for the ids of all leases.
    #[prost(message, tag = "10")]
    Leases(()),
    /// A command: raises or clears an alarm. The reply has it in `alarms`, unless there was none to clear.
    #[prost(message, tag = "11")]
    Alarm(Alarm),
}

impl Request {
    /// The bytes of the command or query.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes.into()
    }
}

/// The reply to any request. [`Request`] says which fields are set beside the first two.
#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    /// The store's revision, after the request.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The revision of the last compaction; -1 before the first.
    #[prost(sint64, tag = "2")]
    pub compacted: i64,
    /// Whether the compares held, for each transaction that ran; an outer one comes first.
    #[prost(bool, repeated, tag = "3")]
    pub branches: Vec<bool>,
    /// One for each range, put and delete that ran.
    #[prost(message, repeated, tag = "4")]
    pub steps: Vec<Step>,
    #[prost(message, optional, tag = "5")]
    pub page: Option<Page>,
    /// Each has its `prev_kv`, if that is still kept. They can end within a revision.
    #[prost(message, repeated, tag = "6")]
    pub events: Vec<Event>,
    /// None if the events that were asked for are compacted.
    #[prost(message, optional, tag = "7")]
    pub next: Option<Position>,
    #[prost(message, repeated, tag = "8")]
    pub leases: Vec<Lease>,
    /// The size of all keys and values, history included.
    #[prost(uint64, tag = "9")]
    pub bytes: u64,
    /// Why the configuration is ignored, if it is.
    #[prost(string, tag = "10")]
    pub config_error: String,
    /// The members that have an alarm.
    #[prost(uint64, repeated, tag = "11")]
    pub alarms: Vec<u64>,
    /// Whether the transaction has changed a key.
    #[prost(bool, tag = "12")]
    pub has_written: bool,
    /// The shard's generation at the last command; none if the store is empty.
    #[prost(uint64, optional, tag = "13")]
    pub generation: Option<u64>,
}

/// The place of a change in the history. As a state, it stands for all changes before that place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Position {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// Counts the changes of one revision from 0.
    #[prost(uint32, tag = "2")]
    pub ordinal: u32,
}

impl Position {
    /// The first change of a revision.
    pub fn start_of(revision: i64) -> Self {
        Position { revision, ordinal: 0 }
    }

    /// The state at a revision.
    pub fn after(revision: i64) -> Self {
        Position::start_of(revision.saturating_add(1))
    }
}

/// The result of one operation of a transaction.
#[derive(Clone, PartialEq, Message)]
pub struct Step {
    /// The store's revision after it.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(int64, tag = "2")]
    pub deleted: i64,
    /// The state in which its [range](Operation::range) is read.
    #[prost(message, required, tag = "3")]
    pub at: Position,
    /// The first page of that range, if the reply had room for it.
    #[prost(message, optional, tag = "4")]
    pub page: Option<Page>,
}

/// A range in one state.
#[derive(Clone, PartialEq, Message)]
pub struct Read {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(message, required, tag = "3")]
    pub at: Position,
    /// The most pairs to return. Further ones are only counted.
    #[prost(uint64, tag = "4")]
    pub take: u64,
    #[prost(bool, tag = "5")]
    pub with_values: bool,
}

/// A part of a range, in the order of its keys.
#[derive(Clone, PartialEq, Message)]
pub struct Page {
    #[prost(message, repeated, tag = "1")]
    pub kvs: Vec<KeyValue>,
    #[prost(int64, tag = "2")]
    pub count: i64,
    /// The key at which the range continues; empty at its end.
    #[prost(bytes = "bytes", tag = "3")]
    pub next: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// In seconds, as granted.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// Whole seconds until it expires.
    #[prost(int64, tag = "3")]
    pub remaining: i64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub keys: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct LeaseIds {
    #[prost(int64, repeated, tag = "1")]
    pub ids: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct LeaseQuery {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(bool, tag = "2")]
    pub with_keys: bool,
}

/// An operator's alarm `NOSPACE`. While there is one, puts and grants are refused.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Alarm {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(bool, tag = "2")]
    pub is_raised: bool,
}
