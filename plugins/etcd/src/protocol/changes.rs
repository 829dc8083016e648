//! The queries of a watch that is behind. It can read all changes and [`Select`] its own, or [`Locate`] them first.

use prost::{Message, bytes::Bytes};

use super::{Event, Position, call::Call, is_in_range};

/// The events that a watch wants.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Interest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(bool, tag = "3")]
    pub skips_puts: bool,
    #[prost(bool, tag = "4")]
    pub skips_deletes: bool,
    #[prost(bool, tag = "5")]
    pub wants_previous: bool,
}

impl Interest {
    /// All events of a range, without the previous pairs.
    pub fn new(key: Bytes, range_end: Bytes) -> Self {
        Interest { key, range_end, ..Self::default() }
    }

    /// Whether the event is in the range, and passes the filters.
    pub fn wants(&self, event: &Event) -> bool {
        let is_skipped = if event.is_delete { self.skips_deletes } else { self.skips_puts };
        !is_skipped && is_in_range(&event.kv.key, &self.key, &self.range_end)
    }
}

/// A query for the positions of a range's changes in `from..until`. It visits the range's keys, and reads no value.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Locate {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    #[prost(message, required, tag = "3")]
    pub from: Position,
    #[prost(message, required, tag = "4")]
    pub until: Position,
}

impl Locate {
    /// The query for the first page.
    pub fn new(interest: &Interest, from: Position, until: Position) -> Self {
        Locate { key: interest.key.clone(), range_end: interest.range_end.clone(), from, until }
    }
}

impl Call for Locate {
    const NUMBER: u32 = 20;
    type Answer = Located;
}

/// The changes of the first keys of a range.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Located {
    /// In the order of their keys.
    #[prost(message, repeated, tag = "1")]
    pub positions: Vec<Position>,
    /// They are complete from here on. This is later than asked after a compaction, and it is `until` if a key
    /// has too many changes.
    #[prost(message, required, tag = "2")]
    pub from: Position,
    /// The key at which the range continues; empty at its end.
    #[prost(bytes = "bytes", tag = "3")]
    pub next: Bytes,
}

/// A query for the first events of a watch in `from..until`.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Select {
    #[prost(message, required, tag = "1")]
    pub interest: Interest,
    #[prost(message, required, tag = "2")]
    pub from: Position,
    #[prost(message, required, tag = "3")]
    pub until: Position,
    /// If there are any, only the changes at these ascending positions are read.
    #[prost(message, repeated, tag = "4")]
    pub positions: Vec<Position>,
}

impl Select {
    /// A query that reads every change.
    pub fn new(interest: Interest, from: Position, until: Position) -> Self {
        Select { interest, from, until, positions: Vec::new() }
    }
}

impl Call for Select {
    const NUMBER: u32 = 21;
    type Answer = Selected;
}

/// A page of events. It can be empty, and can end within a revision.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Selected {
    #[prost(message, repeated, tag = "1")]
    pub events: Vec<Event>,
    /// Each event's ordinal in its revision.
    #[prost(uint32, repeated, tag = "2")]
    pub ordinals: Vec<u32>,
    /// Where the next page begins; none if `from` is compacted.
    #[prost(message, optional, tag = "3")]
    pub next: Option<Position>,
}
