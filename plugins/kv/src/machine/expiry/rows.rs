//! The rows of the index. Their keys are eight bytes `0xff`, a time as a big-endian `u64`, and a user's key.
//!
//! | row | time | content |
//! |---|---|---|
//! | a key's entry | its deadline | the mark of an entry |
//! | a key's pointer | `u64::MAX` | a hidden value with the deadline of that entry |
//! | the [head](super::head), in the place of the empty key's pointer | `u64::MAX` | a hidden value |
//!
//! Users may have keys of any bytes, these included. An entry and a value can share a row, and each leaves
//! the other alone ([`row`]). A user's value displaces a hidden one, which only delays reclaiming.

use raft_kv_sdk::{Buffer, Context, Failure, QueryContext};

use crate::machine::{
    remove,
    row::{self, NOBODYS, Row, Value},
};

const PREFIX: [u8; 8] = [0xff; 8];

/// The bytes of an entry's key that precede the user's key.
pub(super) const HEADER_LEN: usize = PREFIX.len() + 8;

/// Sorts before all other keys.
pub(super) const FIRST_KEY: &[u8] = b"";

/// The key of the head's row.
pub(super) const HEAD_KEY: [u8; HEADER_LEN] = [0xff; HEADER_LEN];

/// An entry's position in the index: its deadline and the user's key.
pub(super) type Place<'a> = (u64, &'a [u8]);

/// Whether the row at `key` holds an index entry. It may hold a user's value as well.
#[inline(always)]
pub(in crate::machine) fn is_entry(context: &Context<'_>, key: &[u8]) -> bool {
    key.len() >= HEADER_LEN && key.starts_with(&PREFIX) && is_stored_entry(context, key)
}

#[cold]
#[inline(never)]
fn is_stored_entry(context: &Context<'_>, key: &[u8]) -> bool {
    context.get(key).is_some_and(|stored| Row::parse(&stored).is_ok_and(|row| row.is_entry))
}

/// Adds an entry; says whether it is new.
pub(super) fn add_entry(context: &Context<'_>, place: Place<'_>) -> Result<bool, Failure> {
    let entry = key_at(place);
    let found = context.get(&entry);
    if let Some(found) = &found
        && Row::parse(found)?.is_entry
    {
        return Ok(false);
    }
    let mut stored = Buffer::new();
    row::write_entry(&mut stored);
    stored.extend_from_slice(found.as_deref().map(Vec::as_slice).unwrap_or_default());
    context.put(&entry, &stored);
    Ok(true)
}

/// Removes an entry; says whether it was there.
pub(super) fn remove_entry(context: &Context<'_>, place: Place<'_>) -> Result<bool, Failure> {
    let entry = &key_at(place);
    let Some(stored) = context.get(entry) else { return Ok(false) };
    let row = Row::parse(&stored)?;
    if !row.is_entry {
        return Ok(false);
    }
    match row.value {
        None => context.delete(entry),
        Some(value) => {
            let mut kept = Buffer::new();
            value.write(&mut kept);
            context.put(entry, &kept);
        }
    }
    Ok(true)
}

/// Sets or removes a key's pointer, depending on its deadline so far. Returns that deadline.
pub(super) fn change_pointer(
    context: &Context<'_>,
    key: &[u8],
    change: impl FnOnce(Option<u64>) -> Option<u64>,
) -> Option<u64> {
    if key == FIRST_KEY {
        return None;
    }
    let pointer = Hidden::read(context, key)?;
    let after = change(pointer.ends_ms);
    if after != pointer.ends_ms {
        pointer.write(context, after, &[]);
    }
    pointer.ends_ms
}

/// Whether a key's pointer names a deadline that has passed, or the key cannot have a pointer.
pub(super) fn pointer_may_be_due(context: &Context<'_>, key: &[u8]) -> bool {
    let is_due = |pointer: Hidden| pointer.ends_ms.is_some_and(|ms| ms <= context.time_ms());
    key == FIRST_KEY || Hidden::read(context, key).is_none_or(is_due)
}

/// A row that holds a hidden value, or is free for one.
pub(super) struct Hidden {
    key: Buffer,
    is_entry: bool,
    /// `None` if the row is free.
    pub(super) ends_ms: Option<u64>,
    pub(super) bytes: Buffer,
}

impl Hidden {
    /// The row that belongs to `key`; `None` if a user's value is there.
    pub(super) fn read(context: &Context<'_>, key: &[u8]) -> Option<Self> {
        let key = key_at((u64::MAX, key));
        let mut hidden = Self { key, is_entry: false, ends_ms: None, bytes: Buffer::new() };
        let Some(stored) = context.get(&hidden.key) else { return Some(hidden) };
        let row = Row::parse(&stored).ok()?;
        if row.users_value().is_some() {
            return None;
        }
        hidden.is_entry = row.is_entry;
        if let Some(value) = row.value {
            hidden.ends_ms = value.ends_ms;
            hidden.bytes.extend_from_slice(value.bytes);
        }
        Some(hidden)
    }

    /// Replaces the value, or removes it if there is no `ends_ms`.
    pub(super) fn write(&self, context: &Context<'_>, ends_ms: Option<u64>, bytes: &[u8]) {
        if ends_ms.is_none() {
            return remove(context, &self.key, &Row { is_entry: self.is_entry, value: None });
        }
        let mut stored = Buffer::new();
        if self.is_entry {
            row::write_entry(&mut stored);
        }
        Value { version: NOBODYS, ends_ms, bytes }.write(&mut stored);
        context.put(&self.key, &stored);
    }
}

/// Parses an entry's key into its position. A user's key that is too short for an entry yields the
/// position of the next possible entry.
pub(super) fn place_of(entry: &[u8]) -> Place<'_> {
    let mut time = [0; 8];
    for (byte, found) in time.iter_mut().zip(entry.get(PREFIX.len()..).unwrap_or_default()) {
        *byte = *found;
    }
    (u64::from_be_bytes(time), entry.get(HEADER_LEN..).unwrap_or_default())
}

/// The rows from a position up to and including `until_ms`.
pub(super) fn between<'c, 'h>(
    context: &'c QueryContext<'h>,
    from: Place<'_>,
    until_ms: u64,
) -> raft_kv_sdk::Scan<'c, 'h> {
    // For each deadline, the empty key's entry sorts first. Shorter keys are not entries.
    let range = context.scan().prefix(&PREFIX).start(&key_at(from));
    match until_ms.checked_add(1) {
        Some(end_ms) => range.end(&key_at((end_ms, FIRST_KEY))),
        None => range,
    }
}

pub(super) fn key_at((ends_ms, key): Place<'_>) -> Buffer {
    let mut entry = Buffer::new();
    entry.reserve(HEADER_LEN + key.len());
    entry.extend_from_slice(&PREFIX);
    entry.extend_from_slice(&ends_ms.to_be_bytes());
    entry.extend_from_slice(key);
    entry
}
