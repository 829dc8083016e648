//! Begins, builds and deletes indexes. One caller does so at a time, so no build writes behind a deletion.

use std::{
    mem,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use raft_kv_topology::{Slot, SlotRange};

use super::{Index, rows};
use crate::{
    Storage, StorageError, iterator::bounded, keys, keys_only::skip_blobs, row_cache::Reach,
    write_buffer::Batch,
};

/// The credit at which a build begins: about 50 ms in seeks.
pub(super) const FIRST_CREDIT: i64 = 16_384;
/// The rows of one write of a build. Appliers wait for it.
const ROWS_AT_ONCE: usize = 512;
/// The time that one call spends on builds.
const BUILD_TIME: Duration = Duration::from_millis(250);

impl Index {
    /// The bound of its credit and of its debt: the cost of building it again.
    fn worth(&self) -> i64 {
        self.built_rows.load(Relaxed).max(FIRST_CREDIT)
    }

    fn may_build(&self) -> bool {
        self.ready_since.get().is_none() && self.credit.load(Relaxed) > 0
    }
}

impl Storage {
    /// Whether [`merge_runs`](Self::merge_runs) has something to do. This never waits for the disk.
    pub fn has_costly_runs(&self) -> bool {
        let indexes = &self.indexes;
        let is_due = |index: &Arc<Index>| {
            index.may_build() || index.credit.load(Relaxed).abs() > index.worth()
        };
        indexes.all().iter().any(is_due)
            || indexes.next_id.try_lock().is_some_and(|id| id.is_none())
            || indexes.wanted.lock().values().any(|(_, credit)| *credit >= FIRST_CREDIT)
            || !indexes.retired.lock().is_empty()
    }

    /// Merges the slots' sorted runs of keys into indexes where scans pay for that, a part in each call, and deletes
    /// the indexes that no longer pay. Unless the disk `has_room`, it deletes all. It may wait like a write.
    pub fn merge_runs(&self, has_room: bool) -> Result<(), StorageError> {
        let (indexes, until) = (&self.indexes, Instant::now() + BUILD_TIME);
        let mut next_id = indexes.next_id.lock();
        if next_id.is_none() {
            self.delete_earlier_indexes()?;
        }
        let next_id = next_id.get_or_insert(0);
        if has_room {
            self.begin_indexes(next_id);
        }
        for index in indexes.all() {
            while has_room && index.may_build() && Instant::now() < until {
                self.build_part(&index).inspect_err(|_| indexes.retire(&index.slots))?;
            }
            if !has_room || index.credit.fetch_min(index.worth(), Relaxed) < -index.worth() {
                indexes.retire(&index.slots);
            }
        }
        let retired = mem::take(&mut *indexes.retired.lock());
        retired.into_iter().try_for_each(|id| self.delete_index_rows([id, id + 1].map(rows::head)))
    }

    /// An older release may have written keys since they were kept.
    fn delete_earlier_indexes(&self) -> Result<(), StorageError> {
        let mut stored = self.db.raw_iterator_opt(bounded(rows::ALL));
        stored.seek_to_first();
        stored.status()?;
        if stored.valid() { self.delete_index_rows(rows::ALL) } else { Ok(()) }
    }

    fn begin_indexes(&self, next_id: &mut u64) {
        let indexes = &self.indexes;
        let Some(_no_bypass) = indexes.bypassing.try_write() else { return };
        let is_due = |_: &Slot, (_, credit): &mut (Vec<SlotRange>, i64)| *credit >= FIRST_CREDIT;
        let due = Vec::from_iter(indexes.wanted.lock().extract_if(.., is_due));
        for (first, (slots, credit)) in due {
            if indexes.of(&slots).is_some() {
                continue;
            }
            // These are from before a split or a merge.
            indexes.retire(&slots);
            let index = Arc::new(Index {
                id: *next_id,
                slots,
                credit: credit.into(),
                built_rows: 0.into(),
                next_key: keys::data_prefix(first).to_vec().into(),
                ready_since: OnceLock::new(),
            });
            *next_id += 1;
            let entries = index.slots.iter().map(|range| (range.start, Arc::clone(&index)));
            indexes.kept.write().extend(entries);
        }
    }

    /// Adds the rows of the next keys. A key that is deleted meanwhile gets a surplus row.
    fn build_part(&self, index: &Index) -> Result<(), StorageError> {
        // The database now has each write that did not know of the index.
        self.spill()?;
        let (mut next_key, mut batch, mut row) =
            (index.next_key.lock(), Batch::default(), Vec::new());
        let ranges = index.slots.iter().map(|range| keys::range_bounds(*range));
        let Some([low, high]) = ranges.filter(|[_, high]| next_key[..] < high[..]).min() else {
            _ = index.ready_since.set(self.rows.now());
            return Ok(());
        };
        let mut options = bounded([next_key.as_slice().max(&low[..]), &high[..]]);
        options.fill_cache(false);
        skip_blobs(&mut options);
        let mut stored = self.db.raw_iterator_opt(options);
        stored.seek_to_first();
        for _ in 0..ROWS_AT_ONCE {
            let Some(key) = stored.key() else { break };
            if keys::is_data(key) {
                batch.push(rows::encode(index.id, key, &mut row), Some(&[]));
                stored.next();
            } else {
                let [_, next_slot] = keys::slot_bounds(keys::slot_in(key));
                stored.seek(next_slot);
            }
        }
        stored.status()?;
        *next_key = stored.key().unwrap_or(&high).to_vec();
        index.credit.fetch_sub(batch.len() as i64, Relaxed);
        index.built_rows.fetch_add(batch.len() as i64, Relaxed);
        self.write_index_rows(batch)
    }

    fn delete_index_rows(&self, [low, high]: [impl AsRef<[u8]>; 2]) -> Result<(), StorageError> {
        let sizes =
            self.db.get_approximate_sizes(&[rocksdb::Range::new(low.as_ref(), high.as_ref())]);
        let mut batch = Batch::default();
        batch.bypass().delete_range(low, high);
        self.write_index_rows(batch)?;
        self.indexes.dead_bytes.fetch_add(sizes.iter().sum(), Relaxed);
        Ok(())
    }

    /// It advances the clock that dates snapshots.
    fn write_index_rows(&self, batch: Batch) -> Result<(), StorageError> {
        let write = || self.buffer.write(&self.db, batch, |_| {});
        Ok(self.watched(self.rows.change(Reach::Keys(&[]), write))?)
    }
}
