//! The operations of a batch or an atomic request, and their outcomes.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_proto::{
    message,
    v1::{self, operation_result},
};

use crate::{
    error::{Error, Result},
    value::{IntoBytes, Version, Versioned},
};

/// The options of a put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "options do nothing until they are given to a put"]
pub struct PutOptions {
    expected: Option<Version>,
    ttl: Option<Duration>,
    keep_ttl: bool,
}

impl PutOptions {
    /// An unconditional put without a TTL.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the TTL, which must be above zero. It is measured in milliseconds, by the cluster's
    /// clock.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Keeps the deadline of a live key; a new or expired key gets none. Together with
    /// [`ttl`](Self::ttl) the put fails with [`Error::InvalidArgument`].
    pub fn keep_ttl(mut self) -> Self {
        self.keep_ttl = true;
        self
    }

    /// Only if the key has this version.
    pub fn if_version(mut self, version: impl Into<Version>) -> Self {
        self.expected = Some(version.into());
        self
    }

    /// Only if the key does not exist.
    pub fn if_absent(self) -> Self {
        self.if_version(Version::ABSENT)
    }

    /// Whether there is a condition.
    pub(crate) fn is_comparison(&self) -> bool {
        self.expected.is_some()
    }

    /// Builds the wire request.
    pub(crate) fn request(
        self,
        key: Bytes,
        value: Bytes,
        once: Option<v1::Once>,
    ) -> v1::PutRequest {
        message!(v1::PutRequest {
            key,
            value,
            expected_version: self.expected.map(|version| version.0),
            once,
            ttl_ms: self.ttl.map(ttl_ms),
            keep_ttl: self.keep_ttl,
        })
    }
}

/// Rounds up, so that a short TTL does not become 0, which nodes reject.
pub(crate) fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// One operation of a batch or an atomic request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Set a key.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// The condition and the TTL.
        options: PutOptions,
    },
    /// Read a key.
    Get {
        /// The key.
        key: Bytes,
        /// Whether a stale read is acceptable.
        stale: bool,
    },
    /// Remove a key.
    Delete {
        /// The key.
        key: Bytes,
        /// Only if the key has this version.
        expected: Option<Version>,
    },
    /// Add to a key's numeric value.
    Increment {
        /// The key.
        key: Bytes,
        /// The amount to add.
        delta: i64,
    },
    /// Add to a key's numeric value, and give the key a TTL if that creates it.
    IncrementWithTtl {
        /// The key.
        key: Bytes,
        /// The amount to add.
        delta: i64,
        /// The TTL of a new key.
        ttl: Duration,
    },
}

impl Operation {
    /// Sets a key.
    pub fn put(key: impl IntoBytes, value: impl IntoBytes) -> Self {
        Self::put_with(key, value, PutOptions::new())
    }

    /// Sets a key, with a condition or a TTL.
    pub fn put_with(key: impl IntoBytes, value: impl IntoBytes, options: PutOptions) -> Self {
        Self::Put { key: key.into_bytes(), value: value.into_bytes(), options }
    }

    /// Sets a key if its version is `expected`.
    pub fn compare_and_put(
        key: impl IntoBytes,
        expected: impl Into<Version>,
        value: impl IntoBytes,
    ) -> Self {
        Self::put_with(key, value, PutOptions::new().if_version(expected))
    }

    /// Reads a key, linearizably.
    pub fn get(key: impl IntoBytes) -> Self {
        Self::Get { key: key.into_bytes(), stale: false }
    }

    /// Reads some earlier state of a key.
    pub fn get_stale(key: impl IntoBytes) -> Self {
        Self::Get { key: key.into_bytes(), stale: true }
    }

    /// Removes a key.
    pub fn delete(key: impl IntoBytes) -> Self {
        Self::Delete { key: key.into_bytes(), expected: None }
    }

    /// Removes a key if its version is `expected`.
    pub fn compare_and_delete(key: impl IntoBytes, expected: impl Into<Version>) -> Self {
        Self::Delete { key: key.into_bytes(), expected: Some(expected.into()) }
    }

    /// Adds to a key's numeric value; see
    /// [`RaftKVClient::increment`](crate::RaftKVClient::increment).
    pub fn increment(key: impl IntoBytes, delta: i64) -> Self {
        Self::Increment { key: key.into_bytes(), delta }
    }

    /// Adds to a counter that expires; see
    /// [`RaftKVClient::increment_with_ttl`](crate::RaftKVClient::increment_with_ttl).
    pub fn increment_with_ttl(key: impl IntoBytes, delta: i64, ttl: Duration) -> Self {
        Self::IncrementWithTtl { key: key.into_bytes(), delta, ttl }
    }

    /// Whether the operation changes nothing.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. })
    }

    /// As [`crate::request::needs_level`], for a batch, which checks before it numbers its writes.
    pub(crate) fn needs_level(&self) -> bool {
        match self {
            Self::Put { options, .. } => options.keep_ttl,
            Self::IncrementWithTtl { .. } => true,
            Self::Get { .. } | Self::Delete { .. } | Self::Increment { .. } => false,
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Put { key, .. }
            | Self::Get { key, .. }
            | Self::Delete { key, .. }
            | Self::Increment { key, .. }
            | Self::IncrementWithTtl { key, .. } => key,
        }
    }

    /// Whether the operation depends on a version.
    pub(crate) fn is_comparison(&self) -> bool {
        match self {
            Self::Put { options, .. } => options.is_comparison(),
            Self::Delete { expected, .. } => expected.is_some(),
            Self::Get { .. } | Self::Increment { .. } | Self::IncrementWithTtl { .. } => false,
        }
    }

    /// The operation as it is sent; a write takes the next of `onces`, if there is one.
    pub(crate) fn into_wire(self, onces: &mut impl Iterator<Item = v1::Once>) -> v1::Operation {
        use v1::operation::Operation as Wire;
        let operation = match self {
            Self::Put { key, value, options } => {
                Wire::Put(options.request(key, value, onces.next()))
            }
            Self::Get { key, stale } => {
                Wire::Get(message!(v1::GetRequest { key, consistency: consistency(stale).into() }))
            }
            Self::Delete { key, expected } => Wire::Delete(message!(v1::DeleteRequest {
                key,
                once: onces.next(),
                expected_version: expected.map(|version| version.0),
            })),
            Self::Increment { key, delta } => {
                Wire::Increment(message!(v1::IncrementRequest { key, delta, once: onces.next() }))
            }
            Self::IncrementWithTtl { key, delta, ttl } => {
                let (once, ttl_ms) = (onces.next(), Some(ttl_ms(ttl)));
                Wire::Increment(message!(v1::IncrementRequest { key, delta, once, ttl_ms }))
            }
        };
        message!(v1::Operation { operation: Some(operation) })
    }
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The key was set, and has this version now.
    Put(Version),
    /// The key's value; `None` if it does not exist.
    Get(Option<Versioned>),
    /// Whether the key existed.
    Delete(bool),
    /// The new value and its version.
    Increment(i64, Version),
}

impl Outcome {
    /// Reads the result of one operation.
    pub(crate) fn from_result(result: v1::OperationResult) -> Result<Self> {
        use operation_result::Result as Wire;
        match result.result {
            Some(Wire::Put(put)) => Ok(Self::Put(Version(put.version))),
            Some(Wire::Get(get)) => Ok(Self::Get(Versioned::from_response(get))),
            Some(Wire::Delete(delete)) => Ok(Self::Delete(delete.existed)),
            Some(Wire::Increment(v1::IncrementResponse { value, version, .. })) => {
                Ok(Self::Increment(value, Version(version)))
            }
            Some(Wire::Error(error)) => Err(error.into()),
            None => Err(Error::BadResponse { message: "an operation with nothing".to_owned() }),
        }
    }
}

/// The consistency of a read.
pub(crate) fn consistency(stale: bool) -> v1::Consistency {
    if stale { v1::Consistency::Stale } else { v1::Consistency::Linearizable }
}
