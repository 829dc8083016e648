//! Messages to keyspaces that run the shipped plugins `kv` and `queue`, and their answers.

use std::time::Duration;

use serde::Deserialize;

use super::reply::{Answer, Takes};
use super::{Keyspace, To, json};

const PUT: u8 = 1;
const DELETE: u8 = 2;
const INCREMENT: u8 = 4;
const HAS_TTL: u8 = 2;

impl<R> To<Keyspace, R> {
    /// Sets a key of `kv`.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> R::Sent
    where
        R: Takes<Written>,
    {
        self.send_put(&[PUT, 0], key.as_ref(), value.as_ref())
    }

    /// The same for a value that expires. The TTL counts from the delivery.
    pub fn put_with_ttl(
        self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> R::Sent
    where
        R: Takes<Written>,
    {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
        let head = [&[PUT, HAS_TTL][..], &ttl_ms.to_le_bytes()].concat();
        self.send_put(&head, key.as_ref(), value.as_ref())
    }

    /// Removes a key of `kv`.
    pub fn delete(self, key: impl AsRef<[u8]>) -> R::Sent
    where
        R: Takes<Deleted>,
    {
        self.post(&key, [&[DELETE], key.as_ref()].concat())
    }

    /// Adds to a number of `kv`.
    pub fn increment(self, key: impl AsRef<[u8]>, delta: i64) -> R::Sent
    where
        R: Takes<Incremented>,
    {
        self.post(&key, [&[INCREMENT][..], &delta.to_le_bytes(), key.as_ref()].concat())
    }

    /// Appends to a queue of `queue`.
    pub fn enqueue(self, queue: &str, body: &str) -> R::Sent
    where
        R: Takes<Enqueued>,
    {
        self.post(queue, format!(r#"{{"op":"send","body":{}}}"#, serde_json::Value::from(body)))
    }

    fn send_put(self, head: &[u8], key: &[u8], value: &[u8]) -> R::Sent
    where
        R: Takes<Written>,
    {
        self.post(key, [head, &(key.len() as u32).to_le_bytes(), key, value].concat())
    }
}

/// The answer to `put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The value's version.
    pub version: u64,
}

/// The answer to `delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// Whether the key had a value.
    pub existed: bool,
}

/// The answer to `increment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// The value's version.
    pub version: u64,
    /// The new number.
    pub value: i64,
}

/// The answer to `enqueue`.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// The message's id in its queue.
    pub id: u64,
}

fn exactly<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| "it is not an answer of the plugin kv".to_owned())
}

impl Answer for Written {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self { version: u64::from_le_bytes(exactly(bytes)?) })
    }
}

impl Answer for Deleted {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self { existed: exactly(bytes)? != [0] })
    }
}

impl Answer for Incremented {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        let (version, value) = bytes.split_at(bytes.len() / 2);
        Ok(Self {
            version: u64::from_le_bytes(exactly(version)?),
            value: i64::from_le_bytes(exactly(value)?),
        })
    }
}

impl Answer for Enqueued {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| json::problem(&error))
    }
}
