//! The row with a slot's wake time: milliseconds since 1970, in eight bytes, little-endian.
//!
//! It lies in the slot's range, so snapshots, splits and merges carry it. It is not the plugin's data: scans,
//! backups and quotas leave it out, and a slot that has nothing else is empty.

use raft_kv_topology::Slot;

use super::{
    db::{Storage, StorageError},
    keys,
    write_set::WriteSet,
};

pub(super) fn decode(slot: Slot, row: Option<&[u8]>) -> Result<Option<u64>, StorageError> {
    let time_ms = row.map(|row| row.try_into().map(u64::from_le_bytes));
    time_ms.transpose().map_err(|_| StorageError::WakeTime(slot.0))
}

impl Storage {
    /// A slot's wake time, if it has one.
    pub fn wake_time(&self, slot: Slot) -> Result<Option<u64>, StorageError> {
        self.get(&keys::wake_key(slot), |row| decode(slot, row))?
    }
}

impl WriteSet {
    /// Makes a slot's wake due, whatever the shard's time is.
    pub fn wake_at_once(&mut self, slot: Slot) {
        self.put(&keys::wake_key(slot), &0_u64.to_le_bytes());
    }
}
