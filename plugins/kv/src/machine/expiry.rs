//! Which values end when: an index in the slot's own storage, by which expired ones are removed.
//!
//! An expired value is absent for everybody ([`Value::is_there`](super::Value::is_there)), so removing it
//! only gives room back. Puts with a TTL and deletes remove a few in passing.
//!
//! Invariants:
//! - Each value with a TTL has an entry at its deadline.
//! - A key has at most one entry, which its pointer names ([`rows`]). The value could not name it: a put
//!   without a TTL does not read what it replaces. Such a put leaves both rows until their deadline, or
//!   until the key is deleted or gets a TTL again.
//! - The last entry takes the [`head`] along.

mod head;
mod rows;

use raft_kv_sdk::{Context, Failure, MAX_KEY_LEN, QueryContext};

use super::row::{NOBODYS, Row};
use crate::protocol::failure;
use head::{Census, Head};
pub(super) use rows::is_entry;
use rows::{FIRST_KEY, HEADER_LEN, Place};

/// Most entries that a put checks: more than it adds, so that it gets ahead, and no more than an atomic
/// command of thousands of puts has fuel for.
const CHECKED_BY_PUT: usize = 2;

/// Most entries that a command checks besides, if it deletes or a census is running.
const CHECKED_BY_COMMAND: usize = 32;

/// Most other rows that one command looks at: users' values may lie between the entries.
const PASSED: usize = 62;

/// Bytes of keys and values that a put reads before it stops looking for expired ones.
const READ_BYTES: usize = 1 << 20;

/// The same for all puts of a command together.
const COMMAND_READ_BYTES: usize = 16 << 20;

/// How far the index is kept to have been gone through, at the least, in milliseconds.
const PROGRESS_STEP_MS: u64 = 100;

/// A slot's index during one command. It is read on first use, and [`Expiry::finish`] stores it.
#[derive(Default)]
pub(super) struct Expiry(Option<Index>);

struct Index {
    head: Head,
    /// The number of entries in the stored head.
    stored_entries: u64,
    /// Whether the head has to be stored even if that number stays.
    has_moved: bool,
    /// The command's puts with a TTL.
    puts: usize,
    has_deletes: bool,
}

impl Expiry {
    fn index(&mut self, context: &Context<'_>) -> &mut Index {
        self.0.get_or_insert_with(|| {
            let head = match Head::read(context) {
                Some(Head { census: Census::DueAt(due_ms), .. }) if due_ms <= context.time_ms() => {
                    Head::uncounted()
                }
                Some(head) => head,
                None => Head::empty(context.time_ms()),
            };
            Index {
                stored_entries: head.entries,
                head,
                has_moved: false,
                puts: 0,
                has_deletes: false,
            }
        })
    }

    /// Notes the deadline of a key's value, in place of any earlier one.
    #[inline(never)]
    pub(super) fn note(
        &mut self,
        context: &Context<'_>,
        key: &[u8],
        ends_ms: u64,
    ) -> Result<(), Failure> {
        if HEADER_LEN + key.len() > MAX_KEY_LEN {
            let message =
                format!("the key has {} bytes, too many to have a time to live", key.len());
            return Err(Failure::new(failure::MALFORMED, message));
        }
        let index = self.index(context);
        index.puts += 1;
        let before = rows::change_pointer(context, key, |_| Some(ends_ms));
        if let Some(before_ms) = before.filter(|before_ms| *before_ms != ends_ms) {
            index.remove(context, (before_ms, key))?;
        }
        index.add(context, (ends_ms, key))
    }

    /// Takes a key out of the index before it is deleted. `ends_ms` is the deadline of its value.
    #[inline(never)]
    pub(super) fn forget(
        &mut self,
        context: &Context<'_>,
        key: &[u8],
        ends_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let index = self.index(context);
        index.has_deletes = true;
        if (index.head.is_empty() && ends_ms.is_none()) || HEADER_LEN + key.len() > MAX_KEY_LEN {
            return Ok(());
        }
        let pointed = rows::change_pointer(context, key, |_| None);
        let unpointed = ends_ms.filter(|_| ends_ms != pointed);
        if unpointed.is_some() && matches!(index.head.census, Census::DueAt(_)) {
            // An earlier version wrote it, and perhaps more.
            index.head = Head::uncounted();
        }
        pointed.into_iter().chain(unpointed).try_for_each(|ms| index.remove(context, (ms, key)))
    }

    /// Removes a few expired values, the oldest first. Once for a whole command: a scan pays for a whole
    /// chunk of rows, however few of them are removed.
    #[inline(never)]
    pub(super) fn finish(self, context: &Context<'_>) -> Result<(), Failure> {
        let Some(mut index) = self.0 else { return Ok(()) };
        if !index.head.is_empty() {
            index.walk(context)?;
        }
        if index.has_moved || index.head.entries != index.stored_entries {
            index.head.write(context);
        }
        Ok(())
    }
}

impl Index {
    fn add(&mut self, context: &Context<'_>, place: Place<'_>) -> Result<(), Failure> {
        if rows::add_entry(context, place)? && self.head.counts(place) {
            self.head.entries = self.head.entries.saturating_add(1);
        }
        if self.head.census != Census::Running && place < self.head.next() {
            self.move_to((place.0, FIRST_KEY));
        }
        Ok(())
    }

    fn remove(&mut self, context: &Context<'_>, place: Place<'_>) -> Result<(), Failure> {
        if rows::remove_entry(context, place)? && self.head.counts(place) {
            self.head.entries = self.head.entries.saturating_sub(1);
        }
        Ok(())
    }

    fn move_to(&mut self, next: Place<'_>) {
        self.head.set_next(next);
        self.has_moved = true;
    }

    /// Checks the next few rows: those that are due, or any during a census.
    fn walk(&mut self, context: &Context<'_>) -> Result<(), Failure> {
        let (now_ms, is_census) = (context.time_ms(), self.head.census == Census::Running);
        let besides = if is_census || self.has_deletes { CHECKED_BY_COMMAND } else { 0 };
        let most_checked = self.puts * CHECKED_BY_PUT + besides;
        let most_read = self.puts.saturating_mul(READ_BYTES).clamp(READ_BYTES, COMMAND_READ_BYTES);
        let (mut checked, mut looked_at, mut read) = (0, 0, 0);
        let until_ms = if is_census { u64::MAX } else { now_ms };
        let mut found = rows::between(context, self.head.next(), until_ms);
        while let Some(found) = found.next_row() {
            let place = rows::place_of(found.key);
            if checked == most_checked || looked_at == most_checked + PASSED || read >= most_read {
                self.move_to(place);
                return Ok(());
            }
            if let Ok(row) = Row::parse(found.value) {
                if row.is_entry {
                    read += self.check_entry(context, place)?;
                    checked += 1;
                } else if row.value.is_some_and(|value| value.version == NOBODYS) {
                    // Version 0.3 removes entries without their pointers.
                    let has_entry = |ms: &u64| is_entry(context, &rows::key_at((*ms, place.1)));
                    rows::change_pointer(context, place.1, |ends_ms| ends_ms.filter(has_entry));
                }
            }
            looked_at += 1;
            // The key counts twice: here, and to look up its rows.
            read += 2 * found.key.len() + found.value.len();
        }
        let next_ms = self.head.next().0;
        if is_census {
            self.head.census = Census::Done;
            self.move_to((0, FIRST_KEY));
        } else if now_ms > next_ms && (looked_at > 0 || now_ms - next_ms >= PROGRESS_STEP_MS) {
            self.move_to((now_ms, FIRST_KEY));
        }
        Ok(())
    }

    /// Removes an entry unless it is that of a live value, and the value if it has expired. Returns the
    /// number of bytes read.
    fn check_entry(&mut self, context: &Context<'_>, place: Place<'_>) -> Result<usize, Failure> {
        let (entry_ms, key) = place;
        let stored = context.get(key);
        let row = stored.as_ref().and_then(|stored| Row::parse(stored).ok());
        let ends_ms = row.and_then(|row| row.users_value()?.ends_ms);
        let is_over = ends_ms.is_some_and(|ends_ms| ends_ms <= context.time_ms());
        if ends_ms == Some(entry_ms) && !is_over {
            // Only a census comes to an entry that is not due.
            rows::change_pointer(context, key, |_| ends_ms);
            self.head.entries = self.head.entries.saturating_add(1);
        } else {
            if let Some(row) = row.filter(|_| is_over) {
                super::remove(context, key, &row);
            }
            rows::change_pointer(context, key, |pointed| pointed.filter(|ms| *ms != entry_ms));
            self.remove(context, place)?;
        }
        Ok(stored.map_or(0, |stored| stored.len()))
    }
}

/// Whether a value may end after the present time and not after `until_ms`.
#[inline(never)]
pub(super) fn is_due(context: &QueryContext<'_>, until_ms: u64) -> bool {
    let Some(from_ms) = context.time_ms().checked_add(1) else { return false };
    let mut rows = rows::between(context, (from_ms, FIRST_KEY), until_ms);
    while let Some(found) = rows.next_row() {
        if Row::parse(found.value).is_ok_and(|row| row.is_entry) {
            return true;
        }
    }
    false
}
