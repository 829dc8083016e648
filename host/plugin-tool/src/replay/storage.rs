//! A record's rows as a plugin's storage.
//!
//! *Invariant:* a read beyond the record fails with [`Unrecorded`], and never sees an absent row.

use std::{any::Any, collections::BTreeMap, ops::ControlFlow, vec};

use raft_kv_sandbox::{
    MemoryStorage, Outgoing, PluginStorage, RowFn, ScanId, ScanRange, StorageError,
};
use raft_kv_sdk::record::{Ranges, Record, Unrecorded};

#[derive(Clone)]
pub(super) struct RecordedStorage {
    pub(super) rows: MemoryStorage,
    /// The recorded keys, and those that have been written since.
    known: Ranges,
    /// The same without the running command's writes.
    sealed: Ranges,
    scans: BTreeMap<u8, OpenScan>,
    send_results: vec::IntoIter<u32>,
}

#[derive(Clone)]
struct OpenScan {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    reverse: bool,
    /// The keys that were known when it was opened, since it sees no later write.
    known: Ranges,
}

impl OpenScan {
    fn check(&self, next: Option<&[u8]>) -> Result<(), Unrecorded> {
        let (start, end) = (self.start.as_slice(), self.end.as_deref());
        self.known.check_scan(&raft_kv_sdk::ScanRange { start, end, reverse: self.reverse }, next)
    }
}

impl RecordedStorage {
    pub(super) fn of(record: &Record) -> Self {
        let mut rows = MemoryStorage::default();
        for (key, value) in &record.rows {
            rows.insert(record.call.slot, key, value);
        }
        RecordedStorage {
            rows,
            known: record.known.clone(),
            sealed: record.known.clone(),
            scans: BTreeMap::new(),
            send_results: record.send_results.clone().into_iter(),
        }
    }

    /// The same rows, with other keys as the known ones.
    pub(super) fn knowing(self, known: Ranges) -> Self {
        RecordedStorage { sealed: known.clone(), known, ..self }
    }

    pub(super) fn back(storage: Box<dyn PluginStorage>) -> Self {
        let any: Box<dyn Any> = storage;
        *any.downcast().expect("an executor gives back the storage that it got")
    }
}

impl PluginStorage for RecordedStorage {
    fn begin(&mut self, slot: u32) {
        self.rows.begin(slot);
    }

    fn seal(&mut self) {
        self.sealed.clone_from(&self.known);
        self.rows.seal();
    }

    fn discard(&mut self) {
        self.known.clone_from(&self.sealed);
        self.rows.discard();
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        self.known.check_get(key).map_err(StorageError::new)?;
        self.rows.get(key, read)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.known.add_key(key);
        self.rows.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.known.add_key(key);
        self.rows.delete(key)
    }

    fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        self.rows.wake_at(time_ms)
    }

    fn clear_wake(&mut self) -> Result<(), StorageError> {
        self.rows.clear_wake()
    }

    fn send(&mut self, message: Outgoing) -> Result<u32, StorageError> {
        match self.send_results.next() {
            Some(refusal @ 1..) => Ok(refusal),
            _ => self.rows.send(message),
        }
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        let (start, end) = (range.start.to_vec(), range.end.map(<[u8]>::to_vec));
        let known = self.known.clone();
        self.scans.insert(scan.0, OpenScan { start, end, reverse: range.reverse, known });
        self.rows.scan_open(scan, range)
    }

    /// The last recorded rows come as a short chunk, since the plugin may need no more.
    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        let (open, mut has_offered) = (&self.scans[&scan.0], false);
        self.rows.scan_next(scan, &mut |key, value| {
            if open.check(Some(key)).is_err() {
                return ControlFlow::Break(());
            }
            has_offered = true;
            row(key, value)
        })?;
        if has_offered { Ok(()) } else { open.check(None).map_err(StorageError::new) }
    }

    fn scan_close(&mut self, scan: ScanId) {
        self.scans.remove(&scan.0);
        self.rows.scan_close(scan);
    }
}
