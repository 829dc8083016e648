//! The storage of queries, which charges them for the time of their scans.
//!
//! Tombstones differ between replicas, so they cannot cost fuel. A query's result is not replicated,
//! so its time can be bounded instead. A scan that is open is never cut: the first one always advances.

use std::time::{Duration, Instant};

use crate::{
    storage::Overlay,
    wasm::{PluginStorage, RowFn, ScanId, ScanRange, StorageError},
};

/// Default time in scans after which a query may open no further one.
pub const MAX_SCAN_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("the query has used up its time for scans")]
pub(super) struct ScanTimeOver;

pub(super) struct QueryStorage {
    overlay: Overlay,
    allowed: Duration,
    /// By the running query.
    spent: Duration,
}

impl QueryStorage {
    pub(super) fn new(overlay: Overlay, allowed: Duration) -> Self {
        QueryStorage { overlay, allowed, spent: Duration::ZERO }
    }

    fn charged<T>(&mut self, work: impl FnOnce(&mut Overlay) -> T) -> T {
        let started = Instant::now();
        let result = work(&mut self.overlay);
        self.spent += started.elapsed();
        result
    }
}

impl PluginStorage for QueryStorage {
    fn begin(&mut self, slot: u32) {
        self.spent = Duration::ZERO;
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
        if self.spent > self.allowed {
            return Err(StorageError::new(ScanTimeOver));
        }
        self.charged(|overlay| PluginStorage::scan_open(overlay, scan, range))
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        self.charged(|overlay| PluginStorage::scan_next(overlay, scan, row))
    }

    fn scan_close(&mut self, scan: ScanId) {
        PluginStorage::scan_close(&mut self.overlay, scan);
    }
}
