//! The expiry index: deadlines in the slot's own storage, used to remove expired values.
//!
//! An expired value already counts as absent ([`Value::is_there`](super::Value::is_there)), so
//! removing it only reclaims space and notifies watchers. Wakes do that ([`sweep()`]), and puts
//! help with a [`backlog`]. A write that replaces an expired value notifies the watchers itself.
//!
//! Invariants:
//! - Each value with a TTL has an entry at its deadline.
//! - A key has at most one entry, which its pointer names ([`rows`]). The value could not name it: a put
//!   without a TTL does not read a live value that it replaces. Such a put leaves both rows until their
//!   deadline, or until the key is deleted or gets a TTL again.
//! - An expired value has one expire event, from the command that removes or replaces it. A put misses
//!   that of a value from before version 0.4.0, until the census has given the key its pointer.
//! - The [`head`] is removed with the last entry.
//! - A wake is set for the first entry, or earlier. The host sets one after an activation or a restore.

mod backlog;
mod head;
mod rows;
mod sweep;

use raft_kv_sdk::{Buffer, Context, Failure, MAX_KEY_LEN, QueryContext};

use super::{
    emit,
    row::{Row, Value},
};
use crate::protocol::{EventKind, failure};
pub(super) use head::has_due_entry;
use head::{Census, Found, Head};
pub(super) use rows::is_entry;
use rows::{FIRST_KEY, HEADER_LEN, Place};
pub(super) use sweep::sweep;

/// Wakes are set for multiples of this, so that close deadlines share a wake, and slots a log entry.
const WAKE_STEP_MS: u64 = 250;

/// A slot's index during one command. It is read on first use, and [`Expiry::finish`] stores it.
#[derive(Default)]
pub(super) struct Expiry {
    index: Option<Index>,
    /// The conditions and operations of an atomic command so far.
    pub(super) operations: usize,
    /// Set once the head has shown that no value of the slot has expired.
    is_none_due: bool,
    /// The keys in the expire events of the command's writes.
    announced_bytes: usize,
}

struct Index {
    head: Head,
    /// The number of entries in the stored head.
    stored_entries: u64,
    /// Whether the head has to be stored even if that number stays.
    has_moved: bool,
    /// The earliest deadline that the command has added.
    earliest_ms: Option<u64>,
    /// The command's writes that set a deadline.
    puts: usize,
}

impl Expiry {
    fn index(&mut self, context: &Context<'_>) -> &mut Index {
        self.index.get_or_insert_with(|| {
            Index::new(match Head::read(context) {
                Found::Head(head) => head,
                Found::Nothing => Head::empty(context.time_ms()),
                Found::UsersValue => Head::uncounted(),
            })
        })
    }

    /// Whether a key may have an expired value. The index tells, since the value may be large or on the disk.
    #[inline(always)]
    pub(super) fn may_have_ended(&mut self, context: &Context<'_>, key: &[u8]) -> bool {
        !self.is_none_due && self.may_be_due(context, key)
    }

    #[inline(never)]
    fn may_be_due(&mut self, context: &Context<'_>, key: &[u8]) -> bool {
        let is_due = self.index(context).head.is_due(context.time_ms());
        self.is_none_due = !is_due;
        // The pointer decides during a census too: the host charges a read for the whole value.
        is_due && HEADER_LEN + key.len() <= MAX_KEY_LEN && rows::pointer_may_be_due(context, key)
    }

    /// Emits the expire event of the `stored` value if it has expired, and otherwise returns it. The
    /// command must then replace the value, or fail.
    #[inline(never)]
    pub(super) fn announce_if_over<'a>(
        &mut self,
        context: &Context<'_>,
        key: &[u8],
        stored: Option<&'a Buffer>,
    ) -> Result<Option<Value<'a>>, Failure> {
        let Some(stored) = stored else { return Ok(None) };
        let Some(value) = Row::parse(stored)?.users_value() else { return Ok(None) };
        if value.is_there(context) {
            return Ok(Some(value));
        }
        emit(context, key, &[EventKind::Expire as u8]);
        self.announced_bytes += key.len();
        Ok(None)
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
        if (index.head.is_empty() && ends_ms.is_none()) || HEADER_LEN + key.len() > MAX_KEY_LEN {
            return Ok(());
        }
        let pointed = rows::change_pointer(context, key, |_| None);
        let unpointed = ends_ms.filter(|_| ends_ms != pointed);
        pointed.into_iter().chain(unpointed).try_for_each(|ms| index.remove(context, (ms, key)))
    }

    /// Stores the head and sets the wake, once for a whole command. `bytes` counts it and its response.
    #[inline(never)]
    pub(super) fn finish(self, context: &Context<'_>, bytes: usize) -> Result<(), Failure> {
        let Some(mut index) = self.index else { return Ok(()) };
        if let Some(earliest_ms) = index.earliest_ms {
            wake_after(context, earliest_ms);
            index.catch_up(context, self.operations, bytes + self.announced_bytes)?;
        }
        index.store(context);
        Ok(())
    }
}

impl Index {
    fn new(head: Head) -> Self {
        Self { stored_entries: head.entries, head, has_moved: false, earliest_ms: None, puts: 0 }
    }

    fn add(&mut self, context: &Context<'_>, place: Place<'_>) -> Result<(), Failure> {
        self.earliest_ms = Some(self.earliest_ms.map_or(place.0, |ms| ms.min(place.0)));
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

    fn store(&self, context: &Context<'_>) {
        if self.has_moved || self.head.entries != self.stored_entries {
            self.head.write(context);
        }
    }
}

/// Sets a wake at `time_ms` or soon after. A TTL without an end needs none.
fn wake_after(context: &Context<'_>, time_ms: u64) {
    if let Some(time_ms) = time_ms.checked_next_multiple_of(WAKE_STEP_MS) {
        context.wake_at(time_ms);
    }
}

/// Whether a value may expire after now and no later than `until_ms`.
#[inline(never)]
pub(super) fn is_due(context: &QueryContext<'_>, until_ms: u64) -> bool {
    let Some(from_ms) = context.time_ms().checked_add(1) else { return false };
    has_entry_between(context, from_ms, until_ms)
}

fn has_entry_between(context: &QueryContext<'_>, from_ms: u64, until_ms: u64) -> bool {
    let mut rows = rows::between(context, (from_ms, FIRST_KEY), until_ms).rows();
    while let Some(found) = rows.next_row() {
        if Row::parse(found.value).is_ok_and(|row| row.is_entry) {
            return true;
        }
    }
    false
}
