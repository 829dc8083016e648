//! The queries behind snapshots and hashes.

use prost::Message;

use super::{Call, KeyValue, Lease, Position, auth::Accounts};

/// A query for a page of the history as a compaction leaves it. Later writes and sweeps do not change the result.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct History {
    #[prost(message, required, tag = "1")]
    pub from: Position,
    /// The last revision.
    #[prost(int64, tag = "2")]
    pub until: i64,
    /// All changes from this revision on are included.
    #[prost(int64, tag = "3")]
    pub whole_from: i64,
    /// An earlier change is included if it is its key's live version at this revision.
    #[prost(int64, tag = "4")]
    pub live_at: i64,
}

impl Call for History {
    const NUMBER: u32 = 50;
    type Answer = HistoryPage;
}

/// The answer to [`History`]. It can be empty before the end.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct HistoryPage {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// The leases of those changes that are live at the last revision.
    #[prost(int64, repeated, tag = "2")]
    pub leases: Vec<i64>,
    /// None at the end.
    #[prost(message, optional, tag = "3")]
    pub next: Option<Position>,
}

/// A put, or a deletion, whose version is 0.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Change {
    #[prost(message, required, tag = "1")]
    pub position: Position,
    #[prost(message, required, tag = "2")]
    pub pair: KeyValue,
}

/// A query for the leases, users and roles. It does not read the time, and so needs no leader.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct Grants {
    /// The first lease's id, or 0.
    #[prost(int64, tag = "1")]
    pub from: i64,
}

impl Call for Grants {
    const NUMBER: u32 = 51;
    type Answer = GrantsPage;
}

/// The answer to [`Grants`].
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct GrantsPage {
    /// Each has its `id` and `ttl`.
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<Lease>,
    /// None at the end.
    #[prost(message, optional, tag = "2")]
    pub next: Option<Grants>,
    /// Only on the first page.
    #[prost(message, optional, tag = "3")]
    pub accounts: Option<Accounts>,
}
