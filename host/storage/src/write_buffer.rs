//! Collects small writes in front of RocksDB, and *spills* them into it as one sorted batch.
//!
//! Each put also rewrites its session's row and its shard's apply state. The buffer keeps only the last
//! version of a row, and sorted inserts find most of their path through a memtable's skip list in the
//! processor's cache. Nothing becomes less durable: without a write-ahead log, a memtable is not either.
//!
//! Invariants:
//! - The node's state is the buffer's rows over the database's.
//! - A spill is one atomic write of the whole buffer, and precedes every batch that bypasses the buffer. So
//!   the database alone always holds the state after some write, and so does the disk.
//! - Rows that a snapshot holds never change.
//! - Queries never wait for a database write, which may stall. They may wait while a batch is
//!   copied into the buffer, which in turn may wait for a snapshot being taken or a slot's sessions
//!   being copied.

mod batch;

use std::{
    hash::{BuildHasher, RandomState},
    mem,
    ops::Range,
    sync::{Arc, OnceLock},
};

use hashbrown::{HashTable, hash_table::Entry};
use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, WriteBatch, WriteOptions};

pub(super) use batch::{Batch, push_to};
use batch::{SmallBatch, to_write_batch};

/// The largest buffer, counting overwritten versions. A spill takes an applier about two milliseconds.
const MOST_BYTES: usize = 1 << 20;
/// Each row counts as this many bytes against the capacity, which bounds the sort before a scan.
const BYTES_PER_ROW: usize = 256;
/// The length of the key prefix that a sort compares as one integer.
const HEAD_BYTES: usize = size_of::<u128>();

/// A value that was set, or none for one that was removed.
pub(super) type Write<'a> = Option<&'a [u8]>;

/// The location of a key in a list of rows' bytes. Its value follows it.
#[derive(Clone, Copy)]
struct Place {
    /// The first bytes of the key, padded with zeros. They spare sorts and prefix searches most loads of keys.
    head: [u8; HEAD_BYTES],
    start: u32,
    key_len: u32,
    value_len: Option<u32>,
}

impl Place {
    /// Appends a row to `bytes`, which must stay within [`MOST_BYTES`].
    fn append(bytes: &mut Vec<u8>, key: &[u8], write: Write<'_>) -> Place {
        let mut head = [0; HEAD_BYTES];
        let head_len = key.len().min(head.len());
        head[..head_len].copy_from_slice(&key[..head_len]);
        let value_len = write.map(|value| value.len() as u32);
        let place = Place { head, start: bytes.len() as u32, key_len: key.len() as u32, value_len };
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(write.unwrap_or_default());
        place
    }

    fn key(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..][..self.key_len as usize]
    }

    fn write(self, bytes: &[u8]) -> Write<'_> {
        Some(&bytes[(self.start + self.key_len) as usize..][..self.value_len? as usize])
    }
}

/// The last write of each key since the last spill.
#[derive(Clone, Default)]
pub(super) struct BufferedRows {
    /// Keys and values in the order of their writes.
    bytes: Vec<u8>,
    places: HashTable<Place>,
    hasher: RandomState,
    /// The places in key order, once a scan or a spill has needed them.
    sorted: OnceLock<Vec<Place>>,
}

impl BufferedRows {
    pub(super) fn get(&self, key: &[u8]) -> Option<Write<'_>> {
        if self.places.is_empty() {
            return None;
        }
        let has_key = |place: &Place| place.key(&self.bytes) == key;
        Some(self.places.find(self.hasher.hash_one(key), has_key)?.write(&self.bytes))
    }

    /// The ranks of the rows with `start <= key < end`.
    pub(super) fn ranks(&self, start: &[u8], end: &[u8]) -> Range<usize> {
        self.rank(start)..self.rank(end)
    }

    /// The number of rows before a key.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        self.sorted().partition_point(|place| place.key(&self.bytes) < key)
    }

    /// A copy of the rows whose keys begin with `prefix`. Unlike [`ranks`](Self::ranks), it causes no spill.
    pub(super) fn with_prefix<const N: usize>(&self, prefix: [u8; N]) -> BufferedRows {
        const { assert!(N <= HEAD_BYTES) };
        let has_prefix = |place: &&Place| {
            place.head.first_chunk() == Some(&prefix) && place.key_len as usize >= N
        };
        let mut rows = BufferedRows::default();
        for place in self.places.iter().filter(has_prefix) {
            let copy =
                Place::append(&mut rows.bytes, place.key(&self.bytes), place.write(&self.bytes));
            rows.index(copy);
        }
        rows
    }

    /// The row with this rank in key order.
    pub(super) fn row(&self, rank: usize) -> (&[u8], Write<'_>) {
        let place = self.sorted()[rank];
        (place.key(&self.bytes), place.write(&self.bytes))
    }

    fn sorted(&self) -> &[Place] {
        self.sorted.get_or_init(|| {
            let mut places: Vec<Place> = self.places.iter().copied().collect();
            places.sort_unstable_by(|one, other| {
                let by_head = u128::from_be_bytes(one.head).cmp(&u128::from_be_bytes(other.head));
                by_head.then_with(|| one.key(&self.bytes).cmp(other.key(&self.bytes)))
            });
            places
        })
    }

    fn append(&mut self, batch: &SmallBatch) {
        self.sorted.take();
        let offset = self.bytes.len() as u32;
        self.bytes.extend_from_slice(&batch.bytes);
        for place in &batch.places {
            self.index(Place { start: offset + place.start, ..*place });
        }
    }

    /// Makes a row in `bytes` the last version of its key.
    fn index(&mut self, place: Place) {
        let BufferedRows { bytes, places, hasher, .. } = self;
        let key = place.key(bytes);
        let has_key = |other: &Place| other.key(bytes) == key;
        let hash = |other: &Place| hasher.hash_one(other.key(bytes));
        match places.entry(hasher.hash_one(key), has_key, hash) {
            Entry::Occupied(mut old) => *old.get_mut() = place,
            Entry::Vacant(free) => drop(free.insert(place)),
        }
    }

    fn to_batch(&self) -> WriteBatch {
        to_write_batch(&self.bytes, self.sorted(), 0)
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.places.clear();
        self.sorted.take();
    }
}

pub(super) struct WriteBuffer {
    rows: RwLock<Arc<BufferedRows>>,
    /// Held during a write or a spill.
    writing: Mutex<()>,
    options: WriteOptions,
    most_bytes: usize,
}

impl WriteBuffer {
    /// An empty buffer for up to `bytes` of keys and values.
    pub(super) fn new(bytes: usize) -> Self {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let most_bytes = bytes.min(MOST_BYTES);
        WriteBuffer { rows: RwLock::default(), writing: Mutex::default(), options, most_bytes }
    }

    /// Calls `read` with the current rows, which are not replaced meanwhile. Together with a snapshot of the
    /// database that is taken within `read`, they are one state. Writers wait for it.
    pub(super) fn read<R>(&self, read: impl FnOnce(&Arc<BufferedRows>) -> R) -> R {
        read(&self.rows.read())
    }

    /// Writes all of a batch or nothing. A [`Batch::Direct`] bypasses the buffer, and so does one that is too large.
    /// No other write or spill comes between `complete` and this write.
    pub(super) fn write(
        &self,
        db: &DB,
        mut batch: Batch,
        complete: impl FnOnce(&mut Batch),
    ) -> Result<(), rocksdb::Error> {
        let _writing = self.writing.lock();
        complete(&mut batch);
        let fits = |bytes: usize, rows: usize| bytes.max(rows * BYTES_PER_ROW) <= self.most_bytes;
        let batch = match &batch {
            Batch::Small(small) if fits(small.bytes.len(), small.places.len()) => small,
            _ => {
                self.spill_while_writing(db)?;
                return db.write_opt(mem::take(batch.bypass()), &self.options);
            }
        };
        // Rows that were read are spilled, so that each is copied and sorted at most once.
        let is_unread =
            |rows: &Arc<BufferedRows>| Arc::strong_count(rows) == 1 && rows.sorted.get().is_none();
        let has_room = |rows: &BufferedRows| {
            fits(rows.bytes.len() + batch.bytes.len(), rows.places.len() + batch.places.len())
        };
        if !self.read(|rows| is_unread(rows) && has_room(rows)) {
            self.spill_while_writing(db)?;
        }
        Arc::make_mut(&mut self.rows.write()).append(batch);
        Ok(())
    }

    /// Moves all rows into the database. They stay here if that fails.
    pub(super) fn spill(&self, db: &DB) -> Result<(), rocksdb::Error> {
        let _writing = self.writing.lock();
        self.spill_while_writing(db)
    }

    fn spill_while_writing(&self, db: &DB) -> Result<(), rocksdb::Error> {
        let Some(batch) = self.read(|rows| (!rows.places.is_empty()).then(|| rows.to_batch()))
        else {
            return Ok(());
        };
        db.write_opt(batch, &self.options)?;
        let mut rows = self.rows.write();
        match Arc::get_mut(&mut rows) {
            Some(rows) => rows.clear(),
            None => *rows = Arc::default(),
        }
        Ok(())
    }

    /// Bytes of memory that the current rows take, roughly.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.read(|rows| rows.bytes.capacity() + rows.places.allocation_size()) as u64
    }
}

#[cfg(test)]
mod tests;
