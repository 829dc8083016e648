//! Reading a fixed state of the database.
//!
//! RocksDB's snapshots and iterators borrow the database; a plugin's storage
//! must own what it reads. These types keep the database alive beside them.
#![allow(unsafe_code)]

use std::{
    mem,
    ops::Deref,
    sync::{Arc, OnceLock},
    time::Duration,
};

use raft_kv_topology::{ApplyState, ShardRecord, Slot};
use raft_lite::GroupId;
use rocksdb::{DBPinnableSlice, ReadOptions, Snapshot};

use super::{
    db::{Storage, StorageError, decode_apply_state, stop_counting},
    iterator::{Row, RowIterator, bounded},
    keys::{self, SessionKey},
    overlay::{RowSink, ScanBounds},
    row_cache::{CachedRow, Moment},
    write_buffer::{BufferedRows, Write},
};

/// Tombstones that a hasty scan may skip in one step: a few hundred microseconds.
const MOST_SKIPPED: u64 = 10_000;

/// A value that was read.
pub(super) enum Found<'a> {
    Cached(CachedRow),
    Buffered(Vec<u8>),
    Stored(DBPinnableSlice<'a>),
}

impl Found<'_> {
    pub(super) fn buffered(write: Write<'_>) -> Option<Self> {
        write.map(|value| Found::Buffered(value.to_vec()))
    }
}

impl Deref for Found<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Found::Cached(row) => row,
            Found::Buffered(value) => value,
            Found::Stored(value) => value,
        }
    }
}

/// Reads a key through the cache of rows. `before` was noted before the state that `find` reads was fixed.
fn through_cache<'a>(
    storage: &Storage,
    key: &[u8],
    before: Moment,
    find: impl FnOnce() -> Result<Option<Found<'a>>, StorageError>,
) -> Result<Option<Found<'a>>, StorageError> {
    if let Some(row) = storage.rows.get(key, before) {
        storage.disk_waits.note_read(Duration::ZERO);
        return Ok(row.exists.then_some(Found::Cached(row)));
    }
    let value = storage.disk_waits.timed(find)?;
    storage.rows.offer(key, value.as_deref(), before);
    Ok(value)
}

/// The state of the database at one moment.
pub struct OwnedSnapshot {
    /// Reads from the snapshot.
    options: ReadOptions,
    // Declared before `storage`, so dropped before it.
    snapshot: Snapshot<'static>,
    /// The rows that were buffered over `snapshot`.
    buffered: Arc<BufferedRows>,
    /// Noted before the snapshot was taken.
    pub(super) before: Moment,
    pin: OnceLock<FilePin>,
    storage: Arc<Storage>,
}

/// Keeps [`Storage::wipe`] from deleting whole files, which would ignore snapshots.
struct FilePin {
    storage: Arc<Storage>,
    is_of_scan: bool,
}

impl FilePin {
    fn new(storage: &Arc<Storage>, is_of_scan: bool) -> Self {
        storage.ledger.lock().pin(is_of_scan);
        FilePin { storage: Arc::clone(storage), is_of_scan }
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        self.storage.ledger.lock().unpin(self.is_of_scan);
    }
}

impl OwnedSnapshot {
    /// The state now.
    pub fn new(storage: Arc<Storage>) -> Self {
        stop_counting();
        let before = storage.rows.now();
        let (buffered, snapshot) =
            storage.buffer.read(|rows| (Arc::clone(rows), storage.db.snapshot()));
        // SAFETY: the snapshot borrows the database within `storage`, which lives
        // behind an `Arc` that this value holds for as long as the snapshot, and
        // so neither moves nor is dropped before it.
        let snapshot = unsafe { mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        let mut options = ReadOptions::default();
        options.set_snapshot(&snapshot);
        OwnedSnapshot { options, snapshot, buffered, before, pin: OnceLock::new(), storage }
    }

    /// The state now. It keeps the rows of its replicas even if they are removed or lose slots.
    pub fn pinned(storage: Arc<Storage>) -> Self {
        let pin = OnceLock::from(FilePin::new(&storage, false));
        OwnedSnapshot { pin, ..Self::new(storage) }
    }

    /// Pins it for the rest of a scan, unless `is_whole` then finds that it may have lost rows already.
    pub fn pin_for_scan(&self, is_whole: impl FnOnce() -> bool) {
        if !self.is_pinned() {
            let pin = FilePin::new(&self.storage, true);
            if is_whole() {
                self.pin.get_or_init(|| pin);
            }
        }
    }

    /// Whether it keeps the rows of replicas that are removed.
    pub fn is_pinned(&self) -> bool {
        self.pin.get().is_some()
    }

    /// The value of a stored key.
    fn find(&self, key: &[u8]) -> Result<Option<Found<'_>>, StorageError> {
        through_cache(&self.storage, key, self.before, || match self.buffered.get(key) {
            Some(write) => Ok(Found::buffered(write)),
            None => Ok(self.storage.db.get_pinned_opt(key, &self.options)?.map(Found::Stored)),
        })
    }

    /// Iterates within `bounds`, which `options` must have as well.
    pub(super) fn iterate(&self, bounds: &ScanBounds, mut options: ReadOptions) -> RowIterator<'_> {
        options.set_snapshot(&self.snapshot);
        RowIterator::new(self.storage.db.raw_iterator_opt(options), Some(&self.buffered), bounds)
    }

    /// The apply state of a group's replica in this snapshot.
    pub fn apply_state(&self, group: GroupId) -> Result<ApplyState, StorageError> {
        decode_apply_state(group, self.find(&keys::applied_key(group))?.as_deref())
    }

    /// The concatenated rows of the meta state, if this node had a meta replica.
    pub fn meta(&self) -> Result<Option<Vec<u8>>, StorageError> {
        self.storage.read_meta(Some(&self.snapshot))
    }

    /// The record of a group's replica in this snapshot.
    pub fn record(&self, group: GroupId) -> Result<Option<ShardRecord>, StorageError> {
        let found = self.find(&keys::record_key(group))?;
        let decode = |bytes: Found<'_>| ShardRecord::decode(&bytes);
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
        let bounds = ScanBounds::new(slot, from, None, false);
        let mut options = bounded([&bounds.start, &bounds.end]);
        options.fill_cache(false);
        let mut iterator = self.iterate(&bounds, options);
        while let Some((key, value)) = iterator.row()? {
            if row(&key[keys::DATA_PREFIX_LEN..], value).is_break() {
                break;
            }
            iterator.advance();
        }
        Ok(())
    }

    pub(super) fn storage(&self) -> &Storage {
        &self.storage
    }
}

/// A snapshot that is taken only when a second key is read. One key is read atomically without it, and
/// taking and releasing a snapshot both lock the database's mutex.
pub struct LazySnapshot {
    // Declared before `storage`, so dropped before it.
    /// The value of the key that was read, once one was.
    first: Option<Option<Found<'static>>>,
    /// The stored key of `first`, kept for its allocation.
    key: Vec<u8>,
    storage: Arc<Storage>,
}

impl LazySnapshot {
    /// Nothing is read yet.
    pub fn new(storage: Arc<Storage>) -> Self {
        LazySnapshot { first: None, key: Vec::new(), storage }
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
                read(first.as_deref());
            }
            return Ok(is_same);
        }
        self.key.clear();
        self.key.extend_from_slice(&prefix);
        self.key.extend_from_slice(key);
        stop_counting();
        let (storage, now) = (&self.storage, self.storage.rows.now());
        let value = through_cache(storage, &self.key, now, || storage.find(&self.key))?;
        read(value.as_deref());
        // SAFETY: the value borrows the database within `storage`, which lives behind an
        // `Arc` that `self` holds for as long as the value.
        let value = unsafe { mem::transmute::<Option<Found<'_>>, Option<Found<'static>>>(value) };
        self.first = Some(value);
        Ok(true)
    }

    /// The state now, or none if the key that was read has another value in it.
    pub fn take(&self) -> Result<Option<OwnedSnapshot>, StorageError> {
        let snapshot = OwnedSnapshot::new(Arc::clone(&self.storage));
        if let Some(first) = &self.first
            && snapshot.find(&self.key)?.as_deref() != first.as_deref()
        {
            return Ok(None);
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
    /// The latest state, for callers that are the only writer of the rows they read. A scan spills
    /// the write buffer, and so may block like a write.
    Latest(Arc<Storage>),
    /// The state at one moment.
    Snapshot(Arc<OwnedSnapshot>),
    /// A snapshot whose scans abort after many tombstones ([`StorageError::is_incomplete`]).
    Hasty(Arc<OwnedSnapshot>),
}

impl ReadView {
    pub(super) fn storage(&self) -> &Storage {
        match self {
            ReadView::Latest(storage) => storage,
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => &snapshot.storage,
        }
    }

    /// Calls `read` with the value stored under a key, or with none.
    pub(super) fn get<R>(
        &self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        match self {
            ReadView::Latest(storage) if keys::is_data(key) => {
                let now = storage.rows.now();
                if let Some(row) = storage.rows.get(key, now) {
                    return Ok(read(row.exists.then_some(&*row)));
                }
                let found = storage.find(key)?;
                // A buffered row is cheap to read, and likely to change again.
                if !matches!(found, Some(Found::Buffered(_))) {
                    storage.rows.offer(key, found.as_deref(), now);
                }
                Ok(read(found.as_deref()))
            }
            ReadView::Latest(storage) => storage.get(key, read),
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => {
                Ok(read(snapshot.find(key)?.as_deref()))
            }
        }
    }

    /// Notes the time that this thread has just spent in a scan, which may have waited for the disk.
    pub(super) fn note_scan(&self, time: Duration) {
        if let ReadView::Hasty(snapshot) = self {
            snapshot.storage.disk_waits.note_read(time);
        }
    }

    /// Spills what was written so far, if this is the latest state. Its iterators read only the database,
    /// because the gaps that bound a command's scans must count every tombstone.
    pub(super) fn prepare_scan(&self) -> Result<(), StorageError> {
        match self {
            ReadView::Latest(storage) => storage.spill(),
            ReadView::Snapshot(_) | ReadView::Hasty(_) => Ok(()),
        }
    }

    /// An iterator over the stored keys within `bounds`. [`prepare_scan`](Self::prepare_scan) must have been
    /// called since the last write to them.
    pub(super) fn iterate(&self, bounds: &ScanBounds) -> OwnedIterator {
        self.iterate_skipping(bounds, matches!(self, ReadView::Hasty(_)).then_some(MOST_SKIPPED))
    }

    /// The same. It gives up at a step that has to pass more than `most` of the database's tombstones.
    pub(super) fn iterate_skipping(&self, bounds: &ScanBounds, most: Option<u64>) -> OwnedIterator {
        let mut options = bounded([&bounds.start, &bounds.end]);
        if let Some(most) = most {
            options.set_max_skippable_internal_keys(most);
        }
        let rows = match self {
            ReadView::Latest(storage) => {
                RowIterator::new(storage.db.raw_iterator_opt(options), None, bounds)
            }
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => {
                snapshot.iterate(bounds, options)
            }
        };
        // SAFETY: the iterator borrows the database and the snapshot, if any. Both live behind
        // the `Arc` in this view, and the returned value holds a clone of it for as long as the iterator.
        let rows = unsafe { mem::transmute::<RowIterator<'_>, RowIterator<'static>>(rows) };
        OwnedIterator { rows, _view: self.clone() }
    }

    /// Offers the rows of a slot's sessions, from one on, until `row` breaks. A key is the session, big endian.
    pub fn scan_sessions(
        &self,
        from: SessionKey,
        row: &mut RowSink<'_>,
    ) -> Result<(), StorageError> {
        let bounds = ScanBounds::sessions(from);
        self.scan(&bounds, &mut |key, value| row(&key[keys::DATA_PREFIX_LEN..], value))
    }

    /// An outcome that is stored separately from its session's row.
    pub fn outcome(
        &self,
        session: SessionKey,
        sequence: u64,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.get(&keys::outcome_key(session, sequence), |outcome| outcome.map(<[u8]>::to_vec))
    }

    /// Offers the rows within `bounds`, in order, until `row` breaks.
    pub fn scan(&self, bounds: &ScanBounds, row: &mut RowSink<'_>) -> Result<(), StorageError> {
        self.prepare_scan()?;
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
pub(super) struct OwnedIterator {
    // Declared before what it borrows from, so dropped before it.
    rows: RowIterator<'static>,
    _view: ReadView,
}

/// See [`RowIterator`].
impl OwnedIterator {
    pub(super) fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        self.rows.row()
    }

    pub(super) fn key(&self) -> Option<&[u8]> {
        self.rows.key()
    }

    pub(super) fn has_given_up(&self) -> bool {
        self.rows.has_given_up()
    }

    pub(super) fn advance(&mut self) {
        self.rows.advance();
    }
}
