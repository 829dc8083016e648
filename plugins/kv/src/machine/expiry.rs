//! Which values end when: an index in the slot's own storage, by which those that are over are
//! removed.
//!
//! A value that is over is not there for anybody ([`Value::is_there`](super::Value::is_there)), so
//! removing it only gives room back, and is done in passing: who puts a value with a time to live
//! removes a few that are over.
//!
//! An entry of the index is a key of its own: eight bytes `0xff`, the time of the end as a big-endian
//! `u64`, and the key whose value ends then. Users may have keys of any bytes, these included, and
//! old data does: so an entry and a user's value can share a row, and each leaves the other alone
//! ([`row`](super::row)). Only a key that begins like an entry has to be looked up for that before it
//! is put. Entries lie at the end of the slot, where a scan comes last, if at all.
//!
//! What was removed leaves marks in the store that it takes time to pass, until the store is compacted.
//! So it is kept how far the index was gone through ([`Progress`]), and the next put begins there.
//!
//! Each value that ends has its entry; an entry may outlive its value, because a put without a time
//! to live does not look at what it replaces. It goes when its time has come.

use raft_kv_sdk::{Buffer, Context, Failure, MAX_KEY_LEN, QueryContext};

use super::row::{self, NOBODYS, Row, Value};
use crate::protocol::failure;

/// What the keys of entries begin with.
const PREFIX: [u8; 8] = [0xff; 8];

/// Bytes of an entry's key before the key it is about.
const HEADER_LEN: usize = PREFIX.len() + 8;

/// Most entries that one put takes out of the index: more than it adds, so that it gets ahead, and no
/// more than an atomic command of thousands of puts has fuel for.
const REMOVED_AT_ONCE: usize = 2;

/// Most rows that one command looks at besides: users' values may lie between the entries.
const PASSED: usize = 62;

/// Bytes of keys and values that a put reads before it stops looking for expired ones.
const READ_BYTES: usize = 1 << 20;

/// The same for all puts of a command together.
const COMMAND_READ_BYTES: usize = 16 << 20;

/// How far the index is kept to have been gone through, at the least, in milliseconds.
const PROGRESS_STEP_MS: u64 = 100;

/// Comes before all others.
const FIRST_KEY: &[u8] = b"";

/// Where an entry lies in the index: its time, and the key that it is about.
type Place<'a> = (u64, &'a [u8]);

/// Whether a key is one of the index, besides what it is to users.
#[inline(always)]
pub(super) fn is_entry(context: &Context<'_>, key: &[u8]) -> bool {
    key.len() >= HEADER_LEN && key.starts_with(&PREFIX) && is_stored_entry(context, key)
}

#[cold]
#[inline(never)]
fn is_stored_entry(context: &Context<'_>, key: &[u8]) -> bool {
    context.get(key).is_some_and(|stored| Row::parse(&stored).is_ok_and(|row| row.is_entry))
}

/// Notes that the value of `key` ends.
#[inline(never)]
pub(super) fn note(context: &Context<'_>, key: &[u8], ends_ms: u64) -> Result<(), Failure> {
    if HEADER_LEN + key.len() > MAX_KEY_LEN {
        let message = format!("the key has {} bytes, too many to have a time to live", key.len());
        return Err(Failure::new(failure::MALFORMED, message));
    }
    let entry = entry_key(ends_ms, key);
    let found = context.get(&entry);
    if let Some(found) = &found
        && Row::parse(found)?.is_entry
    {
        return Ok(());
    }
    let mut stored = Buffer::new();
    row::write_entry(&mut stored);
    stored.extend_from_slice(found.as_deref().map(Vec::as_slice).unwrap_or_default());
    context.put(&entry, &stored);
    Ok(())
}

/// Takes out the entry of a value that was removed.
#[inline(never)]
pub(super) fn forget(context: &Context<'_>, key: &[u8], ends_ms: u64) -> Result<(), Failure> {
    remove_entry(context, &entry_key(ends_ms, key))
}

/// Removes a few values that are over for each of a command's `puts` with a time to live, those first that
/// have been over for longest.
#[inline(never)]
pub(super) fn remove_some(
    context: &Context<'_>,
    puts: usize,
    least_ttl_ms: u64,
) -> Result<(), Failure> {
    let now_ms = context.time_ms();
    let most_removed = puts * REMOVED_AT_ONCE;
    let most_read = puts.saturating_mul(READ_BYTES).min(COMMAND_READ_BYTES);
    let progress = Progress::read(context);
    let (mut removed, mut looked_at, mut read) = (0, 0, 0);
    let (mut next_ms, mut next_key) = (now_ms, Buffer::new());
    let mut rows = due(context, progress.next(), now_ms);
    while let Some(found) = rows.next_row() {
        if removed == most_removed || looked_at == most_removed + PASSED || read >= most_read {
            let (time_ms, key) = place_of(found.key);
            next_ms = time_ms;
            next_key.extend_from_slice(key);
            break;
        }
        if let Some(key) = key_of_entry(&found) {
            read += remove_if_over(context, key, now_ms);
            remove_entry(context, found.key)?;
            removed += 1;
        }
        looked_at += 1;
        // The key is read twice: here, and to look up its value.
        read += 2 * found.key.len() + found.value.len();
    }
    // It may have got further within this very millisecond.
    let next = progress.next().max((next_ms, next_key.as_slice()));
    let first_added = (now_ms.saturating_add(least_ttl_ms), FIRST_KEY);
    progress.write(context, next.min(first_added), looked_at > 0);
    Ok(())
}

/// How far the index was gone through: there are no entries before the one for `next_key` at `next_ms`.
/// The time alone would not do: any number of values may end in the same millisecond.
///
/// It is kept as a value that is nobody's, under a key that no entry has: `next_ms` as its end, and
/// `next_key`. If a user has a value there, that stays, and each put looks at the whole index.
struct Progress {
    next_ms: u64,
    next_key: Buffer,
    is_users: bool,
}

impl Progress {
    fn read(context: &Context<'_>) -> Self {
        let mut progress = Self { next_ms: 0, next_key: Buffer::new(), is_users: false };
        let Some(stored) = context.get(&Self::key()) else { return progress };
        match Row::parse(&stored) {
            Ok(Row {
                value: Some(Value { version: NOBODYS, ends_ms: Some(next_ms), bytes }),
                ..
            }) => {
                // It is ahead if the shard's time was set back: then there may be anything before it.
                if next_ms <= context.time_ms() {
                    progress.next_ms = next_ms;
                    progress.next_key.extend_from_slice(bytes);
                }
            }
            _ => progress.is_users = true,
        }
        progress
    }

    fn next(&self) -> Place<'_> {
        (self.next_ms, self.next_key.as_slice())
    }

    /// `has_passed`: whether there is anything before `next` that others need not look at again.
    fn write(&self, context: &Context<'_>, next: Place<'_>, has_passed: bool) {
        let (next_ms, bytes) = next;
        let is_far = next_ms >= self.next_ms.saturating_add(PROGRESS_STEP_MS);
        let is_worth_it = has_passed || is_far || next < self.next();
        if !is_worth_it || self.is_users || next == self.next() {
            return;
        }
        let mut stored = Buffer::new();
        Value { version: NOBODYS, ends_ms: Some(next_ms), bytes }.write(&mut stored);
        context.put(&Self::key(), &stored);
    }

    /// That of an entry about the empty key, which has no value.
    fn key() -> Buffer {
        entry_key(u64::MAX, FIRST_KEY)
    }
}

/// Where an entry lies, by its key. A user's key may be shorter than any: then it is the place of the
/// next entry.
fn place_of(entry: &[u8]) -> Place<'_> {
    let mut time = [0; 8];
    for (byte, found) in time.iter_mut().zip(entry.get(PREFIX.len()..).unwrap_or_default()) {
        *byte = *found;
    }
    (u64::from_be_bytes(time), entry.get(HEADER_LEN..).unwrap_or_default())
}

/// Whether a value may end after the present time and not after `until_ms`.
#[inline(never)]
pub(super) fn is_due(context: &QueryContext<'_>, until_ms: u64) -> bool {
    let Some(from_ms) = context.time_ms().checked_add(1) else { return false };
    let mut rows = due(context, (from_ms, FIRST_KEY), until_ms);
    while let Some(found) = rows.next_row() {
        if key_of_entry(&found).is_some() {
            return true;
        }
    }
    false
}

/// The key that a row is about, if it is an entry.
fn key_of_entry<'a>(found: &raft_kv_sdk::Row<'a>) -> Option<&'a [u8]> {
    let is_entry = Row::parse(found.value).is_ok_and(|row| row.is_entry);
    found.key.get(HEADER_LEN..).filter(|_| is_entry)
}

/// The rows where the entries from a place on lie, up to a time, that included.
fn due<'c, 'h>(
    context: &'c QueryContext<'h>,
    (from_ms, from_key): Place<'_>,
    until_ms: u64,
) -> raft_kv_sdk::Rows<'c, 'h> {
    // The shortest key about the empty key comes first, and none shorter is an entry.
    let range = context.scan().prefix(&PREFIX).start(&entry_key(from_ms, from_key));
    match until_ms.checked_add(1) {
        Some(end_ms) => range.end(&entry_key(end_ms, FIRST_KEY)).rows(),
        None => range.rows(),
    }
}

/// Removes the value of `key` if it is over; says how many bytes that took.
fn remove_if_over(context: &Context<'_>, key: &[u8], now_ms: u64) -> usize {
    let Some(stored) = context.get(key) else { return 0 };
    let Ok(row) = Row::parse(&stored) else { return stored.len() };
    let is_over = |value: &Value<'_>| value.ends_ms.is_some_and(|end| end <= now_ms);
    if row.value.as_ref().is_some_and(is_over) {
        super::remove(context, key, &row);
    }
    stored.len()
}

/// Takes an entry out of the index, and leaves alone a user's value under the same key.
fn remove_entry(context: &Context<'_>, entry: &[u8]) -> Result<(), Failure> {
    let Some(stored) = context.get(entry) else { return Ok(()) };
    let row = Row::parse(&stored)?;
    if !row.is_entry {
        return Ok(());
    }
    match row.value {
        None => context.delete(entry),
        Some(value) => {
            let mut kept = Buffer::new();
            value.write(&mut kept);
            context.put(entry, &kept);
        }
    }
    Ok(())
}

fn entry_key(ends_ms: u64, key: &[u8]) -> Buffer {
    let mut entry = Buffer::new();
    entry.reserve(HEADER_LEN + key.len());
    entry.extend_from_slice(&PREFIX);
    entry.extend_from_slice(&ends_ms.to_be_bytes());
    entry.extend_from_slice(key);
    entry
}
