//! Reads rows into the block cache ahead of their queries.

use std::time::Duration;

use raft_kv_topology::Slot;
use rocksdb::{ReadOptions, ReadTier};

use super::{Storage, db::stop_counting, keys::data_key};

impl Storage {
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
            self.disk_waits.note_read(Duration::ZERO);
        }
        is_cached
    }

    /// Reads a plugin's key into the block cache, and returns the length of its value. An error is left to the
    /// query that follows.
    pub fn prefetch(&self, slot: Slot, key: &[u8]) -> usize {
        stop_counting();
        let key = data_key(slot, key);
        self.disk_waits.timed(|| self.get(&key, |value| value.map_or(0, <[u8]>::len))).unwrap_or(0)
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
}
