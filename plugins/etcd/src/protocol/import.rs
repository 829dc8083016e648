//! The commands that fill an empty store with the contents of an etcd.
//!
//! An import is a numbered list of *items*: all leases, and then all changes by position. Between [`Begin`] and
//! [`Finish`] the store refuses every other request.

use prost::{Message, bytes::Bytes};

use super::{Call, KeyValue, Lease, Position, auth::Accounts};

/// The highest revision of a source. Revisions have to be able to grow beyond it.
pub const MAX_REVISION: i64 = 1 << 62;

/// Begins an import, or joins the unfinished one of the same source. The answer counts the stored items.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Begin {
    /// A digest of the items.
    #[prost(bytes = "bytes", tag = "1")]
    pub source: Bytes,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// The revision of the source's last compaction; -1 before the first.
    #[prost(sint64, tag = "3")]
    pub compacted: i64,
    #[prost(uint64, tag = "4")]
    pub items: u64,
}

impl Call for Begin {
    const NUMBER: u32 = 40;
    type Answer = u64;
}

/// Stores items, and skips those that are stored already.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Append {
    #[prost(bytes = "bytes", tag = "1")]
    pub source: Bytes,
    /// The number of the first item, from 0.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    #[prost(message, repeated, tag = "3")]
    pub items: Vec<Item>,
}

impl Call for Append {
    const NUMBER: u32 = 41;
    type Answer = ();
}

/// A lease or a change.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Item {
    #[prost(message, optional, tag = "1")]
    pub lease: Option<Lease>,
    /// Its lease has to be among the items, unless a later change replaces it.
    #[prost(message, optional, tag = "2")]
    pub change: Option<KeyValue>,
    /// The change's place in its revision.
    #[prost(uint32, tag = "3")]
    pub ordinal: u32,
}

impl Item {
    /// A lease with a TTL in seconds.
    pub fn of_lease(id: i64, ttl: i64) -> Self {
        Item { lease: Some(Lease { id, ttl, ..Lease::default() }), ..Item::default() }
    }

    /// A version of a key, or its deletion.
    pub fn of_change(position: Position, change: KeyValue) -> Self {
        Item { lease: None, change: Some(change), ordinal: position.ordinal }
    }
}

/// Sets the users and roles, and opens the store. It requires all items.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Finish {
    #[prost(bytes = "bytes", tag = "1")]
    pub source: Bytes,
    #[prost(message, required, tag = "2")]
    pub accounts: Accounts,
}

impl Call for Finish {
    const NUMBER: u32 = 42;
    type Answer = ();
}

/// Removes a part of an unfinished import, and after the last part opens the empty store. The answer is false
/// if there was no import.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct Abort {}

impl Call for Abort {
    const NUMBER: u32 = 43;
    type Answer = bool;
}
