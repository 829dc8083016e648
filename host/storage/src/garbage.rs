//! Deleted rows that still take up space, and the compaction that frees it.
//!
//! RocksDB starts flushes and compactions by the bytes that are written, and a tombstone is small whatever
//! it deletes. So the deleted bytes are estimated here, and the node decides when to [sweep](Storage::sweep).

use std::{
    mem,
    ops::Range,
    time::{Duration, Instant},
};

use raft_kv_topology::{MAX_SLOTS, Slot, SlotRange};
use rocksdb::CompactOptions;

use super::{
    db::{Storage, StorageError},
    keys,
};

/// This many deleted rows are looked up in each window. The others are sampled.
const MEASURED_ROWS: u64 = 1024;
const WINDOW: Duration = Duration::from_secs(1);
/// A prime, so that the sample does not follow a pattern in the deletes of a command.
const SAMPLE_STEP: u64 = 61;

/// The deleted rows of a database, as estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Garbage {
    /// Their keys and values.
    pub bytes: u64,
    /// The stored bytes that a sweep would rewrite, garbage included.
    pub among_bytes: u64,
    /// The free space that a sweep needs while it runs.
    pub needs_bytes: u64,
}

/// The plugins' keys and the ranges of slots that one write deletes.
#[derive(Default)]
pub(super) struct Deletes {
    keys: Vec<u8>,
    places: Vec<Range<usize>>,
    ranges: Vec<[Vec<u8>; 2]>,
}

impl Deletes {
    pub(super) fn add_key(&mut self, key: &[u8]) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.places.push(start..self.keys.len());
    }

    pub(super) fn add_range(&mut self, low: &[u8], high: &[u8]) {
        self.ranges.push([low.to_vec(), high.to_vec()]);
    }
}

/// Deleted bytes, and the first and the last slot that they are in.
#[derive(Clone, Copy, Default)]
pub(super) struct Deleted {
    bytes: u64,
    slots: Option<(u16, u16)>,
}

impl Deleted {
    /// Adds bytes between two stored keys. The groups' own rows are small, and left to RocksDB.
    pub(super) fn add(&mut self, bytes: u64, first: &[u8], last: &[u8]) {
        let slot = |key: &[u8]| key.first_chunk().map_or(0, |slot| u16::from_be_bytes(*slot));
        let slots = (slot(first), slot(last).min(MAX_SLOTS as u16 - 1));
        if bytes > 0 && slots.0 <= slots.1 {
            self.merge(Deleted { bytes, slots: Some(slots) });
        }
    }

    /// The same slots, with no more than these bytes.
    pub(super) fn at_most(self, bytes: u64) -> Self {
        Deleted { bytes: self.bytes.min(bytes), slots: self.slots.filter(|_| bytes > 0) }
    }

    fn merge(&mut self, other: Deleted) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        let both = self.slots.into_iter().chain(other.slots);
        self.slots = both.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
    }

    fn bounds(self) -> Option<[[u8; 2]; 2]> {
        self.slots.map(|(first, last)| [first, last + 1].map(u16::to_be_bytes))
    }
}

/// The deletes since the last sweep.
pub(super) struct Ledger {
    deleted: Deleted,
    /// The start of the current window, and the keys deleted in it.
    window: (Instant, u64),
    /// The number of pinned snapshots, and the deletes while there were any. No sweep frees those rows.
    pins: usize,
    pinned: Deleted,
    /// Those of the pins that belong to scans.
    scan_pins: usize,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Ledger {
            deleted: Deleted::default(),
            window: (Instant::now(), 0),
            pins: 0,
            pinned: Deleted::default(),
            scan_pins: 0,
        }
    }

    pub(super) fn has_pins(&self) -> bool {
        self.pins > 0
    }

    /// Scans do not put off a purge: they can overlap for ever, and they are what a purge speeds up.
    pub(super) fn puts_off_purge(&self) -> bool {
        self.pins > self.scan_pins
    }

    pub(super) fn pin(&mut self, is_of_scan: bool) {
        self.pins += 1;
        self.scan_pins += usize::from(is_of_scan);
    }

    /// After the last pin, counts its rows again, which a sweep may have taken off the ledger.
    pub(super) fn unpin(&mut self, is_of_scan: bool) {
        self.pins -= 1;
        self.scan_pins -= usize::from(is_of_scan);
        if self.pins == 0 {
            let Deleted { bytes, slots } = mem::take(&mut self.pinned);
            self.deleted.merge(Deleted { bytes: bytes.saturating_sub(self.deleted.bytes), slots });
        }
    }

    /// Counts deleted keys; gives the number of earlier ones in the window.
    fn count(&mut self, keys: usize) -> u64 {
        if self.window.0.elapsed() >= WINDOW {
            self.window = (Instant::now(), 0);
        }
        let before = self.window.1;
        self.window.1 += keys as u64;
        before
    }
}

impl Storage {
    /// Estimates what a write is about to delete. Its command has usually just read those rows, so they
    /// are cached.
    pub(super) fn measure(&self, deletes: &Deletes) -> Deleted {
        let mut deleted = Deleted::default();
        let earlier = self.ledger.lock().count(deletes.places.len());
        for (number, place) in (earlier..).zip(&deletes.places) {
            let key = &deletes.keys[place.clone()];
            let stored = || match self.find(key) {
                Ok(Some(value)) => (key.len() + value.len()) as u64,
                // A damaged row is reported by the requests that read it.
                Ok(None) | Err(_) => 0,
            };
            let bytes = match number {
                ..MEASURED_ROWS => stored(),
                _ if number.is_multiple_of(SAMPLE_STEP) => SAMPLE_STEP * stored(),
                // The slot has to be swept all the same.
                _ => 1,
            };
            deleted.add(bytes, key, key);
            self.shares.lock().note_deleted(keys::slot_in(key), bytes);
        }
        for [low, high] in &deletes.ranges {
            deleted.add(self.bytes_between(low, high), low, high);
            self.shares.lock().note_cleared(slots_between(low, high));
        }
        deleted
    }

    /// Records deletes that have been written.
    pub(super) fn note_deleted(&self, deleted: Deleted) {
        let mut ledger = self.ledger.lock();
        ledger.deleted.merge(deleted);
        if ledger.has_pins() {
            ledger.pinned.merge(deleted);
        }
    }

    /// Notes the tombstones that an earlier process has flushed, as if each deleted a row of average size.
    pub(super) fn note_stored_tombstones(&self) {
        let files = self.db.live_files().unwrap_or_default();
        let (mut bytes, mut rows) = (self.live_blob_bytes(), 0);
        for file in &files {
            bytes += file.size as u64;
            rows += file.num_entries.saturating_sub(file.num_deletions);
        }
        let mut deleted = Deleted::default();
        for file in &files {
            if let (Some(first), Some(last)) = (&file.start_key, &file.end_key) {
                deleted.add(file.num_deletions.saturating_mul(bytes / rows.max(1)), first, last);
            }
        }
        self.note_deleted(deleted);
    }

    fn bytes_between(&self, low: &[u8], high: &[u8]) -> u64 {
        self.approximate_bytes(&[slots_between(low, high)])
    }

    /// Bytes of the rows that were deleted since the last sweep began, as estimated.
    pub fn deleted_bytes(&self) -> u64 {
        self.ledger.lock().deleted.bytes.saturating_add(self.indexes.dead_bytes())
    }

    /// The deleted rows that a sweep would free. This may read the indexes of some files.
    pub fn garbage(&self) -> Garbage {
        let deleted = self.ledger.lock().deleted;
        let (bounds, of_indexes) = (deleted.bounds(), self.indexes.dead_bytes());
        if bounds.is_none() && of_indexes == 0 {
            return Garbage::default();
        }
        let stored = self.live_bytes().saturating_sub(of_indexes);
        let mut live = stored.saturating_sub(deleted.bytes);
        if live < self.settings.compaction_bytes {
            // Deleted rows are counted uncompressed.
            let uncompressed = self.uncompressed_bytes().saturating_sub(of_indexes);
            let share = deleted.bytes as f64 / uncompressed.max(stored).max(1) as f64;
            live = stored.saturating_sub((stored as f64 * share) as u64);
        }
        Garbage {
            bytes: deleted.bytes.saturating_add(of_indexes),
            among_bytes: bounds.map_or(0, |[low, high]| self.bytes_between(&low, &high))
                + of_indexes,
            needs_bytes: live.min(self.settings.compaction_bytes),
        }
    }

    /// The size of all tables, and of the blobs that they refer to.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.property("rocksdb.live-sst-files-size") + self.live_blob_bytes()
    }

    /// The keys and values in all files, before compression.
    fn uncompressed_bytes(&self) -> u64 {
        self.uncompressed_table_bytes() + self.shares.lock().large_bytes()
    }

    pub(super) fn uncompressed_table_bytes(&self) -> u64 {
        let sums = self.db.property_value("rocksdb.aggregated-table-properties");
        let sums = sums.ok().flatten().unwrap_or_default();
        let sums = sums.split(';').filter_map(|sum| sum.trim().split_once('='));
        let raw = sums.filter(|(name, _)| ["raw key size", "raw value size"].contains(name));
        raw.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
    }

    /// Flushes and compacts the slots that have deleted rows, and waits for that. Reads and writes go on.
    /// An error shows in [`Storage::failure`].
    pub fn sweep(&self) {
        let deleted = mem::take(&mut self.ledger.lock().deleted);
        // Deletes of mail rows may still be in the write buffer.
        _ = self.spill();
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        let slots = deleted.bounds().map(|[low, high]| slots_between(&low, &high));
        for [low, high] in self.indexes.begin_sweep(slots.as_slice()) {
            self.db.compact_range_opt(Some(low), Some(high), &options);
        }
        if let Some([low, high]) = deleted.bounds() {
            self.db.compact_range_opt(Some(low), Some(high), &options);
        }
    }

    /// Whether files that a compaction has replaced wait for [`delete_replaced_files`](Self::delete_replaced_files).
    ///
    /// RocksDB deletes them when a flush or a compaction ends, unless a read uses them at that moment. The end
    /// of a get deletes nothing, so without further writes they would stay.
    pub fn has_replaced_files(&self) -> bool {
        let jobs = ["rocksdb.num-running-flushes", "rocksdb.num-running-compactions"];
        self.property("rocksdb.obsolete-sst-files-size") > 0
            && jobs.into_iter().all(|running| self.property(running) == 0)
    }

    /// Deletes the tables and blob files that nothing uses.
    pub fn delete_replaced_files(&self) -> Result<(), StorageError> {
        // RocksDB has no call for it, but looks for such files when deletions resume.
        self.db.disable_file_deletions()?;
        Ok(self.db.enable_file_deletions()?)
    }

    /// Ends a sweep that is under way, and all later flushes and compactions. For a node that stops.
    pub fn stop_background_work(&self) {
        self.db.cancel_all_background_work(false);
    }
}

/// The slots that have stored keys with `low <= key < high`.
pub(super) fn slots_between(low: &[u8], high: &[u8]) -> SlotRange {
    let end = keys::slot_in(high).0 + u32::from(high.len() > size_of::<u16>());
    SlotRange { start: Slot(keys::slot_in(low).0.min(MAX_SLOTS)), end: Slot(end.min(MAX_SLOTS)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{StorageOptions, WriteSet, data_key};

    const ALL: SlotRange = SlotRange { start: Slot(0), end: Slot(8) };

    fn key(number: u32) -> Vec<u8> {
        data_key(Slot(number % 8), &number.to_be_bytes())
    }

    fn fill(storage: &Storage, rows: u32, value_bytes: usize) {
        let mut writes = WriteSet::new();
        for number in 0..rows {
            let mut value = vec![0; value_bytes];
            rand::fill(&mut value[..]);
            writes.put(&key(number), &value);
        }
        storage.write(writes).unwrap();
        storage.flush().unwrap();
    }

    fn delete(storage: &Storage, numbers: impl Iterator<Item = u32>) {
        let mut writes = WriteSet::new();
        numbers.for_each(|number| writes.delete(&key(number)));
        storage.write(writes).unwrap();
    }

    #[track_caller]
    fn assert_about(found: u64, expected: u64, case: &str) {
        assert!(found.abs_diff(expected) <= 400_000, "{case}: {found}, not {expected}");
    }

    #[test]
    fn deleted_rows_are_estimated_and_a_sweep_frees_them() {
        type Case<'a> = (&'a str, u32, u64, &'a dyn Fn(&Storage));
        let cases: [Case<'_>; 4] = [
            ("large values", 40, 3_000_000, &|storage| delete(storage, 0..30)),
            ("sampled values", 4000, 2_000_000, &|storage| delete(storage, 0..2000)),
            ("missing keys", 40, 0, &|storage| delete(storage, 100..200)),
            ("two slots", 40, 1_000_000, &|storage| {
                storage.wipe(&[SlotRange { start: Slot(2), end: Slot(4) }]).unwrap()
            }),
        ];
        for (case, rows, deleted_bytes, remove) in cases {
            let folder = tempfile::tempdir().unwrap();
            let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
            fill(&storage, rows, 4_000_000 / rows as usize);
            remove(&storage);
            assert_about(storage.garbage().bytes, deleted_bytes, case);
            assert_about(storage.approximate_bytes(&[ALL]), 4_000_000, case);
            storage.sweep();
            assert_about(storage.approximate_bytes(&[ALL]), 4_000_000 - deleted_bytes, case);
            assert_eq!(storage.garbage(), Garbage::default(), "{case}");
        }
    }

    #[test]
    fn a_sweep_frees_rows_whose_deletes_are_in_the_write_buffer() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
        let (mut puts, mut deletes) = (WriteSet::new(), WriteSet::new());
        for number in 0..40 {
            let (key, mut value) = (keys::mail_key(Slot(0), &[number]), vec![0; 100_000]);
            rand::fill(&mut value[..]);
            puts.put(&key, &value);
            deletes.delete(&key);
        }
        storage.write(puts).unwrap();
        storage.flush().unwrap();
        assert_about(storage.live_bytes(), 4_000_000, "before the deletes");
        storage.write(deletes).unwrap();
        storage.sweep();
        assert_about(storage.live_bytes(), 0, "after the sweep");
    }

    #[test]
    fn a_sweep_of_compressed_rows_needs_space_for_those_that_stay() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
        let mut writes = WriteSet::new();
        for number in 0..40 {
            let mut value = vec![0; 500_000];
            rand::fill(&mut value[..50_000]);
            writes.put(&key(number), &value);
        }
        storage.write(writes).unwrap();
        storage.flush().unwrap();
        storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        let stored = storage.approximate_bytes(&[ALL]);
        delete(&storage, 0..10);
        assert_about(storage.garbage().needs_bytes, stored / 4 * 3, "30 of 40 rows");
    }

    #[test]
    fn flushed_deletes_are_remembered_across_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Storage::open(folder.path(), StorageOptions::default()).unwrap();
        let storage = open();
        fill(&storage, 40, 100_000);
        storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        // Empty rows halve the average size.
        let mut writes = WriteSet::new();
        (100..140).for_each(|number| writes.put(&key(number), b""));
        storage.write(writes).unwrap();
        delete(&storage, 0..20);
        storage.flush().unwrap();
        drop(storage);
        let storage = open();
        assert_about(storage.garbage().bytes, 1_000_000, "20 of 80 rows");
        storage.sweep();
        assert_about(storage.approximate_bytes(&[ALL]), 2_000_000, "half of the large rows");
    }
}
