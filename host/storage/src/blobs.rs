//! Large values, which RocksDB keeps in *blob files* beside its tables, and the collection of their garbage.
//!
//! A compaction moves only the references to blobs, and counts the blobs whose references it drops as garbage.
//! A file is deleted once none of its blobs is left. RocksDB's own collection would move the live blobs of the
//! oldest files in every compaction, garbage or not, so it runs only while the node asks for it.

mod census;
mod choice;
mod shares;
#[cfg(test)]
mod tests;

use std::{
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

use super::db::{Storage, StorageError};
pub use census::Census;
pub(super) use choice::{Votes, sample};
pub(super) use shares::Shares;

/// At most one in this many files is collected at a time, oldest first: those hold most garbage.
const COLLECTED_PART: u64 = 8;
/// RocksDB's default.
const LEVELS: u32 = 7;
/// The interval for polling whether a collection has reached its goal.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The blob files of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlobFiles {
    /// Their number.
    pub count: u64,
    /// Their size.
    pub bytes: u64,
    /// The part of it that compactions have found overwritten or deleted.
    pub garbage_bytes: u64,
    /// The number of tables. A collection rewrites those that refer to the oldest files.
    pub tables: u64,
    /// Their size.
    pub table_bytes: u64,
}

impl Storage {
    pub(super) fn has_blob_files(&self) -> bool {
        self.property("rocksdb.num-blob-files") > 0
    }

    pub(super) fn live_blob_bytes(&self) -> u64 {
        let garbage = self.property("rocksdb.live-blob-file-garbage-size");
        self.property("rocksdb.live-blob-file-size").saturating_sub(garbage)
    }

    /// The blob files now.
    pub fn blob_files(&self) -> BlobFiles {
        match self.property("rocksdb.num-blob-files") {
            0 => BlobFiles::default(),
            count => BlobFiles {
                count,
                bytes: self.property("rocksdb.live-blob-file-size"),
                garbage_bytes: self.property("rocksdb.live-blob-file-garbage-size"),
                tables: (0..LEVELS).map(|level| self.files_at_level(level)).sum(),
                table_bytes: self.property("rocksdb.live-sst-files-size"),
            },
        }
    }

    /// The free space that a collection needs at least: for a blob file, and for the tables that it rewrites.
    pub fn collection_bytes(&self) -> u64 {
        let (files, file_bytes) = (self.blob_files(), self.settings.file_bytes());
        let tables =
            (self.settings.compaction_bytes / 2).saturating_mul(self.settings.compactions());
        file_bytes.min(self.live_blob_bytes()) + tables.min(files.table_bytes)
    }

    /// Starts moving the live blobs of the oldest files to new ones, using about `room_bytes`
    /// beyond the minimum, and waits up to `time` for `is_done`. On timeout it returns false, and
    /// the collection continues until [`stop_collecting`](Self::stop_collecting).
    pub fn collect_blobs(
        &self,
        room_bytes: u64,
        time: Duration,
        is_done: impl Fn(BlobFiles) -> bool,
    ) -> Result<bool, StorageError> {
        let (began, count) = (Instant::now(), self.blob_files().count.max(1));
        let taken = (room_bytes / self.settings.file_bytes()).min(count / COLLECTED_PART).max(1);
        // RocksDB rounds the number of files down.
        let cutoff = ((taken as f64 + 0.5) / count as f64).min(1.0);
        self.is_collecting.store(true, Ordering::Relaxed);
        self.db.set_options(&[
            ("enable_blob_garbage_collection", "true"),
            ("blob_garbage_collection_age_cutoff", &format!("{cutoff:.12}")),
            // The oldest files may have no garbage, and are in the way of those that do.
            ("blob_garbage_collection_force_threshold", "0"),
        ])?;
        while !is_done(self.blob_files()) {
            if began.elapsed() >= time {
                return Ok(false);
            }
            thread::sleep(LOOK_EVERY);
        }
        self.stop_collecting().map(|()| true)
    }

    /// Ends a collection, if there is one. The compactions under way run to their end.
    pub fn stop_collecting(&self) -> Result<(), StorageError> {
        if self.is_collecting.swap(false, Ordering::Relaxed) {
            self.db.set_options(&[
                ("enable_blob_garbage_collection", "false"),
                ("blob_garbage_collection_force_threshold", "1"),
            ])?;
        }
        Ok(())
    }
}
