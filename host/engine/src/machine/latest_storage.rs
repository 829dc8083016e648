//! The storage of a single query: the latest state for its first key, a snapshot from then on.
//!
//! The query never sees two states. If the first key has another value in the snapshot, the query ends
//! with [`Overwritten`] before it reads anything else.

use std::sync::Arc;

use raft_kv_sandbox::{PluginStorage, RowFn, ScanId, ScanRange, StorageError};
use raft_kv_storage::{LazySnapshot, Overlay, ReadView, Slot, Storage};

use super::{query::INLINE_SCAN_TIMES, query_storage::QueryStorage};

#[derive(Debug, thiserror::Error)]
#[error("the first key that the query read was written before its next read")]
pub(super) struct Overwritten;

pub(super) struct LatestStorage {
    lazy: LazySnapshot,
    slot: Slot,
    /// From the second key or the first scan on.
    snapshot: Option<QueryStorage>,
}

impl LatestStorage {
    pub(super) fn new(storage: Arc<Storage>) -> Self {
        LatestStorage { lazy: LazySnapshot::new(storage), slot: Slot(0), snapshot: None }
    }

    /// Releases the state that was read. Required between two queries.
    pub(super) fn reset(&mut self) {
        self.lazy.reset();
        self.snapshot = None;
    }

    fn on_snapshot(&mut self) -> Result<&mut QueryStorage, StorageError> {
        if self.snapshot.is_none() {
            let snapshot = self.lazy.take().map_err(StorageError::new)?;
            let snapshot = snapshot.ok_or_else(|| StorageError::new(Overwritten))?;
            let overlay = Overlay::new(ReadView::Hasty(Arc::new(snapshot)));
            self.snapshot.insert(QueryStorage::new(overlay, INLINE_SCAN_TIMES)).begin(self.slot.0);
        }
        Ok(self.snapshot.as_mut().expect("it was there or has been taken"))
    }
}

impl PluginStorage for LatestStorage {
    fn begin(&mut self, slot: u32) {
        self.slot = Slot(slot);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.begin(slot);
        }
    }

    // A query writes nothing, so there is nothing to keep or to drop.
    fn seal(&mut self) {}

    fn discard(&mut self) {}

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        if self.snapshot.is_none()
            && self.lazy.try_get(self.slot, key, &mut *read).map_err(StorageError::new)?
        {
            return Ok(());
        }
        self.on_snapshot()?.get(key, read)
    }

    fn put(&mut self, _key: &[u8], _value: &[u8]) -> Result<(), StorageError> {
        Err(only_reads())
    }

    fn delete(&mut self, _key: &[u8]) -> Result<(), StorageError> {
        Err(only_reads())
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        self.on_snapshot()?.scan_open(scan, range)
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        self.on_snapshot()?.scan_next(scan, row)
    }

    fn scan_close(&mut self, scan: ScanId) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.scan_close(scan);
        }
    }
}

fn only_reads() -> StorageError {
    StorageError::new("a query was allowed to write: a defect of the host")
}
