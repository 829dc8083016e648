//! Items ordered by their due time.

use std::borrow::Borrow;
use std::marker::PhantomData;

use super::space::{Kind, Space};
use super::{Key, KeyBytes, Range};
use crate::{Buffer, Context, Failure, QueryContext};

/// The minimum advance, in milliseconds, for which the stored beginning is updated.
const STEP_MS: u64 = 100;

/// Items of type `T` ordered by a due time in milliseconds: deadlines, leases, messages that become
/// visible.
///
/// An [`Index`](super::Index) would slow down over time: removals from its front leave tombstones
/// that every scan must skip. An agenda remembers where it begins. Its layout and its failures are
/// those of [`storage`](crate::storage).
///
/// To move an item, remove it from its old time: otherwise each move leaves a row until that time.
#[derive(Debug)]
pub struct Agenda<T> {
    space: Space,
    types: PhantomData<fn() -> T>,
}

impl<T: Key> Agenda<T> {
    /// The agenda of this name, shared by all routing keys of a slot.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { space: Space::new(Kind::Agenda, name), types: PhantomData }
    }

    /// An agenda of this name for each routing key.
    #[must_use]
    pub const fn per_key(name: &'static str) -> Self {
        Self { space: Space::per_key(Kind::Agenda, name), types: PhantomData }
    }

    /// Puts `item` at a time; nothing happens if it is there.
    pub fn insert<U>(&self, context: &Context<'_>, time_ms: u64, item: &U) -> Result<(), Failure>
    where
        T: Borrow<U>,
        U: KeyBytes + ?Sized,
    {
        let key = self.key(context, time_ms, item)?;
        if key.as_slice() < self.beginning(context)?.as_slice() {
            self.set_beginning(context, &key);
        }
        context.put(&key, b"");
        Ok(())
    }

    /// Removes `item` from a time; nothing happens if it is not there.
    pub fn remove<U>(&self, context: &Context<'_>, time_ms: u64, item: &U) -> Result<(), Failure>
    where
        T: Borrow<U>,
        U: KeyBytes + ?Sized,
    {
        context.delete(&self.key(context, time_ms, item)?);
        Ok(())
    }

    /// The first due items, at most `max`, each with its time. They stay until they are removed.
    pub fn due(&self, context: &Context<'_>, max: usize) -> Result<Vec<(u64, T)>, Failure> {
        if max == 0 {
            // An empty result would not locate the first item, so the beginning must not move.
            return Ok(Vec::new());
        }
        let (now_ms, beginning) = (context.time_ms(), self.beginning(context)?);
        let due = self.scan_from(context, &beginning).up_to(&now_ms);
        let due: Vec<(u64, T)> = due.keys().take(max).collect::<Result<_, _>>()?;
        let next = match due.first() {
            Some((time_ms, item)) => self.key(context, *time_ms, item)?,
            None => self.space.key(context, &now_ms)?,
        };
        let begins_ms = self.time_of(context, &beginning);
        let is_worth_it = !due.is_empty() || now_ms >= begins_ms.saturating_add(STEP_MS);
        if next.as_slice() > beginning.as_slice() && is_worth_it {
            self.set_beginning(context, &next);
        }
        Ok(due)
    }

    /// [`insert`](Self::insert), and asks for a [wake](crate::Wake) at that time.
    pub fn schedule<U>(&self, context: &Context<'_>, time_ms: u64, item: &U) -> Result<(), Failure>
    where
        T: Borrow<U>,
        U: KeyBytes + ?Sized,
    {
        self.insert(context, time_ms, item)?;
        context.wake_at(time_ms);
        if context.contains(&self.space.head(context)?) { Ok(()) } else { self.rearm(context) }
    }

    /// [`due`](Self::due) without a write, for a wake that ends with [`rearm`](Self::rearm).
    pub fn peek_due(
        &self,
        context: &QueryContext<'_>,
        max: usize,
    ) -> Result<Vec<(u64, T)>, Failure> {
        let due = self.scan_from(context, &self.beginning(context)?).up_to(&context.time_ms());
        due.keys().take(max).collect()
    }

    /// The due items from this one on.
    pub(crate) fn due_from<'c, 'h>(
        &self,
        context: &'c QueryContext<'h>,
        time_ms: u64,
        item: &T,
    ) -> Result<impl Iterator<Item = Result<(u64, T), Failure>> + use<'c, 'h, T>, Failure> {
        let start = self.key(context, time_ms, item)?;
        Ok(self.scan_from(context, &start).up_to(&context.time_ms()).keys())
    }

    /// The due items, the latest first.
    pub(crate) fn due_in_reverse<'c, 'h>(
        &self,
        context: &'c QueryContext<'h>,
    ) -> Result<impl Iterator<Item = Result<(u64, T), Failure>> + use<'c, 'h, T>, Failure> {
        let due = self.scan_from(context, &self.beginning(context)?).up_to(&context.time_ms());
        Ok(due.reverse().keys())
    }

    /// Asks for the next wake. Before the earliest time that was [scheduled](Self::schedule) it writes
    /// nothing, so that the wake after a restore leaves the slot equal to its backup.
    pub fn rearm(&self, context: &Context<'_>) -> Result<(), Failure> {
        let mut next_ms = self.time_of(context, &self.beginning(context)?);
        if next_ms <= context.time_ms() {
            let beginning = match self.first(context)? {
                Some((time_ms, item)) => self.key(context, time_ms, &item)?,
                None if context.contains(&self.space.head(context)?) => {
                    self.space.key(context, &u64::MAX)?
                }
                None => return Ok(()),
            };
            self.set_beginning(context, &beginning);
            next_ms = self.time_of(context, &beginning);
        }
        if next_ms < u64::MAX {
            context.wake_at(next_ms);
        }
        Ok(())
    }

    /// The first item and its time, whether or not it is due.
    pub fn first(&self, context: &QueryContext<'_>) -> Result<Option<(u64, T)>, Failure> {
        self.scan_from(context, &self.beginning(context)?).keys().next().transpose()
    }

    /// Removes the row that remembers the beginning, if no item is left, and says whether none is. Call it
    /// when a routing key is done with its agenda, not after each removal: this and the next look have to
    /// pass the tombstones of earlier items.
    pub fn discard_if_empty(&self, context: &Context<'_>) -> Result<bool, Failure> {
        let is_empty = self.first(context)?.is_none();
        if is_empty {
            context.delete(&self.space.head(context)?);
        }
        Ok(is_empty)
    }

    /// The items whose stored keys are at or above `key`.
    fn scan_from<'c, 'h>(
        &self,
        context: &'c QueryContext<'h>,
        key: &[u8],
    ) -> Range<'c, 'h, (u64, T), ()> {
        Range::new(self.space, context).at_or_after_stored(key)
    }

    /// A lower bound on the items' stored keys. A time alone is not enough, because any number of
    /// items may share it.
    fn beginning(&self, context: &QueryContext<'_>) -> Result<Buffer, Failure> {
        let head = self.space.head(context)?;
        let mut key = head.clone();
        if !context.get_into(&head, &mut key) {
            0_u64.encode_key(&mut key);
        }
        self.space.check(&key)?;
        Ok(key)
    }

    fn time_of(&self, context: &QueryContext<'_>, key: &[u8]) -> u64 {
        let mut rest = key.get(self.space.prefix(context).len()..).unwrap_or_default();
        u64::decode_key(&mut rest).unwrap_or(0)
    }

    fn set_beginning(&self, context: &Context<'_>, key: &[u8]) {
        let prefix = self.space.prefix(context);
        context.put(&prefix, key.get(prefix.len()..).unwrap_or_default());
    }

    fn key(
        &self,
        context: &QueryContext<'_>,
        time_ms: u64,
        item: &(impl KeyBytes + ?Sized),
    ) -> Result<Buffer, Failure> {
        self.space.key(context, &(&time_ms, item))
    }
}
