//! Tells whether queries wait for the disk, and reads rows into the block cache ahead of them.
//!
//! RocksDB cannot tell a read of the system's page cache from one of the disk, and only the latter is worth
//! another thread. So the time of the recent reads decides.

use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, Instant},
};

use raft_kv_topology::Slot;
use rocksdb::{ReadOptions, ReadTier};

use super::{Storage, db::stop_counting, keys::data_key};

/// A block takes less than this from the page cache, and more from a fast disk.
const SLOW: Duration = Duration::from_micros(80);
/// A slow read outweighs this many fast ones.
const SLOW_WEIGHT: u32 = 16;
/// Reads count as slow from this score on. A thread that is preempted now and then does not reach it.
const SLOW_SCORE: u32 = 16 * SLOW_WEIGHT;
const TOP_SCORE: u32 = 4 * SLOW_SCORE;

/// How slow the recent reads of queries were. Threads may overwrite each other's updates.
#[derive(Default)]
pub(super) struct ReadTimes {
    score: AtomicU32,
}

impl ReadTimes {
    pub(super) fn timed<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let found = read();
        self.note(began.elapsed());
        found
    }

    fn note(&self, time: Duration) {
        match self.score.load(Relaxed) {
            score if time >= SLOW => self.score.store(TOP_SCORE.min(score + SLOW_WEIGHT), Relaxed),
            // Fast reads on many cores must not fight for the cache line.
            0 => {}
            score => self.score.store(score - 1, Relaxed),
        }
    }
}

impl Storage {
    /// Whether many of the recent queries have waited for the disk.
    #[inline]
    pub fn has_slow_reads(&self) -> bool {
        self.read_times.score.load(Relaxed) >= SLOW_SCORE
    }

    /// Whether a plugin's key, or its absence, can be read from memory. This never waits for the disk.
    pub fn is_cached(&self, slot: Slot, key: &[u8]) -> bool {
        stop_counting();
        let key = data_key(slot, key);
        let in_database = || {
            let mut options = ReadOptions::default();
            options.set_read_tier(ReadTier::BlockCache);
            self.db.get_pinned_opt(&key, &options).is_ok()
        };
        let is_cached = self.rows.get(&key, self.rows.now()).is_some()
            || self.buffer.read(|rows| rows.get(&key).is_some())
            || in_database();
        if is_cached {
            self.read_times.note(Duration::ZERO);
        }
        is_cached
    }

    /// Reads a plugin's key into the block cache, and returns the length of its value. An error is left to the
    /// query that follows.
    pub fn prefetch(&self, slot: Slot, key: &[u8]) -> usize {
        stop_counting();
        let key = data_key(slot, key);
        self.read_times.timed(|| self.get(&key, |value| value.map_or(0, <[u8]>::len))).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{StorageOptions, WriteSet};

    fn open(folder: &tempfile::TempDir) -> Storage {
        Storage::open(folder.path(), StorageOptions::default()).unwrap()
    }

    #[test]
    fn rows_in_tables_and_blob_files_are_cached_once_they_are_prefetched() {
        let folder = tempfile::tempdir().unwrap();
        let rows = [(Slot(0), 100_000), (Slot(1), 8000), (Slot(3), 100)];
        let (storage, mut writes) = (open(&folder), WriteSet::new());
        for (slot, bytes) in rows {
            writes.put_row(slot, b"key", &vec![7; bytes]);
            // These keep the rows in different blocks.
            (0..9).for_each(|filler| writes.put_row(slot, &[b'z', filler], &[filler; 4000]));
        }
        storage.write(writes).unwrap();
        assert!(rows.iter().all(|(slot, _)| storage.is_cached(*slot, b"key")));
        drop(storage);
        let storage = open(&folder);
        for (slot, bytes) in rows {
            assert!(!storage.is_cached(slot, b"key"), "{bytes}");
            assert_eq!(storage.prefetch(slot, b"key"), bytes);
            assert!(storage.is_cached(slot, b"key"), "{bytes}");
        }
    }

    #[test]
    fn reads_count_as_slow_only_while_many_are() {
        let folder = tempfile::tempdir().unwrap();
        let storage = open(&folder);
        let with_one_slow_in = |reads: u32| {
            for read in 0..2000 {
                storage.read_times.note(if read % reads == 0 { SLOW } else { SLOW / 4 });
            }
            storage.has_slow_reads()
        };
        assert_eq!([30, 8, 1, 100].map(with_one_slow_in), [false, true, true, false]);
    }
}
