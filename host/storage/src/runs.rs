//! Merges the newest sorted runs early while scans over many slots pay for them.
//!
//! Such a scan seeks in each memtable and each file of level 0, for every slot. Without writes nothing would
//! ever merge those. They are merged once the scans have taken about as long as that does.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use super::{Storage, StorageError, options::FILES_OF_LEVEL_0};

/// The time in seeks that is worth a compaction of level 0.
const WORTH_A_MERGE: Duration = Duration::from_secs(2);
const TRIGGER: &str = "level0_file_num_compaction_trigger";

/// The cost of the newest runs.
#[derive(Default)]
pub(super) struct Runs {
    /// Time spent in seeks since the last merge decision.
    seek_nanos: AtomicU64,
    is_merging: AtomicBool,
}

impl Runs {
    pub(super) fn note_seeks(&self, time: Duration) {
        self.seek_nanos.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    fn are_costly(&self) -> bool {
        Duration::from_nanos(self.seek_nanos.load(Ordering::Relaxed)) >= WORTH_A_MERGE
    }
}

impl Storage {
    /// Whether [`merge_runs`](Self::merge_runs) has something to decide. This never waits.
    pub fn has_costly_runs(&self) -> bool {
        self.runs.is_merging.load(Ordering::Relaxed) || self.runs.are_costly()
    }

    /// Begins a merge that is due, if the disk `has_room`, or ends the last one. It may wait for a flush, but not
    /// for the compaction.
    pub fn merge_runs(&self, has_room: bool) -> Result<(), StorageError> {
        if self.runs.is_merging.load(Ordering::Relaxed) {
            // A compaction that has begun runs to its end. One that has not is asked for again.
            self.db.set_options(&[(TRIGGER, &FILES_OF_LEVEL_0.to_string())])?;
            self.runs.is_merging.store(false, Ordering::Relaxed);
        } else if has_room && self.runs.are_costly() {
            self.runs.seek_nanos.store(0, Ordering::Relaxed);
            // A merge rewrites the base level, which a few rows are not worth.
            if self.unflushed_bytes() >= self.settings.memtable_bytes as u64 / 4 {
                self.flush()?;
            }
            if self.files_at_level(0) > 0 {
                self.runs.is_merging.store(true, Ordering::Relaxed);
                self.db.set_options(&[(TRIGGER, "1")])?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Instant};

    use super::*;
    use crate::{Slot, StorageOptions, WriteSet};

    #[test]
    fn level_0_is_merged_early_only_after_costly_seeks() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
        let files = || storage.files_at_level(0);
        let flush_twice = || {
            for _ in 0..2 {
                let mut writes = WriteSet::new();
                writes.put_row(Slot(0), b"key", b"value");
                storage.write(writes).unwrap();
                storage.flush().unwrap();
            }
        };
        flush_twice();
        storage.runs.note_seeks(WORTH_A_MERGE / 2);
        assert!(!storage.has_costly_runs() && files() == 2);
        storage.runs.note_seeks(WORTH_A_MERGE / 2);
        storage.merge_runs(true).unwrap();
        let began = Instant::now();
        while files() > 0 {
            assert!(began.elapsed() < Duration::from_secs(60));
            thread::sleep(Duration::from_millis(5));
        }
        assert!(storage.has_costly_runs());
        storage.merge_runs(false).unwrap();
        flush_twice();
        assert!(!storage.has_costly_runs());
        assert_eq!((files(), storage.property("rocksdb.compaction-pending")), (2, 0));
    }
}
