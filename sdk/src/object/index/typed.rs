//! Indexes as methods in Rust see them.

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};

use serde::Serialize;
use serde_json::Value;

use super::IndexReader;
use crate::object::{Table, machine::Data};
use crate::storage::{Key, KeyBytes};

/// A type by which an [`TableIndex`] can order rows. Implement it for an enum or a newtype whose JSON is a string, a
/// number or a boolean: the order is that of this JSON.
#[diagnostic::on_unimplemented(
    message = "an index cannot order `{Self}`",
    note = "for an `Option`, name the type within; for an enum or a newtype, implement `raft_kv_sdk::object::Sortable`"
)]
pub trait Sortable: Serialize {
    /// Whether its JSON is a time, whose text does not sort.
    const IS_TIME: bool = false;
}

macro_rules! sortable {
    ($($kind:ty),*) => { $(impl Sortable for $kind {})* };
}

sortable!(u8, u16, u32, u64, usize, i8, i16, i32, i64, f32, f64, bool, char, String, uuid::Uuid);

impl Sortable for chrono::DateTime<chrono::Utc> {
    const IS_TIME: bool = true;
}

#[cfg(feature = "jiff")]
impl Sortable for jiff::Timestamp {
    const IS_TIME: bool = true;
}

/// A bound in an index with the members `M`: a value of the first, or a tuple of the first ones.
pub trait IndexPrefix<M>: Serialize {}

impl<A: Sortable> IndexPrefix<(A,)> for A {}
impl<A: Sortable, B> IndexPrefix<(A, B)> for A {}
impl<A: Sortable, B, C> IndexPrefix<(A, B, C)> for A {}
impl IndexPrefix<(String,)> for &str {}
impl<B> IndexPrefix<(String, B)> for &str {}
impl<B, C> IndexPrefix<(String, B, C)> for &str {}
impl<A: Sortable, B: Sortable> IndexPrefix<(A, B)> for (A, B) {}
impl<A: Sortable, B: Sortable, C> IndexPrefix<(A, B, C)> for (A, B) {}
impl<A: Sortable, B: Sortable, C: Sortable> IndexPrefix<(A, B, C)> for (A, B, C) {}

fn values(prefix: &impl Serialize) -> Vec<Value> {
    // The index refuses `null`.
    match serde_json::to_value(prefix).unwrap_or_default() {
        Value::Array(values) => values,
        value => vec![value],
    }
}

/// For `#[object]`: a member that has the declared type, or an `Option` of it.
pub fn member_value<T: Sortable>(member: impl Into<Option<T>>) -> serde_json::Result<Value> {
    serde_json::to_value(member.into())
}

/// For `#[object]`: reads a row as the table's type, so that serde's attributes apply, and takes its members.
pub fn typed_members<V: Data, const N: usize>(
    row: &[u8],
    members: fn(V) -> [serde_json::Result<Value>; N],
) -> serde_json::Result<Vec<Value>> {
    members(serde_json::from_slice(row)?).into_iter().collect()
}

/// The rows of a table in the order of the members `M`, and then of their keys. A row that lacks a member is left out.
///
/// ```
/// use raft_kv_sdk::prelude::*;
///
/// #[stored]
/// pub struct Player {
///     score: u64,
/// }
///
/// #[object]
/// pub struct Board {
///     #[object(index(score: u64))]
///     players: Table<String, Player>,
/// }
///
/// #[methods]
/// impl Board {
///     pub fn submit(&mut self, name: String, score: u64) -> Option<usize> {
///         self.players.insert(&name, Player { score });
///         self.players_by_score().rank(&name)
///     }
/// }
///
/// let mut boards = raft_kv_sdk::testing::TestObjects::<Board>::new();
/// assert_eq!(boards.at("chess").submit("ada".into(), 9), Ok(Some(1)));
/// assert_eq!(boards.at("chess").submit("bob".into(), 7), Ok(Some(2)));
/// ```
///
/// While it is being built, its functions return nothing, and the call fails with `index_building`.
pub struct TableIndex<'t, K, V, M> {
    table: &'t Table<K, V>,
    name: &'static str,
    members: PhantomData<M>,
}

impl<'t, K: Key, V: Data, M> TableIndex<'t, K, V, M> {
    #[doc(hidden)]
    pub fn __new(table: &'t Table<K, V>, name: &'static str) -> Self {
        Self { table, name, members: PhantomData }
    }

    /// The greatest rows, from the greatest on.
    #[must_use]
    pub fn top(&self, count: usize) -> Vec<(K, V)> {
        self.iter().rev().take(count).collect()
    }

    /// A row's place in [`top`](Self::top), from 1, if the index has it.
    pub fn rank<Q: KeyBytes + ?Sized>(&self, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        IndexReader::open(self.table.name, self.name)?.rank(key).map(|rank| rank as usize)
    }

    /// All rows, from the least on.
    pub fn iter(&self) -> IndexIter<'t, K, V> {
        self.between([Bound::Unbounded, Bound::Unbounded])
    }

    /// The rows whose first members have these values.
    pub fn get(&self, value: impl IndexPrefix<M>) -> IndexIter<'t, K, V> {
        self.between([(); 2].map(|()| Bound::Included(values(&value))))
    }

    /// The rows within a range.
    pub fn range<P: IndexPrefix<M>>(&self, range: impl RangeBounds<P>) -> IndexIter<'t, K, V> {
        self.between([range.start_bound(), range.end_bound()].map(|bound| bound.map(values)))
    }

    fn between(&self, bounds: [Bound<Vec<Value>>; 2]) -> IndexIter<'t, K, V> {
        let reader = IndexReader::open(self.table.name, self.name);
        let positions = reader.as_ref().and_then(|reader| reader.span(bounds)).unwrap_or_default();
        IndexIter { reader, positions, table: PhantomData }
    }
}

/// Rows of an [`TableIndex`], from either end. `len`, `count`, `nth` and `skip` do not read the rows that they pass.
#[must_use = "an iterator does nothing until it is consumed"]
pub struct IndexIter<'t, K, V> {
    reader: Option<IndexReader>,
    positions: Range<u64>,
    table: PhantomData<&'t Table<K, V>>,
}

impl<K: Key, V: Data> Iterator for IndexIter<'_, K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        self.reader.as_mut()?.row(self.positions.next()?)
    }

    fn nth(&mut self, skipped: usize) -> Option<(K, V)> {
        self.reader.as_mut()?.row(self.positions.nth(skipped)?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }

    fn count(self) -> usize {
        self.len()
    }
}

impl<K: Key, V: Data> DoubleEndedIterator for IndexIter<'_, K, V> {
    fn next_back(&mut self) -> Option<(K, V)> {
        self.nth_back(0)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<(K, V)> {
        self.reader.as_mut()?.row(self.positions.nth_back(skipped)?)
    }
}

impl<K: Key, V: Data> ExactSizeIterator for IndexIter<'_, K, V> {}
