//! The calls for work that exceeds one command or query.
//!
//! A long transaction or revocation becomes a *job*. Its reply has the revision 0, and is an
//! [`Answered`](super::Answered) of the [`Continue`] that leads to its outcome.

use prost::{Message, bytes::Bytes};

use super::{Call, Lease, Reply, TxnRequest};

/// The message for a request that has to wait for the end of a job. Nothing was changed.
pub const BUSY: &str = "a large write is under way in this keyspace: try again";
/// The message for a query whose compares are too long. It has to be a [`LongQuery`].
pub const TOO_LONG: &str = "the compares exceed one query: continue them in steps";

/// A command: runs a step of the job with this id, or with 0 of any job.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct Continue {
    #[prost(uint64, tag = "1")]
    pub job: u64,
}

impl Call for Continue {
    const NUMBER: u32 = 1;
    type Answer = Outcome;
}

/// A job's state. It is empty a minute after the job's end.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Outcome {
    #[prost(bool, tag = "1")]
    pub is_running: bool,
    #[prost(message, optional, tag = "2")]
    pub reply: Option<Reply>,
    /// The gRPC status code of a refusal, which has changed nothing.
    #[prost(uint32, tag = "3")]
    pub code: u32,
    #[prost(string, tag = "4")]
    pub message: String,
}

/// A query: a step of a transaction that cannot write.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LongQuery {
    #[prost(message, required, tag = "1")]
    pub txn: TxnRequest,
    /// The revision that it reads.
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// That of the previous step.
    #[prost(bytes = "bytes", tag = "3")]
    pub progress: Bytes,
}

impl Call for LongQuery {
    const NUMBER: u32 = 5;
    type Answer = QueryStep;
}

/// Only the last step of a [`LongQuery`] has a reply.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct QueryStep {
    #[prost(message, optional, tag = "1")]
    pub reply: Option<Reply>,
    #[prost(bytes = "bytes", tag = "2")]
    pub progress: Bytes,
}

/// A command: keeps what is left of the history from this revision on for at least 20 s, in spite of compactions.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct Hold {
    #[prost(int64, tag = "1")]
    pub revision: i64,
}

impl Call for Hold {
    const NUMBER: u32 = 2;
    type Answer = ();
}

/// A command: a compaction in a full keyspace. If this is the newest revision and a large delete, the store skips
/// to the next one. A compaction keeps the events of its own revision, and no put could make another.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct CompactFull {
    #[prost(int64, tag = "1")]
    pub revision: i64,
}

impl Call for CompactFull {
    const NUMBER: u32 = 6;
    type Answer = ();
}

/// A query for the keys of a lease. The page has no lease if it does not exist.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LeaseKeys {
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The `next` of the previous page.
    #[prost(bytes = "bytes", tag = "2")]
    pub from: Bytes,
    /// Asks for only the first and the last key.
    #[prost(bool, tag = "3")]
    pub only_ends: bool,
}

impl Call for LeaseKeys {
    const NUMBER: u32 = 3;
    type Answer = LeasePage;
}

/// A query for the leases, without their keys.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LeaseList {
    /// The `next` of the previous page.
    #[prost(bytes = "bytes", tag = "1")]
    pub from: Bytes,
}

impl Call for LeaseList {
    const NUMBER: u32 = 4;
    type Answer = LeasePage;
}

/// A part of the leases, or of one lease's keys.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LeasePage {
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<Lease>,
    /// Empty on the last page.
    #[prost(bytes = "bytes", tag = "2")]
    pub next: Bytes,
}
