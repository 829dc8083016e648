//! RocksDB, as this program uses it: one column family, no write-ahead log.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    path::Path,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use parking_lot::Mutex;
use raft_kv_topology::{ApplyState, ShardRecord, SlotRange};
use raft_lite::{GroupId, ReplicaId};
use rocksdb::{
    DB, ErrorKind, FlushOptions, Options, ReadOptions, ReadTier, Snapshot,
    perf::{PerfStatsLevel, set_perf_stats},
};

use super::{
    blobs::{Shares, Votes},
    disk_waits::DiskWaits,
    flushes::Flushes,
    garbage::Ledger,
    health::{Failure, SlowWrites},
    history::{EventWriter, History, Rebuild},
    iterator::{RowIterator, bounded},
    key_index::KeyIndexes,
    keys::{self, DATA_PREFIX_LEN, SessionKey},
    options::StorageOptions,
    overlay::ScanBounds,
    row_cache::{Reach, RowCache},
    tombstones::Litter,
    view::Found,
    write_buffer::{Batch, WriteBuffer},
    write_set::WriteSet,
};

/// The failure of the node's storage. It stops the replica it hits, and a [`Failure`] the node.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The database can not be opened.
    #[error("cannot open the database in {path}: {source}")]
    Open {
        /// Its folder.
        path: String,
        source: rocksdb::Error,
    },
    /// A read or write failed.
    #[error("the database failed: {0}")]
    Database(#[from] rocksdb::Error),
    /// A session row is corrupt.
    #[error("the record of a client's session is damaged: {0}")]
    Session(String),
    /// A slot's wake time is corrupt.
    #[error("the wake time of slot {0} is damaged")]
    WakeTime(u32),
    /// A file of a snapshot can not be written or read.
    #[error("cannot use the file {path}: {source}")]
    File { path: String, source: std::io::Error },
    /// A group's record is corrupt.
    #[error("the record of group {group} is damaged: {reason}")]
    Damaged { group: GroupId, reason: String },
    /// History lacks a state, or cannot go on yet. This stops no replica.
    #[error("{0}")]
    History(String),
}

impl StorageError {
    /// Whether a read was aborted for skipping too many tombstones.
    pub fn is_incomplete(&self) -> bool {
        matches!(self, StorageError::Database(error) if error.kind() == ErrorKind::Incomplete)
    }
}

/// A callback for each row.
pub(super) type EachRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError> + 'a;

/// The node's database.
pub struct Storage {
    /// The state is `buffer` over `db`. It changes only within [`RowCache::change`].
    pub(super) db: DB,
    /// Holds only rows that commands write, so that all others can be read from `db` alone.
    pub(super) buffer: WriteBuffer,
    pub(super) rows: RowCache,
    pub(super) options: Options,
    read_options: ReadOptions,
    flushes: Flushes<rocksdb::Error>,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) settings: StorageOptions,
    pub(super) shares: Mutex<Shares>,
    pub(super) votes: Mutex<Votes>,
    pub(super) is_collecting: AtomicBool,
    pub(super) slow_writes: SlowWrites,
    pub(super) indexes: KeyIndexes,
    pub(super) litter: Litter,
    pub(super) disk_waits: DiskWaits,
    pub(super) failure: OnceLock<Failure>,
    pub(super) history: History,
    /// Set in a scratch database, whose folder stays until this is dropped: after `db`.
    pub(super) rebuild: Option<Arc<Rebuild>>,
}

impl Storage {
    /// Opens the database in `path`, making it if there is none.
    pub fn open(path: &Path, settings: StorageOptions) -> Result<Self, StorageError> {
        let options = settings.for_rocksdb();
        let storage = Self::opened(DB::open(&options, path), path, options, settings)?;
        storage.load_shares()?;
        storage.note_stored_tombstones();
        Ok(storage)
    }

    /// Opens the database in `path` without changing any of its files; writes fail.
    pub fn open_read_only(path: &Path) -> Result<Self, StorageError> {
        let usual = StorageOptions::default();
        let mut options = usual.for_rocksdb();
        options.create_if_missing(false);
        let no_memory = StorageOptions { memtable_bytes: 0, block_cache_bytes: 0, ..usual };
        Self::opened(DB::open_for_read_only(&options, path, false), path, options, no_memory)
    }

    pub(super) fn opened(
        db: Result<DB, rocksdb::Error>,
        path: &Path,
        options: Options,
        settings: StorageOptions,
    ) -> Result<Self, StorageError> {
        let db =
            db.map_err(|source| StorageError::Open { path: path.display().to_string(), source })?;
        Ok(Storage {
            db,
            buffer: WriteBuffer::new(settings.memtable_bytes / 16),
            rows: RowCache::new(settings.block_cache_bytes / 8),
            options,
            read_options: ReadOptions::default(),
            flushes: Flushes::new(),
            ledger: Mutex::new(Ledger::new()),
            settings,
            shares: Mutex::default(),
            votes: Mutex::default(),
            is_collecting: AtomicBool::new(false),
            slow_writes: SlowWrites::default(),
            indexes: KeyIndexes::default(),
            litter: Litter::default(),
            disk_waits: DiskWaits::default(),
            failure: OnceLock::new(),
            history: History::new(path, &settings),
            rebuild: None,
        })
    }

    /// The earlier states of this database.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The latest value of a stored key. A row leaves the buffer only once the database has it.
    pub(super) fn find(&self, key: &[u8]) -> Result<Option<Found<'_>>, StorageError> {
        match self.buffer.read(|rows| rows.get(key).map(Found::buffered)) {
            Some(value) => Ok(value),
            None => Ok(self.db.get_pinned_opt(key, &self.read_options)?.map(Found::Stored)),
        }
    }

    /// Calls `read` with the value stored under a key, or with none.
    pub(super) fn get<R>(
        &self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        Ok(read(self.find(key)?.as_deref()))
    }

    /// Writes everything in `writes`, or nothing.
    pub fn write(&self, writes: WriteSet) -> Result<(), StorageError> {
        self.write_with_events(writes, |_| {})
    }

    /// [`Storage::write`]. If the journal takes the write, `events` appends a payload for [`crate::EventRecords`].
    /// Other writes wait for that.
    pub fn write_with_events(
        &self,
        writes: WriteSet,
        events: impl FnOnce(&mut EventWriter<'_>),
    ) -> Result<(), StorageError> {
        stop_counting();
        let WriteSet { batch, keys, data_keys, deletes, sizable, samples, .. } = writes;
        let deleted = deletes.map(|deletes| self.measure(&deletes));
        let reach = keys.reach(batch.len());
        let complete = |batch: &mut Batch| {
            self.history.note_write(batch, events);
            self.indexes.follow(&data_keys, batch);
        };
        let write = || self.slow_writes.timed(|| self.buffer.write(&self.db, batch, complete));
        self.watched(self.rows.change(reach, write))
            .inspect_err(|_| self.history.note_refused())?;
        if let Some(deleted) = deleted {
            self.note_deleted(deleted);
        }
        if !sizable.is_empty() {
            let mut shares = self.shares.lock();
            let blob_bytes = shares.blob_bytes;
            for row in sizable.iter().filter(|row| row.value_bytes >= blob_bytes) {
                shares.note_put(row.slot, row.bytes);
            }
        }
        if !samples.is_empty() && self.settings.blob_bytes.is_none() {
            self.votes.lock().add(&samples);
        }
        Ok(())
    }

    /// Moves the buffered rows into the database. Like a write, this may wait for compactions.
    pub(super) fn spill(&self) -> Result<(), StorageError> {
        Ok(self.watched(self.buffer.spill(&self.db))?)
    }

    /// Flushes all writes so far to disk. Concurrent callers share a flush, and its error.
    pub fn flush(&self) -> Result<(), StorageError> {
        self.spill()?;
        let flush = || {
            self.history.before_flush();
            self.db.flush()
        };
        Ok(self.watched(self.flushes.share(flush))?)
    }

    /// The number of flushes that [`Storage::flush`] has begun.
    pub fn flushes(&self) -> u64 {
        self.flushes.begun()
    }

    /// Starts a flush without waiting for it.
    pub fn start_flush(&self) -> Result<(), StorageError> {
        self.spill()?;
        self.history.before_flush();
        let mut options = FlushOptions::default();
        options.set_wait(false);
        Ok(self.watched(self.db.flush_opt(&options))?)
    }

    /// All replica records, ordered by group.
    pub fn records(&self) -> Result<Vec<ShardRecord>, StorageError> {
        let mut records = Vec::new();
        self.each(bounded(keys::record_bounds()), &mut |key, value| {
            let record = ShardRecord::decode(value).map_err(|reason| {
                let group = keys::group_of(key).unwrap_or_default();
                StorageError::Damaged { group, reason }
            })?;
            records.push(record);
            Ok(())
        })?;
        Ok(records)
    }

    /// The newest replica of each group that was removed from this node.
    pub fn tombstones(&self) -> Result<BTreeMap<GroupId, ReplicaId>, StorageError> {
        let mut tombstones = BTreeMap::new();
        self.each(bounded(keys::tombstone_bounds()), &mut |key, value| {
            let group = keys::group_of(key).unwrap_or_default();
            let replica = value.try_into().map(u64::from_le_bytes);
            let strange =
                |_| StorageError::Damaged { group, reason: "of a removed replica".into() };
            tombstones.insert(group, ReplicaId(replica.map_err(strange)?));
            Ok(())
        })?;
        Ok(tombstones)
    }

    /// Whether the cluster's initial shards were ever created here.
    pub fn is_founded(&self) -> Result<bool, StorageError> {
        self.get(&keys::founded_key(), |value| value.is_some())
    }

    /// The concatenated rows of the meta state, if this node has a meta replica.
    pub fn meta(&self) -> Result<Option<Vec<u8>>, StorageError> {
        self.read_meta(None)
    }

    pub(super) fn read_meta(
        &self,
        snapshot: Option<&Snapshot<'_>>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut options = bounded(keys::meta_bounds());
        if let Some(snapshot) = snapshot {
            options.set_snapshot(snapshot);
        }
        let mut joined: Option<Vec<u8>> = None;
        self.each(options, &mut |_, value| {
            joined.get_or_insert_default().extend_from_slice(value);
            Ok(())
        })?;
        Ok(joined)
    }

    /// Bytes that the rows of these slots take up on disk, roughly.
    pub fn approximate_bytes(&self, slots: &[SlotRange]) -> u64 {
        let bounds: Vec<[[u8; 2]; 2]> = slots.iter().map(|r| keys::range_bounds(*r)).collect();
        let ranges: Vec<rocksdb::Range<'_>> =
            bounds.iter().map(|[low, high]| rocksdb::Range::new(low, high)).collect();
        let in_tables: u64 = self.db.get_approximate_sizes(&ranges).into_iter().sum();
        let shares = self.shares.lock();
        let (share, all) = (shares.of(slots).unwrap_or_default(), shares.large_bytes());
        drop(shares);
        if share.large == 0 || !self.has_blob_files() {
            return in_tables;
        }
        // Shares are uncompressed, and include memtables.
        let large = (share.large as f64 * (self.live_bytes() as f64 / all as f64).min(1.0)) as u64;
        // The tables of a snapshot hold their large values themselves, until they are compacted.
        in_tables.max(in_tables.min(share.small.unwrap_or(u64::MAX)) + large)
    }

    /// Calls `row` with each row of the database within the bounds of `options`, in order.
    pub(super) fn each(
        &self,
        options: ReadOptions,
        row: &mut EachRow<'_>,
    ) -> Result<(), StorageError> {
        let mut iterator = self.db.raw_iterator_opt(options);
        iterator.seek_to_first();
        while let Some((key, value)) = iterator.item() {
            row(key, value)?;
            iterator.next();
        }
        Ok(iterator.status()?)
    }

    /// Removes all rows of these slots. Their owner's record must already be durably removed: whole
    /// files are deleted first, including tombstones, so older rows can reappear.
    pub fn wipe(&self, ranges: &[SlotRange]) -> Result<(), StorageError> {
        let mut writes = WriteSet::new();
        // Only a compaction counts blobs as garbage, so the tables that refer to some have to wait for one.
        let has_shares = self.shares.lock().of(ranges).is_some();
        let has_blobs = has_shares && self.has_blob_files();
        // A snapshot that is pinned after this check has no record of these slots.
        let keeps_files = has_blobs || self.ledger.lock().has_pins();
        // Unlinking gigabytes takes seconds, and other shards wait for this thread. An iterator keeps the files,
        // and leaves them to a background thread when it is dropped.
        let _files = self.db.raw_iterator();
        self.rows.change(Reach::Everything, || {
            for range in ranges.iter().filter(|range| range.start < range.end) {
                let [low, high] = keys::range_bounds(*range);
                if !keeps_files {
                    self.db.delete_file_in_range(low, high)?;
                }
                writes.delete_range(&low, &high);
            }
            self.write(writes)
        })
    }

    /// The apply state of a group's replica.
    pub fn apply_state(&self, group: GroupId) -> Result<ApplyState, StorageError> {
        decode_apply_state(group, self.find(&keys::applied_key(group))?.as_deref())
    }

    /// The flushed apply state of a group's replica, which would survive a crash.
    pub fn persisted_apply_state(&self, group: GroupId) -> Result<ApplyState, StorageError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let stored = self.db.get_pinned_opt(keys::applied_key(group), &options)?;
        decode_apply_state(group, stored.as_deref())
    }

    /// Calls `read` with a session's row in a slot, or with none.
    pub fn session<R>(
        &self,
        session: SessionKey,
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        self.get(&keys::session_key(session), read)
    }

    /// Calls `read` with a command's separately stored outcome, or with `None`.
    pub fn outcome<R>(
        &self,
        session: SessionKey,
        sequence: u64,
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        self.get(&keys::outcome_key(session, sequence), read)
    }

    /// Calls `read` with each session in a slot and its row, from one on, until it breaks. The caller must
    /// be the slot's only writer.
    pub fn sessions(
        &self,
        from: SessionKey,
        read: &mut dyn FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let (bounds, space) = (ScanBounds::sessions(from), keys::session_prefix(from.0));
        // In this order, because a row leaves the buffer only once the database has it.
        let buffered = Arc::new(self.buffer.read(|rows| rows.with_prefix(space)));
        let stored = self.db.raw_iterator_opt(bounded([&bounds.start, &bounds.end]));
        let mut rows = RowIterator::new(stored, Some(&buffered), &bounds);
        while let Some((key, row)) = rows.row()? {
            let session = key.get(DATA_PREFIX_LEN..).and_then(|session| session.try_into().ok());
            let strange = || StorageError::Session("its key is too short".to_owned());
            if read(u64::from_be_bytes(session.ok_or_else(strange)?), row).is_break() {
                break;
            }
            rows.advance();
        }
        Ok(())
    }

    /// A property of RocksDB's, as a number.
    pub(super) fn property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    pub(super) fn files_at_level(&self, level: u32) -> u64 {
        let files = self.db.property_value(format!("rocksdb.num-files-at-level{level}").as_str());
        files.ok().flatten().and_then(|files| files.parse().ok()).unwrap_or(0)
    }

    /// Bytes in the memtables, which flushes will write to the disk.
    pub fn unflushed_bytes(&self) -> u64 {
        self.property("rocksdb.cur-size-all-mem-tables")
    }

    /// Bytes of memory in the write buffer, the memtables and the caches of blocks and rows.
    pub fn memory_bytes(&self) -> u64 {
        self.unflushed_bytes()
            + self.property("rocksdb.block-cache-usage")
            + self.buffer.memory_bytes()
            + self.rows.memory_bytes()
    }
}

impl Drop for Storage {
    /// RocksDB flushes its memtables when it closes. Rows that miss that are replayed from the Raft log.
    fn drop(&mut self) {
        if self.rebuild.is_none() {
            _ = self.spill();
            self.save_shares();
        }
    }
}

pub(super) fn decode_apply_state(
    group: GroupId,
    stored: Option<&[u8]>,
) -> Result<ApplyState, StorageError> {
    let Some(bytes) = stored else { return Ok(ApplyState::INITIAL) };
    ApplyState::decode(bytes).ok_or_else(|| StorageError::Damaged {
        group,
        reason: format!("its applied position has {} bytes", bytes.len()),
    })
}

/// Turns off this thread's statistics: RocksDB would count every comparison of keys.
pub(super) fn stop_counting() {
    set_perf_stats(PerfStatsLevel::Disable);
}

#[cfg(test)]
mod tests;
