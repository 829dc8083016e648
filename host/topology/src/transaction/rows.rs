//! The two rows that transactions keep in a slot.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

pub const LOCK_KEY: &[u8] = b"l";
pub const HOME_KEY: &[u8] = b"h";

/// One try of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Attempt {
    /// Random.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// It cannot commit once its home's fence is above this. Any value is safe.
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
    /// The slot that decides: the transaction's highest.
    #[prost(uint32, tag = "3")]
    pub home: u32,
    /// That of the home, as known before the first lock. A later one may have lost the fence.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// The number of earlier attempts that were too slow.
    #[prost(uint32, tag = "5")]
    pub number: u32,
}

impl Attempt {
    /// How long a leader leaves its lock to the coordinator.
    pub fn patience(&self) -> Duration {
        Duration::from_secs(1 << self.number.min(3))
    }
}

/// Names a lock. A repeated `Prepare` takes another one.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct LockId {
    #[prost(uint32, tag = "1")]
    pub slot: u32,
    /// The shown index of its `Prepare`.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint32, tag = "3")]
    pub position: u32,
}

/// The row of a locked slot.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Lock {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    #[prost(message, required, tag = "2")]
    pub id: LockId,
    /// The time that its calls saw.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// From [`Host::set_aside`](super::Host::set_aside).
    #[prost(bytes = "bytes", tag = "4")]
    pub changes: Bytes,
}

/// The row of a slot that decides transactions.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Home {
    /// No attempt with locks commits with a lower ticket.
    #[prost(uint64, tag = "1")]
    pub fence: u64,
    #[prost(message, repeated, tag = "2")]
    pub commits: Vec<Commit>,
}

/// A committed attempt whose locks may still be held.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Commit {
    #[prost(fixed64, tag = "1")]
    pub attempt: u64,
    #[prost(message, repeated, tag = "2")]
    pub locks: Vec<LockId>,
}
