//! Tables: the parts of an object that are read and written row by row.

use std::borrow::Borrow;
use std::cell::Cell;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::{Bound, Deref, DerefMut, RangeBounds};

use super::machine::Data;
use super::unknown::Type;
use super::{call, index, json, rows};
use crate::storage::{Key, KeyBytes};
use crate::{Buffer, Failure, codes};

/// The rows that an iterator reads at first, and at most. Each page has twice those of the one before.
const PAGE_ROWS: (usize, usize) = (4, 512);
const PAGE_BYTES: usize = 64 * 1024;

/// A sorted map in an object. A call pays only for the rows that it touches.
///
/// Keys are strings, integers, `bool`, `Uuid`, times, dates, decimals, or tuples of those. Values are stored as JSON.
/// If a row cannot be read or written, the function returns nothing, and the call fails when its method ends.
/// A [`TableIndex`](super::TableIndex) gives its rows in another order.
pub struct Table<K, V> {
    pub(super) name: &'static str,
    /// Whether the next `insert` gets a copy of its row.
    takes_back: Cell<bool>,
    types: PhantomData<*const (K, V)>,
}

impl<K: Key, V: Data> Table<K, V> {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, takes_back: Cell::new(false), types: PhantomData }
    }

    /// A copy of the value of `key`, if it has one. [`edit`](Self::edit) changes the stored one.
    pub fn get<Q: KeyBytes + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.at(key, |call, key| call.reader.get(key).map(|row| read(self.name, &row)).transpose())?
    }

    /// Whether `key` has a value.
    pub fn contains<Q: KeyBytes + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.at(key, |call, key| Ok(call.reader.contains(key))) == Some(true)
    }

    /// Sets `key` to `value`. The members that only another version knows stay only if `#[methods]` sees that the
    /// value was read from this row. [`edit`](Self::edit) always keeps them.
    pub fn insert<Q: KeyBytes + ?Sized>(&mut self, key: &Q, value: V)
    where
        K: Borrow<Q>,
    {
        let (mut encoded, is_copy) = (Buffer::new(), self.takes_back.take());
        key.encode_key(&mut encoded);
        self.at(key, |call, key| {
            // A slice is encoded differently from the array that it is borrowed from.
            read_key::<K>(self.name, &encoded)?;
            write(call, self.name, key, &value, is_copy)
        });
    }

    /// Removes `key`, and says whether it had a value.
    pub fn remove<Q: KeyBytes + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        let remove = |call: &call::Running<'_, '_>, key: &Buffer| {
            index::before_write(call, self.name, key, None)?;
            Ok(call.reader.contains(key).then(|| call.writer().delete(key)))
        };
        self.at(key, remove).flatten().is_some()
    }

    /// The value of `key`, which is stored again when the guard is dropped, if it was changed.
    pub fn edit<Q: KeyBytes + ?Sized>(&mut self, key: &Q) -> Option<Edit<'_, V>>
    where
        K: Borrow<Q>,
    {
        let value = self.get(key)?;
        let key = self.at(key, |_, key| Ok(key.clone()))?;
        Some(Edit { name: self.name, key, value, is_changed: false, table: PhantomData })
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        self.at(&[0_u8; 0], |call, prefix| {
            rows::delete_all(call.writer(), prefix);
            index::clear(call, self.name)
        });
    }

    /// Whether it has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.iter().next_row(false).is_none()
    }

    /// The number of its rows. This reads them all: keep the count of a large table in a field.
    #[must_use]
    pub fn len(&self) -> usize {
        let mut rows = self.iter();
        std::iter::from_fn(|| rows.next_row(false).map(drop)).count()
    }

    /// All keys and values, in the order of the keys.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.range::<K>(..)
    }

    /// All keys, in order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = K> {
        self.iter().map(|(key, _)| key)
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = V> {
        self.iter().map(|(_, value)| value)
    }

    /// The keys and values within a range of keys.
    pub fn range<Q: KeyBytes + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        // No key is a prefix of another, so the successor of one excludes it alone.
        let stored = |bound: Bound<&Q>, is_behind: bool| {
            let place = |_: &call::Running<'_, '_>, key: &Buffer| {
                Ok(if is_behind { crate::scan::successor(key) } else { Some(key.clone()) })
            };
            match bound {
                Bound::Included(key) | Bound::Excluded(key) => self.at(key, place)?,
                Bound::Unbounded => self.at(&[0_u8; 0], place)?,
            }
        };
        let (start, end) = (range.start_bound(), range.end_bound());
        let start = stored(start, matches!(start, Bound::Excluded(_)));
        let end = stored(end, !matches!(end, Bound::Excluded(_)));
        Iter {
            table: self,
            prefix_len: self.at(&[0_u8; 0], |_, prefix| Ok(prefix.len())).unwrap_or(0),
            unread: start.zip(end),
            pages: Default::default(),
            page_rows: PAGE_ROWS.0,
        }
    }

    #[doc(hidden)]
    pub fn __takes_back_a_row(&self) {
        self.takes_back.set(true);
    }

    fn at<R>(
        &self,
        key: &(impl KeyBytes + ?Sized),
        work: impl FnOnce(&call::Running<'_, '_>, &Buffer) -> Result<R, Failure>,
    ) -> Option<R> {
        call::with(|call| {
            call.check(call.object.row(self.name, key).and_then(|key| work(call, &key)))
        })
    }
}

pub(super) fn read<V: Data>(table: &str, value: &[u8]) -> Result<V, Failure> {
    serde_json::from_slice(value)
        .map_err(|error| json::unreadable(&format!("a row of the table {table}"), &error))
}

pub(super) fn read_key<K: Key>(table: &str, mut bytes: &[u8]) -> Result<K, Failure> {
    K::decode_key(&mut bytes).filter(|_| bytes.is_empty()).ok_or_else(|| {
        Failure::new(codes::UNREADABLE, format!("a key of the table {table} has another type"))
    })
}

/// A copy of the stored row keeps its unknown members.
fn write<V: Data>(
    call: &call::Running<'_, '_>,
    table: &str,
    key: &[u8],
    value: &V,
    is_copy: bool,
) -> Result<(), Failure> {
    let mut bytes = Buffer::new();
    json::write_stored(&mut bytes, table, value)?;
    let stored = (is_copy && bytes.contains(&b'{')).then(|| call.reader.get(key)).flatten();
    let merged =
        stored.and_then(|stored| Type::with::<V, _>(|of| of.keep_unknown(&stored, &bytes)));
    put(call, table, key, merged.as_ref().map_or(&bytes[..], String::as_bytes))
}

pub(super) fn put(
    call: &call::Running<'_, '_>,
    table: &str,
    key: &[u8],
    value: &[u8],
) -> Result<(), Failure> {
    call.require_alive();
    index::before_write(call, table, key, Some(value))?;
    rows::put(call.writer(), key, value)
}

/// A row that is being changed: see [`Table::edit`].
pub struct Edit<'t, V: Data> {
    name: &'static str,
    key: Buffer,
    value: V,
    is_changed: bool,
    table: PhantomData<&'t mut *const ()>,
}

impl<V: Data> Deref for Edit<'_, V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

impl<V: Data> DerefMut for Edit<'_, V> {
    fn deref_mut(&mut self) -> &mut V {
        if !std::mem::replace(&mut self.is_changed, true) {
            call::with(|call| call.require_alive());
        }
        &mut self.value
    }
}

impl<V: Data> Drop for Edit<'_, V> {
    fn drop(&mut self) {
        // A guard may outlive a later `cx.delete()`.
        if self.is_changed && !call::with(|call| call.is_deleted.get()) {
            call::with(|call| call.check(write(call, self.name, &self.key, &self.value, true)));
        }
    }
}

/// The rows of one read that were not taken yet.
#[derive(Default)]
struct Page {
    bytes: Vec<u8>,
    /// Where each row's key begins, and where its value begins and ends.
    rows: VecDeque<[usize; 3]>,
}

/// The rows of a table, from either end. It reads them in pages, and holds no scan of the host.
#[must_use = "an iterator does nothing until it is consumed"]
pub struct Iter<'t, K, V> {
    table: &'t Table<K, V>,
    pub(super) prefix_len: usize,
    /// The stored keys that were not read yet.
    pub(super) unread: Option<(Buffer, Buffer)>,
    /// The rows that were read from the front and from the back, each in the order of reading.
    pages: [Page; 2],
    page_rows: usize,
}

impl<K: Key, V: Data> Iter<'_, K, V> {
    /// The stored key and value.
    fn next_row(&mut self, from_back: bool) -> Option<(&[u8], &[u8])> {
        let near = usize::from(from_back);
        if self.pages[near].rows.is_empty() {
            call::with(|call| self.read_page(call, from_back));
        }
        let (page, [key, value, end]) = match self.pages[near].rows.pop_front() {
            Some(row) => (near, row),
            None => (1 - near, self.pages[1 - near].rows.pop_back()?),
        };
        Some(self.pages[page].bytes[key..end].split_at(value - key))
    }

    fn read_page(&mut self, call: &call::Running<'_, '_>, from_back: bool) {
        let Some((start, end)) = self.unread.take().filter(|(start, end)| start[..] < end[..])
        else {
            return;
        };
        let scan = call.reader.scan().start(&start).end(&end).expect_rows(self.page_rows);
        let mut rows = if from_back { scan.reverse() } else { scan }.rows();
        let (page, mut bytes) = (&mut self.pages[usize::from(from_back)], 0);
        page.bytes.clear();
        while let Some(row) = rows.next_row() {
            let key = page.bytes.len();
            page.bytes.extend_from_slice(&row.key[self.prefix_len..]);
            let value = page.bytes.len();
            page.bytes.extend_from_slice(row.value);
            page.rows.push_back([key, value, page.bytes.len()]);
            bytes += row.key.len() + row.value.len();
            if page.rows.len() == self.page_rows || bytes >= PAGE_BYTES {
                self.unread = match from_back {
                    true => Some((start, row.key.into())),
                    false => crate::scan::successor(row.key).map(|start| (start, end)),
                };
                break;
            }
        }
        self.page_rows = (2 * self.page_rows).min(PAGE_ROWS.1);
    }

    fn next_entry(&mut self, from_back: bool) -> Option<(K, V)> {
        let name = self.table.name;
        let (key, value) = self.next_row(from_back)?;
        let entry = read_key(name, key).and_then(|key| Ok((key, read(name, value)?)));
        call::with(|call| call.check(entry))
    }
}

impl<K: Key, V: Data> Iterator for Iter<'_, K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        self.next_entry(false)
    }
}

impl<K: Key, V: Data> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<(K, V)> {
        self.next_entry(true)
    }
}

impl<'t, K: Key, V: Data> IntoIterator for &'t Table<K, V> {
    type Item = (K, V);
    type IntoIter = Iter<'t, K, V>;

    fn into_iter(self) -> Iter<'t, K, V> {
        self.iter()
    }
}

impl KeyBytes for uuid::Uuid {
    fn encode_key(&self, bytes: &mut Vec<u8>) {
        self.as_bytes().encode_key(bytes);
    }
}

impl Key for uuid::Uuid {
    type First = Self;

    fn decode_key(bytes: &mut &[u8]) -> Option<Self> {
        Key::decode_key(bytes).map(Self::from_bytes)
    }
}
