//! Finds the key ranges in which scans pass many tombstones, and *purges* them by a compaction.
//!
//! RocksDB's own trigger, `memtable_op_scan_flush_trigger`, sees only forward scans of the active memtable, and
//! acts only at the next write. So its counter of skipped tombstones is read here. A purge is due once the scans
//! have lost about as much time as the last one took.

use std::{
    cell::Cell,
    cmp::Reverse,
    mem,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rocksdb::{
    BottommostLevelCompaction, CompactOptions,
    perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats},
};

use super::{Storage, StorageError, db::stop_counting, iterator::bounded, keys_only::skip_blobs};

/// Fewer tombstones than this cost a scan less than its seek.
const FEW: u64 = 16;
/// The time to pass one, and the row that it hides.
const NANOS_EACH: u64 = 250;
/// A purge counts as taking at least this long.
const LEAST_PURGE: Duration = Duration::from_millis(25);
/// A purge begins no further range after this time.
const PURGE_FOR: Duration = Duration::from_secs(1);
const MOST_RANGES: usize = 64;

thread_local! {
    static COUNTERS: PerfContext = PerfContext::default();
    static BUFFERED: Cell<u64> = const { Cell::new(0) };
}

/// Counts a tombstone that this thread has passed in the write buffer.
pub(super) fn count_buffered() {
    BUFFERED.set(BUFFERED.get() + 1);
}

/// Runs `scan`, and gives the number of tombstones that it passed.
pub(super) fn counted<T>(scan: impl FnOnce() -> T) -> (T, u64) {
    let so_far =
        || BUFFERED.get() + COUNTERS.with(|all| all.metric(PerfMetric::InternalDeleteSkippedCount));
    let before = so_far();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let result = scan();
    stop_counting();
    (result, so_far() - before)
}

/// Stored keys `start <= key < end` with more tombstones than rows.
struct Littered {
    start: Vec<u8>,
    end: Vec<u8>,
    tombstones: u64,
    /// The tombstones that all scans have passed here.
    passed: u64,
}

/// The ranges that have cost scans most since the last purge.
#[derive(Default)]
pub(super) struct Litter(Mutex<Noted>);

#[derive(Default)]
struct Noted {
    ranges: Vec<Littered>,
    lost: Duration,
    last_purge: Duration,
}

impl Litter {
    /// Notes a scan between two keys, in either direction.
    pub(super) fn note(&self, [from, to]: [&[u8]; 2], rows: u64, tombstones: u64) {
        if tombstones < FEW.max(rows) {
            return;
        }
        // Scans never wait for each other.
        let Some(mut noted) = self.0.try_lock() else { return };
        noted.lost += Duration::from_nanos(tombstones * NANOS_EACH);
        let (start, end, ranges) = (from.min(to), from.max(to), &mut noted.ranges);
        let new = |passed| Littered { start: start.into(), end: end.into(), tombstones, passed };
        // Ranges are not joined, so each stays as short as one scan.
        if let Some(known) = ranges.iter_mut().find(|it| *it.start < *end && *start < *it.end) {
            known.passed += tombstones;
            if tombstones > known.tombstones {
                *known = new(known.passed);
            }
        } else if ranges.len() < MOST_RANGES {
            ranges.push(new(tombstones));
        } else if let Some(least) = ranges.iter_mut().min_by_key(|it| it.passed) {
            // It inherits the count, so that a new range can get ahead of old ones.
            *least = new(least.passed + tombstones);
        }
    }
}

impl Storage {
    /// Whether a [purge](Self::purge) would pay off. A pinned snapshot would keep the tombstones.
    #[doc(hidden)]
    pub fn is_purge_due(&self) -> bool {
        let is_put_off = self.ledger.lock().puts_off_purge();
        let noted = self.litter.0.lock();
        !is_put_off && noted.lost >= noted.last_purge.max(LEAST_PURGE)
    }

    /// The free space that a purge needs while it runs.
    #[doc(hidden)]
    pub fn purge_needs_bytes(&self) -> u64 {
        (self.live_bytes() + self.unflushed_bytes()).min(self.settings.compaction_bytes)
    }

    /// Flushes and compacts the costliest ranges, and waits for that. Reads and writes go on.
    #[doc(hidden)]
    pub fn purge(&self) -> Result<(), StorageError> {
        let (began, mut ranges) = (Instant::now(), mem::take(&mut self.litter.0.lock().ranges));
        ranges.sort_by_key(|range| Reverse(range.passed));
        self.spill()?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // A file may have been moved to the last level with its tombstones.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // A compaction takes whole files, and so often clears the later ranges too.
        for range in ranges.iter().filter(|range| self.is_still_littered(range)) {
            self.db.compact_range_opt(Some(&range.start), Some(&range.end), &options);
            if began.elapsed() >= PURGE_FOR {
                break;
            }
        }
        *self.litter.0.lock() = Noted { last_purge: began.elapsed(), ..Noted::default() };
        Ok(())
    }

    /// Whether half of its tombstones are left. It costs about as much as the scan that found them.
    fn is_still_littered(&self, range: &Littered) -> bool {
        let mut options = bounded([&range.start, &range.end]);
        skip_blobs(&mut options);
        let mut rows = self.db.raw_iterator_opt(options);
        let ((), left) = counted(|| {
            rows.seek_to_first();
            for _ in 0..range.tombstones {
                if !rows.valid() {
                    break;
                }
                rows.next();
            }
        });
        left >= range.tombstones / 2
    }
}

#[cfg(test)]
mod tests;
