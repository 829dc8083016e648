//! Maintains large values: keeps their per-slot sizes current, and schedules garbage collection of
//! their blob files.
//!
//! A collection rewrites the live values among the garbage. Under writes it therefore waits until
//! half of the bytes are garbage. It collects more once writes pause, and all it can on a nearly
//! full disk.

use std::time::{Duration, Instant};

use raft_kv_storage::{BlobFiles, Census, Garbage, StorageError};

use super::{Watched, reclaim};

/// Time budgets per step, for the size census and for a collection.
const CENSUS_TIME: Duration = Duration::from_millis(50);
const COLLECTION_TIME: Duration = Duration::from_secs(1);
/// Garbage that grows is left alone below this size.
const LEAST_GROWING_BYTES: u64 = 64 << 20;
/// Even a flush of one value creates a file. Files are merged when their count exceeds this number,
/// plus one per MiB, plus one per table (whose compaction creates a file again).
const MANY_FILES: u64 = 256;

#[derive(Default)]
pub(super) struct Collector {
    census: Census,
    /// The size of the garbage, and since when it has not grown.
    rest: Option<(u64, Instant)>,
    /// How long the garbage had been stable when the current collection began.
    collecting: Option<Duration>,
    /// A lasting error is logged once.
    has_failed: bool,
}

impl Collector {
    /// Whether a step is needed even without large values.
    pub(super) fn is_collecting(&self) -> bool {
        self.collecting.is_some()
    }

    /// Does what is due, for about a second at most.
    pub(super) fn step(&mut self, watched: &Watched, is_full: bool) {
        let counted = watched.storage.take_census(&mut self.census, CENSUS_TIME);
        let result = counted.and(self.collect(watched, is_full));
        if let (Err(error), false) = (&result, self.has_failed) {
            tracing::warn!("cannot count or collect large values: {error}");
        }
        self.has_failed = result.is_err();
    }

    fn collect(&mut self, watched: &Watched, is_full: bool) -> Result<(), StorageError> {
        let (storage, now) = (&watched.storage, Instant::now());
        let files = storage.blob_files();
        let since = self.rest.filter(|(bytes, _)| files.garbage_bytes <= *bytes);
        let since = since.map_or(now, |(_, since)| since);
        self.rest = Some((files.garbage_bytes, since));
        // A collection turns the values it moves into garbage. That growth must not stop it.
        let rested = self.collecting.take().unwrap_or(now - since);
        let room = reclaim::room_beyond(watched, storage.collection_bytes());
        let Some(room) = room.filter(|_| is_due(files, rested, is_full)) else {
            return storage.stop_collecting();
        };
        let is_done = |files| !is_due(files, rested, is_full);
        self.collecting = Some(rested);
        // Only the next step could stop a second round, and other writes need room too.
        if storage.collect_blobs(room / 4, COLLECTION_TIME, is_done)? {
            self.collecting = None;
        }
        Ok(())
    }
}

/// Whether files are collected whose garbage has not grown for the time `rested`.
fn is_due(files: BlobFiles, rested: Duration, is_full: bool) -> bool {
    let among_bytes = files.bytes + files.table_bytes;
    let garbage = Garbage { bytes: files.garbage_bytes, among_bytes, needs_bytes: 0 };
    garbage.bytes >= LEAST_GROWING_BYTES.max(files.bytes / 2).max(files.table_bytes / 8)
        || reclaim::is_worth_it(garbage, rested)
        || (is_full && garbage.bytes > 0 && reclaim::is_urgent(garbage, rested, false))
        || files.count > MANY_FILES + files.tables + (files.bytes >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collection_is_due_by_the_share_of_the_garbage_and_the_number_of_files() {
        // Files, total MiB, garbage MiB, stable seconds; due on a normal disk, and on a full one.
        for (count, mebibytes, garbage, seconds, expected) in [
            (0, 0, 0, 1000, (false, false)),
            (500, 32_000, 16_000, 0, (true, true)),
            (500, 32_000, 15_999, 4, (false, true)),
            (500, 32_000, 8000, 5, (true, true)),
            (500, 32_000, 1000, 600, (true, true)),
            (500, 32_000, 15, 1_000_000, (false, false)),
            (2, 70, 63, 0, (false, true)),
            (260, 3, 0, 0, (true, true)),
        ] {
            let (bytes, garbage_bytes) = (mebibytes << 20, garbage << 20);
            let files = BlobFiles { count, bytes, garbage_bytes, ..BlobFiles::default() };
            let due = |is_full| is_due(files, Duration::from_secs(seconds), is_full);
            assert_eq!((due(false), due(true)), expected, "{files:?} after {seconds} s");
        }
    }

    #[test]
    fn a_few_large_values_do_not_have_many_tables_rewritten() {
        let (bytes, garbage_bytes, table_bytes) = (200 << 20, 150 << 20, 25 << 30);
        let files = BlobFiles { count: 600, bytes, garbage_bytes, tables: 400, table_bytes };
        assert!(!is_due(files, Duration::from_secs(1_000_000), false));
    }
}
