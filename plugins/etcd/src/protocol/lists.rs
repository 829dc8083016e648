//! The queries for a long range. A reader first learns where its pairs are and how long, and then
//! fetches them in any order.

use prost::{
    Message,
    bytes::{Buf, BufMut, Bytes},
};

use super::{Call, KeyValue, Position, Read};

/// A query for a page of a range. It reads no value, whatever `with_values` says.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Survey {
    #[prost(message, required, tag = "1")]
    pub read: Read,
}

impl Survey {
    /// Asks for the first page of `read`.
    pub fn of(read: Read) -> Self {
        Survey { read }
    }
}

impl Call for Survey {
    const NUMBER: u32 = 10;
    type Answer = Surveyed;
}

/// A part of a range, in the order of its keys.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Surveyed {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Entry>,
    #[prost(int64, tag = "2")]
    pub count: i64,
    /// The key at which the range continues; empty at its end.
    #[prost(bytes = "bytes", tag = "3")]
    pub next: Bytes,
}

/// A pair without its value.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Entry {
    #[prost(message, required, tag = "1")]
    pub kv: KeyValue,
    /// With `mod_revision`, the pair's position.
    #[prost(uint32, tag = "2")]
    pub ordinal: u32,
    /// The pair's encoded length, with its value.
    #[prost(uint32, tag = "3")]
    pub bytes: u32,
}

/// A query for pairs that a [`Survey`] of the state `at` has found.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Fetch {
    #[prost(message, required, tag = "1")]
    pub at: Position,
    /// Revisions and ordinals, big endian. Those beyond a page thus cost no fuel to decode.
    #[prost(bytes = "bytes", tag = "2")]
    positions: Bytes,
}

impl Fetch {
    /// Asks for the pairs at these positions.
    pub fn of(at: Position, positions: &[Position]) -> Self {
        let mut bytes = Vec::new();
        for position in positions {
            bytes.put_i64(position.revision);
            bytes.put_u32(position.ordinal);
        }
        Fetch { at, positions: bytes.into() }
    }

    pub(crate) fn next_position(&mut self) -> Option<Position> {
        let revision = self.positions.try_get_i64().ok()?;
        Some(Position { revision, ordinal: self.positions.try_get_u32().ok()? })
    }
}

impl Call for Fetch {
    const NUMBER: u32 = 11;
    type Answer = Fetched;
}

/// The first pairs of a [`Fetch`], at least one.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Fetched {
    /// Each is an encoded [`KeyValue`].
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub pairs: Vec<Bytes>,
}
