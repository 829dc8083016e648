//! The database of a node that is stopped: verifying it, and copying it.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use raft_kv_topology::{Slot, SlotRange};

use super::{Storage, StorageError, iterator::bounded, keys, wake_time};

impl Storage {
    /// Calls `row` with each key and value that the plugin stored in a slot, in order, until it fails.
    pub fn plugin_rows<E: From<StorageError>>(
        &self,
        slot: Slot,
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.spill()?;
        let mut options = bounded([keys::data_prefix(slot), keys::data_end(slot)]);
        options.set_verify_checksums(true);
        options.fill_cache(false);
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            row(&key[keys::DATA_PREFIX_LEN..], value)?;
            rows.next();
        }
        Ok(rows.status().map_err(StorageError::from)?)
    }

    /// Reads all rows of these slots, which verifies the checksums of their blocks and the wake times, and
    /// counts them.
    pub fn verify(&self, ranges: &[SlotRange]) -> Result<u64, StorageError> {
        self.spill()?;
        let mut rows = 0;
        for range in ranges {
            let mut options = bounded(keys::range_bounds(*range));
            options.set_verify_checksums(true);
            options.fill_cache(false);
            self.each(options, &mut |key, value| {
                let slot = keys::slot_in(key);
                if key == keys::wake_key(slot) {
                    wake_time::decode(slot, Some(value))?;
                }
                rows += 1;
                Ok(())
            })?;
        }
        Ok(rows)
    }
}

/// Copies a database that is closed into the new folder `to`, durably. Tables and blob files never change, so the
/// copy shares them where the file system has hard links.
pub fn copy_database(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        let is_fixed = path.extension().is_some_and(|suffix| suffix == "sst" || suffix == "blob");
        let is_linked = is_fixed && fs::hard_link(&path, &target).is_ok();
        if !is_linked && path.is_file() {
            fs::copy(&path, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}
