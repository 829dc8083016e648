//! An ordered index: which items have which sort key.

use std::borrow::Borrow;
use std::marker::PhantomData;

use super::space::{Kind, Space};
use super::{Key, KeyBytes, Range};
use crate::{Context, Failure, QueryContext};

/// Items of type `T` sorted by a key `K`, then by item: a set of pairs, in which an item may occur
/// several times. The plugin must keep it in sync with the map that it indexes. For items that are
/// removed from the front over time, use [`Agenda`](super::Agenda).
///
/// Scans are narrowed by the whole sort key. So the part that they select by is the sort key, and the
/// rest of the order goes into the item. A `&str` can stand for a `String` only outside of tuples.
///
/// ```
/// use std::cmp::Reverse;
///
/// use raft_kv_sdk::storage::Index;
/// use raft_kv_sdk::{Failure, QueryContext};
///
/// /// By board; then the highest score first, then by player.
/// const SCORES: Index<String, (Reverse<i64>, String)> = Index::new("scores");
///
/// fn top_ten(context: &QueryContext<'_>, board: &str) -> Result<Vec<String>, Failure> {
///     let rows = SCORES.scan(context).at(board).keys().take(10);
///     rows.map(|row| row.map(|(_board, (_score, player))| player)).collect()
/// }
/// ```
///
/// Its layout and its failures are those of [`storage`](crate::storage).
#[derive(Debug)]
pub struct Index<K, T> {
    space: Space,
    types: PhantomData<fn() -> (K, T)>,
}

impl<K: Key, T: Key> Index<K, T> {
    /// The index of this name, shared by all routing keys of a slot.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { space: Space::new(Kind::Index, name), types: PhantomData }
    }

    /// An index of this name for each routing key.
    #[must_use]
    pub const fn per_key(name: &'static str) -> Self {
        Self { space: Space::per_key(Kind::Index, name), types: PhantomData }
    }

    /// Puts `item` at `key`; nothing happens if it is there.
    pub fn insert<Q, U>(&self, context: &Context<'_>, key: &Q, item: &U) -> Result<(), Failure>
    where
        K: Borrow<Q>,
        T: Borrow<U>,
        Q: KeyBytes + ?Sized,
        U: KeyBytes + ?Sized,
    {
        context.put(&self.space.key(context, &(key, item))?, b"");
        Ok(())
    }

    /// Removes `item` from `key`; nothing happens if it is not there.
    pub fn remove<Q, U>(&self, context: &Context<'_>, key: &Q, item: &U) -> Result<(), Failure>
    where
        K: Borrow<Q>,
        T: Borrow<U>,
        Q: KeyBytes + ?Sized,
        U: KeyBytes + ?Sized,
    {
        context.delete(&self.space.key(context, &(key, item))?);
        Ok(())
    }

    /// Whether `item` is at `key`.
    pub fn contains<Q, U>(
        &self,
        context: &QueryContext<'_>,
        key: &Q,
        item: &U,
    ) -> Result<bool, Failure>
    where
        K: Borrow<Q>,
        T: Borrow<U>,
        Q: KeyBytes + ?Sized,
        U: KeyBytes + ?Sized,
    {
        Ok(context.contains(&self.space.key(context, &(key, item))?))
    }

    /// A scan in the order of the sort keys, to be narrowed by them; [`keys`](Range::keys) gives the
    /// pairs.
    pub fn scan<'c, 'h>(&self, context: &'c QueryContext<'h>) -> Range<'c, 'h, (K, T), ()> {
        Range::new(self.space, context)
    }
}
