//! Reads and writes a slot's mail rows, which `raft_kv_topology::mail` defines. Keys are without the prefix.

use bytes::Bytes;
use raft_kv_topology::Slot;

use super::{
    ReadView, RowSink, ScanBounds, StorageError, WriteSet,
    keys::{DATA_PREFIX_LEN, mail_end, mail_key},
};

impl ScanBounds {
    /// A slot's mail rows from `start` on, up to `end` if given.
    pub fn mail(slot: Slot, start: &[u8], end: Option<&[u8]>) -> Self {
        let start = mail_key(slot, start);
        let end = end.map_or(mail_end(slot).to_vec(), |end| mail_key(slot, end).max(start.clone()));
        ScanBounds { start, end, reverse: false }
    }
}

impl ReadView {
    /// The value of a mail row.
    pub fn mail_row(&self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.get(&mail_key(slot, key), |value| value.map(Bytes::copy_from_slice))
    }

    /// Offers mail rows in order until `row` breaks.
    pub fn scan_mail(
        &self,
        slot: Slot,
        start: &[u8],
        end: Option<&[u8]>,
        row: &mut RowSink<'_>,
    ) -> Result<(), StorageError> {
        let bounds = ScanBounds::mail(slot, start, end);
        self.scan(&bounds, &mut |key, value| row(&key[DATA_PREFIX_LEN..], value))
    }
}

impl WriteSet {
    /// Sets a mail row.
    pub fn put_mail_row(&mut self, slot: Slot, key: &[u8], value: &[u8]) {
        self.put(&mail_key(slot, key), value);
    }

    /// Removes all mail rows of a slot.
    pub fn delete_mail_rows(&mut self, slot: Slot) {
        self.delete_range(&mail_key(slot, &[]), &mail_end(slot));
    }
}
