//! RocksDB, as this program uses it: one column family, no write-ahead log.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    path::Path,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use raft_kv_topology::{ApplyState, ShardRecord, SlotRange};
use raft_lite::{GroupId, ReplicaId};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DataBlockIndexType, ErrorKind, FlushOptions,
    LruCacheOptions, Options, ReadOptions, ReadTier, Snapshot,
    perf::{PerfStatsLevel, set_perf_stats},
};
use rustix::process::{Resource, getrlimit};

use super::{
    flushes::Flushes,
    garbage::Ledger,
    health::Failure,
    iterator::{RowIterator, bounded},
    keys::{self, DATA_PREFIX_LEN, SessionKey},
    overlay::ScanBounds,
    row_cache::{Reach, RowCache},
    view::Found,
    write_buffer::WriteBuffer,
    write_set::WriteSet,
};

/// The least size of a shard of the block cache. A block that exceeds its shard is never cached, and the
/// small rows in the block of a large value would pay for decompressing it at every read.
const CACHE_SHARD_BYTES: usize = 16 << 20;
/// The memtables that are flushed into one file. Smaller skip lists cost inserts fewer cache misses, and
/// files and compactions stay as large; but a scan has to seek in each.
const MEMTABLES_PER_FLUSH: i32 = 2;
/// Writes are slowed down once all but one wait to be flushed: after a burst of 96 MiB by default.
const MOST_MEMTABLES: i32 = 6 * MEMTABLES_PER_FLUSH + 1;
/// The largest size of the level below level 0. Each compaction of level 0 rewrites it, so it is
/// only twice as large as the four files of default size that start one.
const BASE_LEVEL_BYTES: u64 = 128 << 20;
/// Files that RocksDB keeps open at most.
const MOST_OPEN_FILES: u64 = 1024;
/// RocksDB's own log has this many files, each of this size.
const LOG_FILES: usize = 4;
const LOG_FILE_BYTES: usize = 1 << 20;
/// The manifest is rewritten at this size, or at six times its live part if that is more.
const MANIFEST_BYTES: usize = 4 << 20;

/// The failure of the node's storage. It stops the replica it hits, and a [`Failure`] the node.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The database can not be opened.
    #[error("cannot open the database in {path}: {source}")]
    Open {
        /// Its folder.
        path: String,
        /// What RocksDB said.
        source: rocksdb::Error,
    },
    /// A read or write failed.
    #[error("the database failed: {0}")]
    Database(#[from] rocksdb::Error),
    /// A client's session makes no sense.
    #[error("the record of a client's session is damaged: {0}")]
    Session(String),
    /// A slot's wake time makes no sense.
    #[error("the wake time of slot {0} is damaged")]
    WakeTime(u32),
    /// A file of a snapshot can not be written or read.
    #[error("cannot use the file {path}: {source}")]
    File {
        /// The file.
        path: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// What was read makes no sense.
    #[error("the record of group {group} is damaged: {reason}")]
    Damaged {
        /// The group.
        group: GroupId,
        /// What is wrong with it.
        reason: String,
    },
}

impl StorageError {
    /// Whether a read was given up because it had to pass too much that was removed.
    pub fn is_incomplete(&self) -> bool {
        matches!(self, StorageError::Database(error) if error.kind() == ErrorKind::Incomplete)
    }
}

/// Settings of the database.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// Size of the memtables that are flushed together; a structural entry waits for that. Every write
    /// searches a skip list, so large ones cost cache misses; small ones cost compactions. The write buffer
    /// takes about a sixteenth as much besides.
    pub memtable_bytes: usize,
    /// Size of the cache of uncompressed blocks. The cache of rows takes up to an eighth as much besides.
    pub block_cache_bytes: usize,
    /// About the most that one compaction rewrites, and so the free space that it needs. It determines
    /// the sizes of files and levels.
    pub compaction_bytes: u64,
}

impl StorageOptions {
    /// The defaults for a disk on which this many bytes stay free. A compaction may take half of them.
    pub fn within(reserve_bytes: u64) -> Self {
        let compaction_bytes = (reserve_bytes / 2).clamp(8 << 20, 512 << 20);
        // Level 0 has four flushes when it is compacted, and gets half of that compaction.
        let memtable_bytes = (compaction_bytes / 8).min(16 << 20) as usize;
        StorageOptions { memtable_bytes, block_cache_bytes: 256 << 20, compaction_bytes }
    }
}

impl Default for StorageOptions {
    fn default() -> Self {
        StorageOptions::within(u64::MAX)
    }
}

/// Takes a row.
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
    pub(super) compaction_bytes: u64,
    pub(super) failure: OnceLock<Failure>,
}

impl Storage {
    /// Opens the database in `path`, making it if there is none.
    pub fn open(path: &Path, settings: StorageOptions) -> Result<Self, StorageError> {
        let options = database_options(settings);
        let storage = Self::opened(DB::open(&options, path), path, options, settings)?;
        storage.note_stored_tombstones();
        Ok(storage)
    }

    /// Opens the database in `path` without changing any of its files; writes fail.
    pub fn open_read_only(path: &Path) -> Result<Self, StorageError> {
        let mut options = database_options(StorageOptions::default());
        options.create_if_missing(false);
        let no_memory =
            StorageOptions { memtable_bytes: 0, block_cache_bytes: 0, compaction_bytes: 0 };
        Self::opened(DB::open_for_read_only(&options, path, false), path, options, no_memory)
    }

    fn opened(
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
            compaction_bytes: settings.compaction_bytes,
            failure: OnceLock::new(),
        })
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
        stop_counting();
        let WriteSet { batch, keys, deletes, .. } = writes;
        let deleted = deletes.map(|deletes| self.measure(&deletes));
        let reach = keys.reach(batch.len());
        self.watched(self.rows.change(reach, || self.buffer.write(&self.db, batch)))?;
        if let Some(deleted) = deleted {
            self.note_deleted(deleted);
        }
        Ok(())
    }

    /// Moves the buffered rows into the database. Like a write, this may wait for compactions.
    pub(super) fn spill(&self) -> Result<(), StorageError> {
        Ok(self.watched(self.buffer.spill(&self.db))?)
    }

    /// Brings everything written so far to the disk. Concurrent callers share a flush, and its error.
    pub fn flush(&self) -> Result<(), StorageError> {
        self.spill()?;
        Ok(self.watched(self.flushes.share(|| self.db.flush()))?)
    }

    /// The number of flushes that [`Storage::flush`] has begun.
    pub fn flushes(&self) -> u64 {
        self.flushes.begun()
    }

    /// Begins to bring what was written so far to the disk, and does not wait.
    pub fn start_flush(&self) -> Result<(), StorageError> {
        self.spill()?;
        let mut options = FlushOptions::default();
        options.set_wait(false);
        Ok(self.watched(self.db.flush_opt(&options))?)
    }

    /// All replicas on record, in the order of their groups.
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

    /// Whether the cluster's first shards were ever put on record here.
    pub fn is_founded(&self) -> Result<bool, StorageError> {
        self.get(&keys::founded_key(), |value| value.is_some())
    }

    /// The joined rows of the cluster's own group, if this node has a replica of it.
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
    pub fn approximate_bytes(&self, ranges: &[SlotRange]) -> u64 {
        let bounds: Vec<[[u8; 2]; 2]> = ranges.iter().map(|r| keys::range_bounds(*r)).collect();
        let ranges: Vec<rocksdb::Range<'_>> =
            bounds.iter().map(|[low, high]| rocksdb::Range::new(low, high)).collect();
        self.db.get_approximate_sizes(&ranges).into_iter().sum()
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

    /// Removes everything that is stored in these slots. Whoever owned them must be
    /// off the record, on the disk: files are deleted first, and with them what
    /// deletes older rows.
    pub fn wipe(&self, ranges: &[SlotRange]) -> Result<(), StorageError> {
        let mut writes = WriteSet::new();
        self.rows.change(Reach::Everything, || {
            for range in ranges.iter().filter(|range| range.start < range.end) {
                let [low, high] = keys::range_bounds(*range);
                self.db.delete_file_in_range(low, high)?;
                writes.delete_range(&low, &high);
            }
            self.write(writes)
        })
    }

    /// How far a group's replica got.
    pub fn apply_state(&self, group: GroupId) -> Result<ApplyState, StorageError> {
        decode_apply_state(group, self.find(&keys::applied_key(group))?.as_deref())
    }

    /// How far a group's replica got, of what would survive a crash now.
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

    /// Calls `read` with what a session's command came to, if that is stored by itself.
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
        _ = self.spill();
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

fn database_options(settings: StorageOptions) -> Options {
    let mut table = BlockBasedOptions::default();
    let mut cache = LruCacheOptions::default();
    cache.set_capacity(settings.block_cache_bytes);
    cache.set_num_shard_bits(
        (settings.block_cache_bytes / CACHE_SHARD_BYTES).clamp(1, 64).ilog2() as i32
    );
    table.set_block_cache(&Cache::new_lru_cache_opts(&cache));
    table.set_block_size(16 << 10);
    // A get finds its key in a block by a hash, and walks few keys from there.
    table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    table.set_block_restart_interval(4);
    table.set_bloom_filter(10.0, false);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_format_version(5);

    // Spills are sorted, so each insert searches the skip list from the place of the last one. All keys
    // have the empty prefix, and so share that hint. The C API has no setter for it.
    let mut options = Options::default()
        .get_options_from_string("memtable_insert_with_hint_prefix_extractor=fixed:0")
        .expect("the linked RocksDB has this option");
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(settings.memtable_bytes / MEMTABLES_PER_FLUSH as usize);
    options.set_min_write_buffer_number_to_merge(MEMTABLES_PER_FLUSH);
    options.set_max_write_buffer_number(MOST_MEMTABLES);
    // A read of a key that is not in a memtable does not search it. Without a prefix extractor, the
    // ratio is that of the filter of whole keys.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.01);
    options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES.min(settings.compaction_bytes / 2));
    options.set_target_file_size_base(settings.compaction_bytes / 8);
    options.set_max_compaction_bytes(settings.compaction_bytes);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_max_background_jobs(2);
    options.set_bytes_per_sync(1 << 20);
    options.set_keep_log_file_num(LOG_FILES);
    options.set_max_log_file_size(LOG_FILE_BYTES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_max_open_files(most_open_files());
    // What is removed in order, such as values that end, would be in the way of every scan from there.
    options.add_compact_on_deletion_collector_factory(4096, 2048, 0.5);
    // Everything is in one column family, and there is no write-ahead log whose
    // order would have to be kept with others'.
    options.set_atomic_flush(false);
    options
}

/// How many files RocksDB may keep open: a share of what the process may.
fn most_open_files() -> i32 {
    let handles = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (handles / 4).clamp(16, MOST_OPEN_FILES) as i32
}

#[cfg(test)]
mod tests;
