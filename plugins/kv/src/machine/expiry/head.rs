//! The head of a slot's index: how many entries it has, and where they begin.
//!
//! A scan would tell both, but it has to pass the tombstone of every removed entry. A slot without entries
//! has no head.
//!
//! Earlier versions kept neither a count nor pointers. So a *census* walks once over an index that they
//! may have written to, some rows with each wake:
//! - Version 0.3 kept its progress in this row. It takes a head for progress in the future and replaces it
//!   with its first TTL, so a census also follows a rollback.
//! - Older versions left no such sign. So a wake that finds no head begins a census, at the next full
//!   minute. A new head gets its census no sooner than [`CENSUS_AFTER_MS`]. So a slot whose few values go
//!   one by one does not pass its tombstones each time.

use raft_kv_sdk::{Buffer, Context};

use super::rows::{FIRST_KEY, HEAD_KEY, Hidden, Place};
use crate::machine::row::{NOBODYS, Row, Value};

const CENSUS_AFTER_MS: u64 = 60_000;

/// Stands where version 0.3 kept a time.
const MARK: Option<u64> = Some(u64::MAX);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Census {
    DueAt(u64),
    Running,
    Done,
}

/// The content of the head's row.
pub(super) enum Found {
    Head(Head),
    Nothing,
    /// A user's value occupies the row, so no head can be stored.
    UsersValue,
}

/// Stored as `next_ms`, `entries` and `census` in little-endian `u64`s, and then `next_key`.
pub(super) struct Head {
    /// During a census, only the entries before [`Head::next`].
    pub(super) entries: u64,
    pub(super) census: Census,
    next_ms: u64,
    next_key: Buffer,
}

/// Whether the slot may have an expired value. Each plain put asks, so this reads one row and no more.
#[inline(always)]
pub(in crate::machine) fn has_due_entry(context: &Context<'_>) -> bool {
    let mut stored = Buffer::new();
    context.get_into(&HEAD_KEY, &mut stored) && may_be_due(&stored, context.time_ms())
}

#[inline(never)]
fn may_be_due(stored: &[u8], now_ms: u64) -> bool {
    let head = match Row::parse(stored).ok().and_then(|row| row.value) {
        Some(Value { version: NOBODYS, ends_ms: MARK, bytes }) => Head::decode(bytes),
        _ => None,
    };
    head.is_none_or(|head| head.is_due(now_ms))
}

impl Head {
    /// The head of an index without entries.
    pub(super) fn empty(now_ms: u64) -> Self {
        let census = Census::DueAt(now_ms.saturating_add(CENSUS_AFTER_MS));
        Self { entries: 0, census, next_ms: u64::MAX, next_key: Buffer::new() }
    }

    /// The head at the beginning of a census.
    pub(super) fn uncounted() -> Self {
        Self { entries: 0, census: Census::Running, next_ms: 0, next_key: Buffer::new() }
    }

    pub(super) fn read(context: &Context<'_>) -> Found {
        let head = match Hidden::read(context, FIRST_KEY) {
            None => return Found::UsersValue,
            Some(Hidden { ends_ms: None, .. }) => return Found::Nothing,
            Some(Hidden { ends_ms: MARK, bytes, .. }) => Self::decode(&bytes),
            Some(_) => None,
        };
        Found::Head(head.unwrap_or_else(Self::uncounted))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (next_ms, bytes) = bytes.split_first_chunk()?;
        let (entries, bytes) = bytes.split_first_chunk()?;
        let (census, next_key) = bytes.split_first_chunk()?;
        let census = match u64::from_le_bytes(*census) {
            0 => Census::Running,
            u64::MAX => Census::Done,
            time_ms => Census::DueAt(time_ms),
        };
        let (entries, next_ms) = (u64::from_le_bytes(*entries), u64::from_le_bytes(*next_ms));
        Some(Self { entries, census, next_ms, next_key: next_key.into() })
    }

    /// Stores the head, or removes it if the index is empty.
    pub(super) fn write(&self, context: &Context<'_>) {
        let Some(row) = Hidden::read(context, FIRST_KEY) else { return };
        let census = match self.census {
            Census::Running => 0,
            Census::Done => u64::MAX,
            Census::DueAt(time_ms) => time_ms,
        };
        let mut bytes = Buffer::new();
        for word in [self.next_ms, self.entries, census] {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        bytes.extend_from_slice(&self.next_key);
        row.write(context, MARK.filter(|_| !self.is_empty()), &bytes);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries == 0 && self.census != Census::Running
    }

    /// Whether an entry may be due.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        self.census == Census::Running || self.next_ms <= now_ms
    }

    /// Whether an entry at this place is part of [`Head::entries`].
    pub(super) fn counts(&self, place: Place<'_>) -> bool {
        self.census != Census::Running || place < self.next()
    }

    /// Where the next walk begins. Outside a census no entry lies before it. The time alone would not do:
    /// any number of values may end in the same millisecond.
    pub(super) fn next(&self) -> Place<'_> {
        (self.next_ms, self.next_key.as_slice())
    }

    pub(super) fn set_next(&mut self, (time_ms, key): Place<'_>) {
        (self.next_ms, self.next_key) = (time_ms, key.into());
    }
}
