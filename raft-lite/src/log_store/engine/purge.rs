//! Deletes old log files.
//!
//! Raft-engine copies the few entries that keep an old file into a second queue of files. It decides by
//! counts: of files for the size of the log, and of entries for the garbage in that queue. A few large
//! entries escape both, so the decisions here go by bytes.

use std::{fs, sync::atomic::Ordering};

use raft_engine::internals::{FileId, FileNameExt, LogQueue};

use super::{
    EngineLogStore, LogStoreError,
    guard::{with_own_cache, without_panic},
    witness::Witness,
};
use crate::types::GroupId;

/// The queue of copies is left alone up to this part of the purge threshold.
pub(super) const COPIES_SHARE: u64 = 10;

impl EngineLogStore {
    /// Deletes old files if all together have more than `bytes`, and returns the groups in the way.
    pub(super) fn purge_beyond(&self, bytes: u64) -> Result<Vec<GroupId>, LogStoreError> {
        let Some(mut witness) = self.witness.try_lock() else {
            return Ok(Vec::new());
        };
        self.checkpoint()?;
        // The newest file of appended entries counts as full.
        let closed = self.closed_bytes(LogQueue::Append) + self.closed_bytes(LogQueue::Rewrite);
        if closed + self.options.target_file_bytes <= bytes {
            return Ok(Vec::new());
        }
        let in_the_way = self.rewrite(&mut witness, || self.engine.purge_expired_files())?;
        let mut groups: Vec<GroupId> = in_the_way.into_iter().map(GroupId).collect();
        groups.sort_unstable();
        Ok(groups)
    }

    /// Rewrites the queue of copies if at least half of it is garbage, given the bytes of all logs.
    pub(super) fn purge_copies(&self, kept_bytes: u64) -> Result<(), LogStoreError> {
        let Some(mut witness) = self.witness.try_lock() else { return Ok(()) };
        let live = kept_bytes + self.uncounted_bytes.load(Ordering::Relaxed);
        let least = self.options.purge_threshold_bytes / COPIES_SHARE;
        if self.closed_bytes(LogQueue::Rewrite) <= least.max(2 * live) {
            return Ok(());
        }
        // Buffered truncations have to reach raft-engine, or it copies their entries.
        self.checkpoint()?;
        self.rewrite(&mut witness, || {
            self.engine.purge_manager().must_rewrite_rewrite_queue();
            Ok(())
        })?;
        let uncounted = self.closed_bytes(LogQueue::Rewrite).saturating_sub(kept_bytes);
        self.uncounted_bytes.store(uncounted, Ordering::Relaxed);
        Ok(())
    }

    /// The size of a queue's files without the newest, which is never deleted.
    fn closed_bytes(&self, queue: LogQueue) -> u64 {
        let (oldest, newest) = self.engine.file_span(queue);
        let bytes = |seq| {
            let found = fs::metadata(FileId { queue, seq }.build_file_path(self.engine.path()));
            found.map_or(self.options.target_file_bytes, |found| found.len())
        };
        (oldest..newest).map(bytes).sum()
    }

    /// Lets raft-engine copy entries, and puts the copies on record. A failure stops all writes.
    fn rewrite<T: Send>(
        &self,
        witness: &mut Witness,
        run: impl FnOnce() -> raft_engine::Result<T> + Send,
    ) -> Result<T, LogStoreError> {
        let result = with_own_cache(self.id, || without_panic(run)).and_then(|value| {
            witness.note_rewritten().map_err(|error| error.to_string())?;
            Ok(value)
        });
        result.map_err(|message| {
            self.tail.lock().has_failed = true;
            LogStoreError::Write(format!("cannot reclaim space: {message}"))
        })
    }
}
