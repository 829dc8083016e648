//! The storage of queries, which charges them for the time of their scans.
//!
//! Tombstones differ between replicas, so they cannot cost fuel. A query's result is not replicated,
//! so its time can be bounded instead. A scan that is open is never cut: the first one always advances.

use std::time::Duration;

use raft_kv_sandbox::{PluginStorage, RowFn, ScanId, ScanRange, StorageError};
use raft_kv_storage::Overlay;

use super::OverlayStorage;

/// Default time in scans after which a query may open no further one.
pub const MAX_SCAN_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("the query has used up its time for scans")]
pub(super) struct ScanTimeOver;

/// Limits on the time in scans.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScanTimes {
    /// A query opens no further scan after this much.
    pub(super) query: Duration,
    /// A job begins no further query after this much.
    pub(super) job: Duration,
}

pub(super) struct QueryStorage {
    overlay: OverlayStorage,
    allowed: ScanTimes,
    /// Scan time used by the job's earlier queries.
    spent_before: Duration,
}

impl QueryStorage {
    pub(super) fn new(overlay: Overlay, allowed: ScanTimes) -> Self {
        QueryStorage { overlay: OverlayStorage(overlay), allowed, spent_before: Duration::ZERO }
    }
}

impl PluginStorage for QueryStorage {
    fn begin(&mut self, slot: u32) {
        self.spent_before = self.overlay.0.scan_time();
        PluginStorage::begin(&mut self.overlay, slot);
    }

    fn seal(&mut self) {
        PluginStorage::seal(&mut self.overlay);
    }

    fn discard(&mut self) {
        PluginStorage::discard(&mut self.overlay);
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        PluginStorage::get(&mut self.overlay, key, read)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        PluginStorage::put(&mut self.overlay, key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        PluginStorage::delete(&mut self.overlay, key)
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        if self.overlay.0.scan_time() - self.spent_before > self.allowed.query {
            return Err(StorageError::new(ScanTimeOver));
        }
        PluginStorage::scan_open(&mut self.overlay, scan, range)
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        PluginStorage::scan_next(&mut self.overlay, scan, row)
    }

    fn scan_close(&mut self, scan: ScanId) {
        PluginStorage::scan_close(&mut self.overlay, scan);
    }

    fn is_out_of_time(&self) -> bool {
        self.overlay.0.scan_time() > self.allowed.job
    }
}
