//! Adapts the overlay to the sandbox's storage trait.

use raft_kv_sandbox::{Outgoing, PluginStorage, RowFn, ScanId, ScanRange, StorageError};
use raft_kv_storage::{Overlay, Slot};

/// An [`Overlay`] as the storage of a plugin.
pub struct OverlayStorage(pub Overlay);

impl PluginStorage for OverlayStorage {
    fn begin(&mut self, slot: u32) {
        self.0.begin(Slot(slot));
    }

    fn seal(&mut self) {
        self.0.seal();
    }

    fn discard(&mut self) {
        self.0.discard();
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        self.0.get(key, read).map_err(StorageError::new)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.0.put(key, value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.0.delete(key);
        Ok(())
    }

    fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        self.0.wake_at(time_ms).map_err(StorageError::new)
    }

    fn clear_wake(&mut self) -> Result<(), StorageError> {
        self.0.clear_wake();
        Ok(())
    }

    fn send(&mut self, message: Outgoing) -> Result<u32, StorageError> {
        super::mail::send(&mut self.0, message)
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        self.0.scan_open(scan.0, range.start, range.end, range.reverse).map_err(StorageError::new)
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        self.0.scan_next(scan.0, row).map_err(StorageError::new)
    }

    fn scan_close(&mut self, scan: ScanId) {
        self.0.scan_close(scan.0);
    }
}
