//! The row stored under a key: a user's value, an expiry index entry, or both.
//!
//! | stored | bytes |
//! |---|---|
//! | a value | `version u64`, value |
//! | a value with a time to live | `version u64` with its highest bit set, `end u64` in milliseconds since 1970, value |
//! | an entry of the index | `0 u64` |
//! | both | `0 u64`, then the value as above |
//!
//! Version 0.1.0 wrote only the first kind, and no value has version 0, so its rows stay readable.

use raft_kv_sdk::{Buffer, Failure, QueryContext, Response};

use crate::protocol::{failure, version};

/// Flag in a stored version: the value's deadline follows.
const HAS_END: u64 = crate::protocol::HAS_TIME;

/// The version of the expiry index's hidden values. No put produces it: logs have no index 0.
pub(super) const NOBODYS: u64 = 1;

/// Bytes of a version, and of a time.
const WORD_LEN: usize = 8;

/// The maximum bytes of a row before the user's value.
pub(super) const MAX_HEADER_LEN: usize = 3 * WORD_LEN;

/// A parsed row.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    /// Whether the row is also an expiry index entry.
    pub(super) is_entry: bool,
    /// The user's value, which may have expired.
    pub(super) value: Option<Value<'a>>,
}

/// A user's value.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub(super) version: u64,
    /// The replicated time at which it expires.
    pub(super) ends_ms: Option<u64>,
    pub(super) bytes: &'a [u8],
}

impl<'a> Row<'a> {
    /// The value, unless it is one that the index keeps for itself.
    pub(super) fn users_value(&self) -> Option<Value<'a>> {
        self.value.filter(|value| value.version != NOBODYS)
    }

    pub(super) fn parse(stored: &'a [u8]) -> Result<Self, Failure> {
        match take_word(stored)? {
            (version::NONE, []) => Ok(Self { is_entry: true, value: None }),
            (version::NONE, rest) => Ok(Self { is_entry: true, value: Some(Value::parse(rest)?) }),
            _ => Ok(Self { is_entry: false, value: Some(Value::parse(stored)?) }),
        }
    }
}

impl<'a> Value<'a> {
    /// The value of a row of the first kind, which most rows are.
    #[inline(always)]
    pub(super) fn parse_plain(stored: &'a [u8]) -> Option<Self> {
        let (word, bytes) = stored.split_first_chunk()?;
        let word = u64::from_le_bytes(*word);
        let is_plain = word != version::NONE && word & HAS_END == 0;
        is_plain.then_some(Self { version: word, ends_ms: None, bytes })
    }

    fn parse(stored: &'a [u8]) -> Result<Self, Failure> {
        let (word, rest) = take_word(stored)?;
        if word & HAS_END == 0 {
            return Ok(Self { version: word, ends_ms: None, bytes: rest });
        }
        let (ends_ms, bytes) = take_word(rest)?;
        Ok(Self { version: word & !HAS_END, ends_ms: Some(ends_ms), bytes })
    }

    /// Appends the value as it is stored.
    #[inline(always)]
    pub(super) fn write(&self, stored: &mut Vec<u8>) {
        let flag = if self.ends_ms.is_some() { HAS_END } else { 0 };
        stored.extend_from_slice(&(self.version | flag).to_le_bytes());
        if let Some(ends_ms) = self.ends_ms {
            stored.extend_from_slice(&ends_ms.to_le_bytes());
        }
        stored.extend_from_slice(self.bytes);
    }

    /// Whether the value is live. The time is read only for a value with a TTL, because the host
    /// treats a query that reads it as time-dependent.
    pub(super) fn is_there(&self, context: &QueryContext<'_>) -> bool {
        let is_there = |ends_ms| ends_ms > context.time_ms() && self.version != NOBODYS;
        self.ends_ms.is_none_or(is_there)
    }
}

/// Appends the marker of an index entry.
pub(super) fn write_entry(stored: &mut Vec<u8>) {
    stored.extend_from_slice(&version::NONE.to_le_bytes());
}

/// The response to a get that found `stored`: usually the same bytes.
#[inline(never)]
pub(super) fn into_answer(
    context: &QueryContext<'_>,
    mut stored: Buffer,
) -> Result<Response, Failure> {
    let row = Row::parse(&stored)?;
    let Some(value) = row.value else { return Ok(Response::empty()) };
    if !value.is_there(context) {
        return Ok(Response::empty());
    }
    let left_ms = value.ends_ms.map(|ends_ms| ends_ms - context.time_ms());
    if row.is_entry {
        stored.drain(..WORD_LEN);
    }
    if let Some(left_ms) = left_ms {
        stored[WORD_LEN..2 * WORD_LEN].copy_from_slice(&left_ms.to_le_bytes());
    }
    Ok(stored.into())
}

fn take_word(stored: &[u8]) -> Result<(u64, &[u8]), Failure> {
    match stored.split_first_chunk() {
        Some((word, rest)) => Ok((u64::from_le_bytes(*word), rest)),
        None => Err(Failure::new(
            failure::FOREIGN_VALUE,
            "the stored value has no version: another plugin wrote it",
        )),
    }
}
