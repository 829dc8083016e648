//! The storage of transactions: savepoints over several commands, and the rows that
//! `raft_kv_topology::transaction` defines. No command may be running during any of these calls.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Overlay, Shared, Write};
use crate::{ReadView, Slot, StorageError, WriteSet, keys, wake_time};

pub(super) struct Savepoint {
    /// For each key that was written since, its earlier write in the batch layer.
    pub(super) replaced: BTreeMap<Shared, Option<Write>>,
    /// The number of commands that were measured before.
    measured: usize,
}

impl Overlay {
    /// Begins to note what sealed commands replace. Savepoints do not nest.
    pub fn savepoint(&mut self) {
        let measured = self.measuring.as_ref().map_or(0, |measuring| measuring.changes.len());
        self.savepoint = Some(Savepoint { replaced: BTreeMap::new(), measured });
    }

    /// Ends the savepoint, and keeps the writes since.
    pub fn release_savepoint(&mut self) {
        self.savepoint = None;
    }

    /// Ends the savepoint, and takes back the writes since. `undone` gets the last write of each key, in order:
    /// its slot, the rest of its stored key, and its value. Their write hashes stay.
    pub fn roll_back(&mut self, mut undone: impl FnMut(Slot, &[u8], Option<&[u8]>)) {
        let Some(Savepoint { replaced, measured }) = self.savepoint.take() else { return };
        if let Some(measuring) = &mut self.measuring {
            measuring.changes.truncate(measured);
        }
        for (key, earlier) in replaced {
            let write = self.sealed.revert(&key, earlier);
            undone(keys::slot_in(&key), &key[keys::SLOT_LEN..], write.as_deref());
        }
    }

    /// Seals a slot's writes from [`roll_back`](Self::roll_back) as one command. Its wake time is only lowered,
    /// since a change of the shard may have made a wake due meanwhile.
    pub fn redo<'a>(
        &mut self,
        slot: Slot,
        writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), StorageError> {
        self.begin(slot);
        let [prefix, _] = keys::slot_bounds(slot);
        for (key, value) in writes {
            let key = [&prefix[..], key].concat();
            if key != keys::wake_key(slot) {
                self.command.insert(key.into(), value.map(Shared::from));
            } else if let Some(time_ms) = wake_time::decode(slot, value)? {
                self.wake_at(time_ms)?;
            }
        }
        self.seal();
        Ok(())
    }

    /// The value of a slot's row of transactions.
    pub fn transaction_row(&self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.get_stored(&keys::transaction_key(slot, key), |row| row.map(Bytes::copy_from_slice))
    }

    /// Sets or removes such a row, as a command of its own.
    pub fn set_transaction_row(&mut self, slot: Slot, key: &[u8], value: Option<&[u8]>) {
        self.begin(slot);
        self.command.insert(keys::transaction_key(slot, key).into(), value.map(Shared::from));
        self.seal();
    }
}

impl WriteSet {
    /// Removes a slot's row of transactions.
    pub fn delete_transaction_row(&mut self, slot: Slot, key: &[u8]) {
        self.delete(&keys::transaction_key(slot, key));
    }
}

impl ReadView {
    /// The value of a slot's row of transactions.
    pub fn transaction_row(&self, slot: Slot, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.get(&keys::transaction_key(slot, key), |row| row.map(Bytes::copy_from_slice))
    }
}
