//! Whether the database still takes writes, and how long it holds them up.
//!
//! After most errors in a flush or a compaction, RocksDB refuses all writes until it is opened again.
//! An idle node would not notice, so the node polls.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use rocksdb::{ErrorKind, WriteBatch, WriteOptions};

use super::db::Storage;

/// Several times as long as a spill of the write buffer.
const SLOW_WRITE: Duration = Duration::from_millis(10);

/// The total time of the slow writes, in microseconds. It shows stalls that end between two scrapes.
#[derive(Default)]
pub(super) struct SlowWrites(AtomicU64);

impl SlowWrites {
    pub(super) fn timed<R>(&self, write: impl FnOnce() -> R) -> R {
        let began = Instant::now();
        let result = write();
        let took = began.elapsed();
        if took >= SLOW_WRITE {
            self.0.fetch_add(took.as_micros() as u64, Relaxed);
        }
        result
    }
}

/// The error after which a database took no more writes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Failure(rocksdb::Error);

impl Failure {
    /// Advice for the operator.
    pub fn advice(&self) -> &'static str {
        let is_full =
            ["No space left", "quota exceeded"].iter().any(|t| self.0.as_ref().contains(t));
        match self.0.kind() {
            ErrorKind::Corruption => {
                "a file is damaged, which a restart does not mend: start the node with an empty data \
                 folder if the other nodes have its shards"
            }
            _ if is_full => "make room on that disk and start the node again; nothing is lost",
            _ => "check that disk and start the node again; nothing is lost",
        }
    }
}

impl Storage {
    /// Passes on the result of a write or a flush, and remembers a failure of the disk. RocksDB may recover
    /// from a full disk by itself, but the replicas whose writes it has refused do not.
    pub(super) fn watched(&self, result: Result<(), rocksdb::Error>) -> Result<(), rocksdb::Error> {
        result.inspect_err(|error| {
            if matches!(error.kind(), ErrorKind::IOError | ErrorKind::Corruption) {
                self.failure.get_or_init(|| Failure(error.clone()));
            }
        })
    }

    /// Whether [`Storage::failure`] could find anything. This never waits for the disk.
    pub fn may_have_failed(&self) -> bool {
        self.failure.get().is_some() || self.background_errors() > 0
    }

    /// Why the database takes no writes, if so. This may wait for a write that is under way.
    pub fn failure(&self) -> Option<Failure> {
        if self.failure.get().is_none() {
            let mut options = WriteOptions::default();
            options.disable_wal(true);
            options.set_no_slowdown(true);
            // Any other error is a write stall.
            let _ = self.watched(self.db.write_opt(WriteBatch::default(), &options));
        }
        self.failure.get().cloned()
    }

    /// The flushes and compactions that have failed since the database was opened.
    pub fn background_errors(&self) -> u64 {
        self.property("rocksdb.background-errors")
    }

    /// The total time of the writes that took 10 ms or more, waits for other writes included.
    pub fn slow_write_time(&self) -> Duration {
        Duration::from_micros(self.slow_writes.0.load(Relaxed))
    }

    /// Whether RocksDB slows or stops writes until flushes or compactions have caught up.
    pub fn is_stalled(&self) -> bool {
        self.property("rocksdb.is-write-stopped") > 0
            || self.property("rocksdb.actual-delayed-write-rate") > 0
    }
}
