//! Finds where a scan begins in each of many slots, with one iterator for all of them.

use std::mem;

use raft_kv_topology::Slot;

use super::{
    OwnedSnapshot, ScanBounds, StorageError,
    iterator::bounded,
    keys::{self, DATA_PREFIX_LEN},
    keys_only::skip_blobs,
    tombstones::counted,
};

/// Tombstones that one seek passes at most. They may lie in slots that are not asked for.
const MOST_SKIPPED: u64 = 128;

/// The first of the plugin's keys in a slot, from some key on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FirstKey {
    /// The slot has none.
    None,
    At(Vec<u8>),
    /// The seek was aborted after too many tombstones.
    Unknown,
}

impl OwnedSnapshot {
    /// The first key from `from` on in each of these slots, which ascend. A seek that ends in a later slot also
    /// answers for those between, so empty slots cost nothing.
    pub fn first_keys(&self, slots: &[Slot], from: &[u8]) -> Result<Vec<FirstKey>, StorageError> {
        let (Some(first), Some(last)) = (slots.first(), slots.last()) else {
            return Ok(Vec::new());
        };
        let mut bounds = ScanBounds::new(*first, from, None, false);
        bounds.end = keys::data_end(*last).to_vec();
        let mut options = bounded([&bounds.start, &bounds.end]);
        options.set_max_skippable_internal_keys(MOST_SKIPPED);
        skip_blobs(&mut options);
        let (mut rows, mut tombstones) = counted(|| self.iterate(&bounds, options));
        let mut keys = Vec::with_capacity(slots.len());
        for slot in slots {
            let prefix = keys::data_prefix(*slot);
            bounds.start[..DATA_PREFIX_LEN].copy_from_slice(&prefix);
            let is_behind = rows.key().map_or(rows.has_given_up(), |key| *key < *bounds.start);
            if is_behind && slot != first {
                tombstones = counted(|| rows.seek(&bounds.start)).1;
            }
            let passed = mem::take(&mut tombstones);
            // After giving up, the slot's own scan finds the end of the tombstones.
            if passed > 0 && !rows.has_given_up() {
                let reached = rows.key().unwrap_or(&bounds.end);
                self.storage().litter.note([&bounds.start, reached], 0, passed);
            }
            keys.push(match rows.row() {
                Ok(row) => match row.and_then(|(key, _)| key.strip_prefix(&prefix)) {
                    Some(key) => FirstKey::At(key.to_vec()),
                    None => FirstKey::None,
                },
                Err(error) if error.is_incomplete() => FirstKey::Unknown,
                Err(error) => return Err(error),
            });
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;
    use crate::{Storage, StorageOptions, WriteSet, data_key};

    fn open(folder: &tempfile::TempDir) -> Arc<Storage> {
        Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap())
    }

    #[test]
    fn the_first_keys_are_those_of_files_memtables_and_the_buffer_together() {
        let (folder, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
        let (storage, mut rows) = (open(&folder), BTreeSet::new());
        for step in 0..400 {
            let (slot, key) = (rng.random_range(0..24), rng.random_range(0..6));
            let mut writes = WriteSet::new();
            writes.put_session((Slot(rng.random_range(0..24)), 7), b"session");
            if rng.random_bool(0.3) {
                writes.put_row(Slot(slot), &[key], b"value");
                rows.insert((slot, key));
            } else if rows.remove(&(slot, key)) {
                writes.delete(&data_key(Slot(slot), &[key]));
            }
            storage.write(writes).unwrap();
            if step % 100 == 50 {
                storage.flush().unwrap();
            }
            let slots: Vec<Slot> = (0..24).filter(|_| rng.random_bool(0.7)).map(Slot).collect();
            let expected = slots.iter().map(|slot| {
                let first = rows.range((slot.0, key)..(slot.0 + 1, 0)).next();
                first.map_or(FirstKey::None, |(_, key)| FirstKey::At(vec![*key]))
            });
            let found = OwnedSnapshot::new(Arc::clone(&storage)).first_keys(&slots, &[key]);
            assert_eq!(found.unwrap(), expected.collect::<Vec<_>>(), "step {step}");
        }
    }

    #[test]
    fn large_values_are_not_read_for_their_keys() {
        const VALUE_BYTES: usize = 256 << 10;
        let folder = tempfile::tempdir().unwrap();
        let (storage, mut writes) = (open(&folder), WriteSet::new());
        let slots: Vec<Slot> = (0..16).map(Slot).collect();
        slots.iter().for_each(|slot| writes.put_row(*slot, b"photo", &vec![7; VALUE_BYTES]));
        storage.write(writes).unwrap();
        storage.flush().unwrap();
        let found = OwnedSnapshot::new(Arc::clone(&storage)).first_keys(&slots, b"config");
        assert_eq!(found.unwrap(), vec![FirstKey::At(b"photo".to_vec()); slots.len()]);
        let read_bytes = storage.property("rocksdb.block-cache-usage");
        assert!(read_bytes < VALUE_BYTES as u64, "{read_bytes}");
    }

    #[test]
    fn many_deleted_rows_make_only_their_own_slot_unknown() {
        let folder = tempfile::tempdir().unwrap();
        let (storage, mut writes) = (open(&folder), WriteSet::new());
        for number in 0..1000_u32 {
            writes.delete(&data_key(Slot(1), &number.to_be_bytes()));
        }
        (0..3).for_each(|slot| writes.put_row(Slot(slot), b"z", b""));
        storage.write(writes).unwrap();
        let found = OwnedSnapshot::new(storage).first_keys(&[0, 1, 2, 3].map(Slot), b"").unwrap();
        let last = FirstKey::At(b"z".to_vec());
        assert_eq!(found, [last.clone(), FirstKey::Unknown, last, FirstKey::None]);
    }
}
