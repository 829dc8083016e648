//! The settings of the database, and RocksDB's options that follow from them.

use rocksdb::{
    BlockBasedOptions, Cache, DBCompressionType, DataBlockIndexType, LruCacheOptions, Options,
};
use rustix::process::{Resource, getrlimit};

/// The least size of a shard of the block cache. An entry that exceeds its shard is never cached, and the
/// largest values have to be.
const CACHE_SHARD_BYTES: usize = 16 << 20;
/// The memtables that are flushed into one file. Smaller skip lists cost inserts fewer cache misses, and
/// files and compactions stay as large; but a scan has to seek in each.
const MEMTABLES_PER_FLUSH: usize = 2;
/// The usual [`StorageOptions::burst_bytes`].
const BURST_BYTES: usize = 96 << 20;
/// The least size of the level below level 0, on a disk with room for it.
const BASE_LEVEL_BYTES: u64 = 128 << 20;
/// The files of level 0 that start a compaction.
const FILES_OF_LEVEL_0: u64 = 4;
/// Files that RocksDB keeps open at most.
const MOST_OPEN_FILES: u64 = 1024;
/// RocksDB's own log has this many files, each of this size.
const LOG_FILES: usize = 4;
const LOG_FILE_BYTES: usize = 1 << 20;
/// The manifest is rewritten at this size, or at six times its live part if that is more.
const MANIFEST_BYTES: usize = 4 << 20;

/// The least value of [`StorageOptions::blob_bytes`]. The reference to a blob and its header take about 50 bytes.
pub const LEAST_BLOB_BYTES: usize = 512;
/// The threshold for values that compress. Half a block: smaller values compress better together, and are read
/// with their neighbours.
pub(super) const USUAL_BLOB_BYTES: usize = 8 << 10;

/// Settings of the database.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// Size of the memtables that are flushed together; a structural entry waits for that. Every write
    /// searches a skip list, so large ones cost cache misses; small ones cost compactions. The write buffer
    /// takes about a sixteenth as much besides.
    pub memtable_bytes: usize,
    /// Writes are slowed down once about this much waits to be flushed, but not before three flushes do. RocksDB
    /// counts memtables, and each takes a whole write however large, so large values can take several times as much.
    pub burst_bytes: usize,
    /// Size of the cache of uncompressed blocks and blobs. The cache of rows takes up to an eighth as much besides.
    pub block_cache_bytes: usize,
    /// About the most that one compaction rewrites, and so the free space that it needs. It determines
    /// the sizes of files and levels.
    pub compaction_bytes: u64,
    /// Values of at least this size go to blob files, which compactions do not rewrite. Without it the storage
    /// chooses 8 KiB, or [`LEAST_BLOB_BYTES`] for values that do not compress.
    pub blob_bytes: Option<usize>,
    /// Flushes and compactions that may run at once.
    pub background_jobs: usize,
}

impl StorageOptions {
    /// The defaults for a disk on which this many bytes stay free. A compaction may take half of them.
    pub fn within(reserve_bytes: u64) -> Self {
        let compaction_bytes = (reserve_bytes / 2).clamp(8 << 20, 512 << 20);
        StorageOptions {
            // Level 0 gets half of a compaction.
            memtable_bytes: (compaction_bytes / 2 / FILES_OF_LEVEL_0) as usize,
            burst_bytes: BURST_BYTES,
            block_cache_bytes: 256 << 20,
            compaction_bytes,
            blob_bytes: None,
            background_jobs: 2,
        }
    }

    /// The compactions that may run at once. RocksDB keeps a quarter of the jobs for flushes.
    pub fn compactions(&self) -> u64 {
        self.background_jobs.saturating_sub((self.background_jobs / 4).max(1)).max(1) as u64
    }

    /// The size at which a table or a blob file is closed.
    pub(super) fn file_bytes(&self) -> u64 {
        self.compaction_bytes / 8
    }

    pub(super) fn for_rocksdb(&self) -> Options {
        // Spills are sorted, so each insert searches the skip list from the place of the last one. All keys
        // have the empty prefix, and so share that hint. The C API has no setter for it.
        let hint = "memtable_insert_with_hint_prefix_extractor=fixed:0";
        // A flush or a compaction waits for the disk after each `bytes_per_sync`. Otherwise a whole file can queue
        // up in front of the Raft log's sync. The bindings have no setter for it.
        let strict = "strict_bytes_per_sync=true";
        let mut options = Options::default()
            .get_options_from_string(format!("{hint};{strict}"))
            .expect("the linked RocksDB has these options");
        options.create_if_missing(true);
        self.set_files(&mut options);
        self.set_memtables(&mut options);
        self.set_levels(&mut options);
        options.set_max_background_jobs(self.background_jobs as i32);
        options.set_bytes_per_sync(1 << 20);
        // A query that outlives a compaction would otherwise delete its input files, on the server's thread.
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_keep_log_file_num(LOG_FILES);
        options.set_max_log_file_size(LOG_FILE_BYTES);
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        options.set_max_open_files(most_open_files());
        // Everything is in one column family, and there is no write-ahead log whose
        // order would have to be kept with others'.
        options.set_atomic_flush(false);
        options
    }

    fn set_files(&self, options: &mut Options) {
        let mut cache = LruCacheOptions::default();
        cache.set_capacity(self.block_cache_bytes);
        cache.set_num_shard_bits(
            (self.block_cache_bytes / CACHE_SHARD_BYTES).clamp(1, 64).ilog2() as i32
        );
        let cache = Cache::new_lru_cache_opts(&cache);
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&cache);
        table.set_block_size(16 << 10);
        // A get finds its key in a block by a hash, and walks few keys from there.
        table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        table.set_block_restart_interval(4);
        table.set_bloom_filter(10.0, false);
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table.set_format_version(5);
        options.set_block_based_table_factory(&table);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_target_file_size_base(self.file_bytes());
        // Their garbage is collected on demand (`blobs`).
        options.set_enable_blob_files(true);
        options.set_min_blob_size(self.blob_bytes.unwrap_or(USUAL_BLOB_BYTES) as u64);
        options.set_blob_file_size(self.file_bytes());
        options.set_blob_compression_type(DBCompressionType::Lz4);
        options.set_blob_cache(&cache);
    }

    fn set_memtables(&self, options: &mut Options) {
        let waiting_flushes = (self.burst_bytes / self.memtable_bytes.max(1)).clamp(3, 6);
        options.set_write_buffer_size(self.memtable_bytes / MEMTABLES_PER_FLUSH);
        options.set_min_write_buffer_number_to_merge(MEMTABLES_PER_FLUSH as i32);
        options.set_max_write_buffer_number((waiting_flushes * MEMTABLES_PER_FLUSH + 1) as i32);
        // A read of a key that is not in a memtable does not search it. Without a prefix extractor, the
        // ratio is that of the filter of whole keys.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.01);
    }

    fn set_levels(&self, options: &mut Options) {
        // Each compaction of level 0 rewrites the base level, so that is not much larger.
        let base = BASE_LEVEL_BYTES.max(FILES_OF_LEVEL_0 * self.memtable_bytes as u64);
        options.set_level_zero_file_num_compaction_trigger(FILES_OF_LEVEL_0 as i32);
        options.set_max_bytes_for_level_base(base.min(self.compaction_bytes / 2));
        options.set_max_compaction_bytes(self.compaction_bytes);
        options.set_level_compaction_dynamic_level_bytes(true);
        // Runs of tombstones, such as those of expired keys, would slow every scan that starts
        // there. Their share of a file does not count: the flush of one removed replica would rewrite the
        // base level.
        options.add_compact_on_deletion_collector_factory(4096, 2048, 0.0);
    }
}

impl Default for StorageOptions {
    fn default() -> Self {
        StorageOptions::within(u64::MAX)
    }
}

/// The limit on RocksDB's open files: a share of the process's limit.
fn most_open_files() -> i32 {
    let handles = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (handles / 4).clamp(16, MOST_OPEN_FILES) as i32
}
