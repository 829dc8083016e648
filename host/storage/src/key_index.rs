//! Indexes that list the keys of a shard's slots in one order, so that a short scan need not seek in each slot.
//!
//! An index is a cache in the database. It lies in no slot, apply never reads it, and no restart keeps it.
//!
//! Invariants:
//! - While an index is *kept*, each write of a key in its slots adds or deletes the key's row atomically.
//! - A snapshot that is newer than the end of a kept index's build has a row for each key. Surplus rows are harmless.
//! - An index is never repaired. A change that bypasses it retires it first.
//!
//! Short scans earn *credit* for their slots, and each row that is written costs one. That starts and paces a build,
//! and retires an index which costs the writes more than it saves the scans.

mod rows;
mod upkeep;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::{Mutex, RwLock};
use raft_kv_topology::{Slot, SlotRange, count, overlap};

use super::{
    OwnedSnapshot, ScanBounds, Storage, StorageError,
    iterator::{RowIterator, bounded},
    keys,
    row_cache::Moment,
    tombstones::{Litter, counted},
    write_buffer::Batch,
};

/// A seek in a slot takes about as long as writing this many rows of an index.
const CREDIT_PER_SLOT: i64 = 4;
/// Tombstones that one step of a walk passes at most.
const MOST_SKIPPED: u64 = 1024;

struct Index {
    id: u64,
    slots: Vec<SlotRange>,
    credit: AtomicI64,
    /// The rows that its build has written.
    built_rows: AtomicI64,
    /// The stored key at which its build goes on.
    next_key: Mutex<Vec<u8>>,
    ready_since: OnceLock<Moment>,
}

/// The indexes of a database.
#[derive(Default)]
pub(super) struct KeyIndexes {
    /// By the start of each of their ranges, which do not overlap.
    kept: RwLock<BTreeMap<Slot, Arc<Index>>>,
    /// The credit of shards without an index, by their first slot.
    wanted: Mutex<BTreeMap<Slot, (Vec<SlotRange>, i64)>>,
    /// The ids whose rows have yet to be deleted.
    retired: Mutex<Vec<u64>>,
    /// Read-locked during a change that bypasses the indexes. No build begins meanwhile.
    bypassing: RwLock<()>,
    /// Held during upkeep. None until the rows of earlier processes are deleted.
    next_id: Mutex<Option<u64>>,
    /// The size of the deleted indexes that no sweep has freed yet.
    dead_bytes: AtomicU64,
}

/// The plugins' keys that one write changes. An index may begin after they were noted.
#[derive(Default)]
pub(super) struct DataKeys {
    bytes: Vec<u8>,
    /// The end of each stored key in `bytes`, and whether it is put.
    ends: Vec<(usize, bool)>,
    cleared: Vec<SlotRange>,
}

impl DataKeys {
    pub(super) fn note(&mut self, key: &[u8], is_put: bool) {
        if keys::is_data(key) {
            self.bytes.extend_from_slice(key);
            self.ends.push((self.bytes.len(), is_put));
        }
    }

    pub(super) fn note_cleared(&mut self, slots: SlotRange) {
        self.cleared.push(slots);
    }
}

impl KeyIndexes {
    /// Adds the indexes' rows to a write, under the lock that orders the writes.
    pub(super) fn follow(&self, written: &DataKeys, batch: &mut Batch) {
        if !written.cleared.is_empty() {
            self.retire(&written.cleared);
        }
        let (kept, mut start, mut row) = (self.kept.read(), 0, Vec::new());
        if kept.is_empty() {
            return;
        }
        for &(end, is_put) in &written.ends {
            let key = &written.bytes[start..end];
            let slot = keys::slot_in(key);
            if let Some((_, index)) = kept.range(..=slot).next_back()
                && index.slots.iter().any(|range| range.contains(slot))
            {
                batch.push(rows::encode(index.id, key, &mut row), is_put.then_some(&[]));
                index.credit.fetch_sub(1, Relaxed);
            }
            start = end;
        }
    }

    /// Runs a change of these slots that does not [`follow`](Self::follow).
    pub(super) fn bypass<R>(&self, slots: &[SlotRange], change: impl FnOnce() -> R) -> R {
        let _bypassing = self.bypassing.read();
        self.retire(slots);
        change()
    }

    pub(super) fn dead_bytes(&self) -> u64 {
        self.dead_bytes.load(Relaxed)
    }

    /// The rows that a sweep of these slots compacts too: those of their indexes, and of the deleted ones.
    pub(super) fn begin_sweep(&self, slots: &[SlotRange]) -> Vec<[impl AsRef<[u8]> + use<>; 2]> {
        let (mut kept, has_dead) = (self.all(), self.dead_bytes.swap(0, Relaxed) > 0);
        kept.sort_by_key(|index| index.id);
        let (mut ids, mut next) = (Vec::new(), 0);
        for index in kept {
            ids.extend((has_dead && next < index.id).then_some([next, index.id]));
            next = index.id + 1;
            ids.extend(overlap(&index.slots, slots).then_some([index.id, next]));
        }
        ids.extend(has_dead.then_some([next, u64::MAX]));
        ids.into_iter().map(|ids| ids.map(rows::head)).collect()
    }

    fn retire(&self, slots: &[SlotRange]) {
        self.kept.write().retain(|start, index| {
            let ends = overlap(&index.slots, slots);
            if ends && *start == index.slots[0].start {
                self.retired.lock().push(index.id);
            }
            !ends
        });
    }

    fn of(&self, slots: &[SlotRange]) -> Option<Arc<Index>> {
        self.kept.read().get(&slots.first()?.start).filter(|index| index.slots == slots).cloned()
    }

    fn all(&self) -> Vec<Arc<Index>> {
        let kept = self.kept.read();
        let firsts = kept.iter().filter(|(start, index)| **start == index.slots[0].start);
        firsts.map(|(_, index)| Arc::clone(index)).collect()
    }
}

impl Storage {
    /// Credits a scan of these ascending slots that an index has served, or could have.
    #[doc(hidden)]
    pub fn note_short_scan(&self, slots: &[SlotRange]) {
        let earned = CREDIT_PER_SLOT * i64::from(count(slots));
        if let Some(index) = self.indexes.of(slots) {
            index.credit.fetch_add(earned, Relaxed);
        } else if let Some(first) = slots.first() {
            let mut wanted = self.indexes.wanted.lock();
            match wanted.get_mut(&first.start).filter(|(known, _)| known == slots) {
                Some((_, credit)) => *credit += earned,
                None => _ = wanted.insert(first.start, (slots.to_vec(), earned)),
            }
        }
    }

    /// Whether an index serves the scans of exactly these slots.
    #[doc(hidden)]
    pub fn has_key_index(&self, slots: &[SlotRange]) -> bool {
        self.indexes.of(slots).is_some_and(|index| index.ready_since.get().is_some())
    }
}

/// A step of a [`KeyWalk`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexedKey {
    /// The slot may have this key.
    At(Vec<u8>, Slot),
    End,
    /// The walk ends early, at a long key or among many tombstones.
    Unknown,
}

impl IndexedKey {
    /// A longer key ends a walk.
    pub const MOST_BYTES: usize = rows::MOST_KEY_BYTES;
}

/// The keys of some slots in a snapshot, in order.
pub struct KeyWalk<'a> {
    rows: RowIterator<'a>,
    bounds: ScanBounds,
    litter: &'a Litter,
    steps: u64,
    tombstones: u64,
}

impl Drop for KeyWalk<'_> {
    fn drop(&mut self) {
        let reached = self.rows.key().unwrap_or(&self.bounds.end);
        self.litter.note([&self.bounds.start, reached], self.steps, self.tombstones);
    }
}

impl KeyWalk<'_> {
    pub fn step(&mut self) -> Result<IndexedKey, StorageError> {
        let key = match self.rows.row() {
            Ok(Some((row, _))) => rows::decode(row),
            Ok(None) => return Ok(IndexedKey::End),
            Err(error) if error.is_incomplete() => None,
            Err(error) => return Err(error),
        };
        let Some((key, slot)) = key else { return Ok(IndexedKey::Unknown) };
        self.steps += 1;
        self.tombstones += counted(|| self.rows.advance()).1;
        Ok(IndexedKey::At(key, slot))
    }
}

impl OwnedSnapshot {
    /// Walks the keys with a prefix, from a key on that is not below it. None without an index of exactly these slots.
    #[doc(hidden)]
    pub fn walk_keys(
        &self,
        slots: &[SlotRange],
        prefix: &[u8],
        from: &[u8],
    ) -> Option<KeyWalk<'_>> {
        let index = self.storage().indexes.of(slots)?;
        index.ready_since.get().filter(|since| **since <= self.before)?;
        let bounds = rows::bounds(index.id, prefix, from)?;
        let mut options = bounded([&bounds.start, &bounds.end]);
        options.set_max_skippable_internal_keys(MOST_SKIPPED);
        let (rows, tombstones) = counted(|| self.iterate(&bounds, options));
        Some(KeyWalk { rows, bounds, litter: &self.storage().litter, steps: 0, tombstones })
    }
}

#[cfg(test)]
mod tests;
