//! Reading a fixed state of the database.
//!
//! RocksDB's snapshots and iterators borrow the database; a plugin's storage
//! must own what it reads. These types keep the database alive beside them.
#![allow(unsafe_code)]

use std::{mem, ops::Deref, sync::Arc};

use raft_kv_topology::{ApplyState, ShardRecord, Slot};
use raft_lite::GroupId;
use rocksdb::{DBPinnableSlice, DBRawIterator, ReadOptions, Snapshot};

use super::{
    db::{Storage, StorageError, stop_counting},
    keys,
    overlay::{RowSink, ScanBounds},
    row_cache::{CachedRow, Moment},
};

/// Removed rows that a hasty scan passes at a time: some hundred microseconds.
const MOST_SKIPPED: u64 = 10_000;

/// A value that a query has read.
enum Found<'a> {
    Cached(CachedRow),
    Stored(DBPinnableSlice<'a>),
}

impl Deref for Found<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Found::Cached(row) => row,
            Found::Stored(value) => value,
        }
    }
}

/// Reads a key through the cache of rows. `before` was noted before the state that `options` read was fixed.
fn find<'a>(
    storage: &'a Storage,
    key: &[u8],
    options: &ReadOptions,
    before: Moment,
) -> Result<Option<Found<'a>>, StorageError> {
    if let Some(row) = storage.rows.get(key, before) {
        return Ok(Some(Found::Cached(row)));
    }
    let value = storage.db.get_pinned_opt(key, options)?;
    if let Some(value) = &value {
        storage.rows.offer(key, value, before);
    }
    Ok(value.map(Found::Stored))
}

/// The state of the database at one moment.
pub struct OwnedSnapshot {
    /// Reads from the snapshot.
    options: ReadOptions,
    // Declared before `storage`, so dropped before it.
    snapshot: Snapshot<'static>,
    /// Noted before the snapshot was taken.
    before: Moment,
    storage: Arc<Storage>,
}

impl OwnedSnapshot {
    /// The state now.
    pub fn new(storage: Arc<Storage>) -> Self {
        stop_counting();
        let before = storage.rows.now();
        let snapshot = storage.db.snapshot();
        // SAFETY: the snapshot borrows the database within `storage`, which lives
        // behind an `Arc` that this value holds for as long as the snapshot, and
        // so neither moves nor is dropped before it.
        let snapshot = unsafe { mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        let mut options = ReadOptions::default();
        options.set_snapshot(&snapshot);
        OwnedSnapshot { options, snapshot, before, storage }
    }
}

impl OwnedSnapshot {
    /// How far a group's replica had got.
    pub fn apply_state(&self, group: GroupId) -> Result<ApplyState, StorageError> {
        self.storage.read_apply_state(group, &self.options)
    }

    /// The joined rows of the cluster's own group, if this node had a replica of it.
    pub fn meta(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        self.storage.read_meta(options)
    }

    /// A group's replica as it was on record.
    pub fn record(&self, group: GroupId) -> Result<Option<ShardRecord>, StorageError> {
        let found = self.storage.db.get_pinned_opt(keys::record_key(group), &self.options)?;
        let decode = |bytes: DBPinnableSlice<'_>| ShardRecord::decode(&bytes);
        found.map(decode).transpose().map_err(|reason| StorageError::Damaged { group, reason })
    }

    /// Offers the plugin's keys and values in a slot from a key on, in order, until `row` breaks. The
    /// blocks that it reads do not displace others from the cache.
    pub fn scan_uncached(
        &self,
        slot: Slot,
        from: &[u8],
        row: &mut RowSink<'_>,
    ) -> Result<(), StorageError> {
        stop_counting();
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        options.set_iterate_upper_bound(keys::data_end(slot));
        options.fill_cache(false);
        let mut iterator = self.storage.db.raw_iterator_opt(options);
        iterator.seek(keys::data_key(slot, from));
        while let Some((key, value)) = iterator.item() {
            if row(&key[keys::DATA_PREFIX_LEN..], value).is_break() {
                break;
            }
            iterator.next();
        }
        Ok(iterator.status()?)
    }

    /// The database below.
    pub(super) fn storage(&self) -> &Storage {
        &self.storage
    }
}

/// A snapshot that is taken only when a second key is read. One key is read atomically without it, and
/// taking and releasing a snapshot both lock the database's mutex.
pub struct LazySnapshot {
    // Declared before `storage`, so dropped before it.
    first: Option<FirstRead>,
    /// The stored key of `first`, kept for its allocation.
    key: Vec<u8>,
    options: ReadOptions,
    storage: Arc<Storage>,
}

struct FirstRead {
    value: Option<Found<'static>>,
    /// The database's sequence number before the read.
    sequence: u64,
}

impl LazySnapshot {
    /// Nothing is read yet.
    pub fn new(storage: Arc<Storage>) -> Self {
        LazySnapshot { first: None, key: Vec::new(), options: ReadOptions::default(), storage }
    }

    /// Calls `read` with the value of a plugin's key, which is the same each time. Returns false instead
    /// if another key was read before: that requires [`take`](Self::take).
    pub fn try_get(
        &mut self,
        slot: Slot,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>),
    ) -> Result<bool, StorageError> {
        let prefix = keys::data_prefix(slot);
        if let Some(first) = &self.first {
            let is_same = self.key.strip_prefix(prefix.as_slice()) == Some(key);
            if is_same {
                read(first.value.as_deref());
            }
            return Ok(is_same);
        }
        self.key.clear();
        self.key.extend_from_slice(&prefix);
        self.key.extend_from_slice(key);
        stop_counting();
        let sequence = self.storage.db.latest_sequence_number();
        let value = find(&self.storage, &self.key, &self.options, self.storage.rows.now())?;
        read(value.as_deref());
        // SAFETY: the value borrows the database within `storage`, which lives behind an
        // `Arc` that `self` holds for as long as the value.
        let value = unsafe { mem::transmute::<Option<Found<'_>>, Option<Found<'static>>>(value) };
        self.first = Some(FirstRead { value, sequence });
        Ok(true)
    }

    /// The state now, or none if the key that was read has another value in it.
    pub fn take(&self) -> Result<Option<OwnedSnapshot>, StorageError> {
        let snapshot = OwnedSnapshot::new(Arc::clone(&self.storage));
        let db = &self.storage.db;
        if let Some(first) = &self.first
            && first.sequence != db.latest_sequence_number()
        {
            let now = db.get_pinned_opt(&self.key, &snapshot.options)?;
            if now.as_deref() != first.value.as_deref() {
                return Ok(None);
            }
        }
        Ok(Some(snapshot))
    }

    /// Forgets the key that was read, and releases its value.
    pub fn reset(&mut self) {
        self.first = None;
    }
}

/// Where reads go: the latest state, or a snapshot.
#[derive(Clone)]
pub enum ReadView {
    /// Whatever was written last. For those who are the only writers of what
    /// they read.
    Latest(Arc<Storage>),
    /// The state at one moment.
    Snapshot(Arc<OwnedSnapshot>),
    /// The same. A scan that has to pass many removed rows is given up
    /// ([`StorageError::is_incomplete`]).
    Hasty(Arc<OwnedSnapshot>),
}

impl ReadView {
    /// Calls `read` with the value stored under a key, or with none.
    pub(super) fn get<R>(
        &self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        match self {
            ReadView::Latest(storage) => storage.get(key, read),
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => {
                let value = find(&snapshot.storage, key, &snapshot.options, snapshot.before)?;
                Ok(read(value.as_deref()))
            }
        }
    }

    /// An iterator over the stored keys within `bounds`.
    pub(super) fn iterate(&self, bounds: &ScanBounds) -> OwnedIterator {
        self.iterate_skipping(bounds, matches!(self, ReadView::Hasty(_)).then_some(MOST_SKIPPED))
    }

    /// The same. It gives up at a step that has to pass more than `most` removed rows.
    pub(super) fn iterate_skipping(&self, bounds: &ScanBounds, most: Option<u64>) -> OwnedIterator {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(bounds.start.as_slice());
        options.set_iterate_upper_bound(bounds.end.as_slice());
        if let Some(most) = most {
            options.set_max_skippable_internal_keys(most);
        }
        let (storage, snapshot) = match self {
            ReadView::Latest(storage) => (storage, None),
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => {
                options.set_snapshot(&snapshot.snapshot);
                (&snapshot.storage, Some(Arc::clone(snapshot)))
            }
        };
        let iterator = storage.db.raw_iterator_opt(options);
        // SAFETY: the iterator borrows the database within `storage`, which lives
        // behind an `Arc` that the returned value holds for as long as it. The
        // snapshot, if any, is kept alive in the same way.
        let iterator =
            unsafe { mem::transmute::<DBRawIterator<'_>, DBRawIterator<'static>>(iterator) };
        let mut iterator = OwnedIterator {
            iterator,
            reverse: bounds.reverse,
            _snapshot: snapshot,
            _storage: Arc::clone(storage),
        };
        iterator.rewind();
        iterator
    }

    /// Offers the rows within `bounds`, in order, until `row` breaks.
    pub fn scan(&self, bounds: &ScanBounds, row: &mut RowSink<'_>) -> Result<(), StorageError> {
        let mut iterator = self.iterate(bounds);
        while let Some((key, value)) = iterator.row()? {
            if row(key, value).is_break() {
                break;
            }
            iterator.advance();
        }
        Ok(())
    }
}

/// An iterator over stored keys, in either direction.
pub struct OwnedIterator {
    // Declared before what it borrows from, so dropped before it.
    iterator: DBRawIterator<'static>,
    reverse: bool,
    _snapshot: Option<Arc<OwnedSnapshot>>,
    _storage: Arc<Storage>,
}

/// A stored key and its value.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

impl OwnedIterator {
    fn rewind(&mut self) {
        if self.reverse {
            self.iterator.seek_to_last();
        } else {
            self.iterator.seek_to_first();
        }
    }

    /// The row the iterator stands at, if any is left.
    pub(super) fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        match self.iterator.item() {
            Some(row) => Ok(Some(row)),
            None => {
                self.iterator.status()?;
                Ok(None)
            }
        }
    }

    /// The key of that row; none also after an error.
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.iterator.key()
    }

    /// Whether the last step had to pass too many removed rows.
    pub(super) fn has_given_up(&self) -> bool {
        !self.iterator.valid() && self.row().is_err_and(|error| error.is_incomplete())
    }

    pub(super) fn advance(&mut self) {
        if self.reverse {
            self.iterator.prev();
        } else {
            self.iterator.next();
        }
    }
}
