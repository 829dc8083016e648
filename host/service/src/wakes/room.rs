//! The wakes of a shard whose keyspace is full, or whose disk nearly is.
//!
//! Wakes may free space, so they run. Unless they have freed more than they added, each is tried first, and
//! only those that would add data wait. The account is the leader's, and ends when there is room.

use std::time::{Duration, Instant};

use raft_kv_storage::RowChanges;

/// Up to this net growth, any wake runs.
const FREE_BYTES: i64 = 64 << 10;
/// Up to this net growth, a wake may lengthen each row by `STEP_BYTES_PER_ROW`, for example to change an
/// item's state.
const STEP_BYTES: i64 = 1 << 20;
const STEP_BYTES_PER_ROW: i64 = 512;
/// At this net growth even a wake whose dry run adds nothing has to wait. No single wake writes this much,
/// so earlier dry runs must have been wrong.
const DISTRUSTED_BYTES: i64 = 128 << 20;
/// On a full disk, a wake that frees nothing counts as adding data if it writes this much.
const REWRITTEN_BYTES: i64 = 4 << 10;
/// The most that a module may store about its failing and waiting timers.
const RECORD_BYTES: i64 = 16 << 20;
/// On a full disk each pause forgives this much, because `kv` and `etcd` add rows before they free any.
const BYTES_PER_PAUSE: i64 = 4 << 10;
const MOST_FORGIVEN_BYTES: i64 = 16 << 20;
/// The wait of a slot whose wake would add data.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Shortage {
    pub(super) is_disk_full: bool,
    /// Whether the plugin has the protocol of `kv` or `etcd`. Its pauses are forgiven under a quota too.
    pub(super) is_store: bool,
    /// The bytes that wakes have added, less those freed or forgiven, and the records.
    growth_bytes: i64,
    /// The growth that the trials expect of the next entry.
    expected_bytes: i64,
    record_bytes: i64,
    forgiven_bytes: i64,
    paused: Option<Instant>,
}

impl Shortage {
    pub(super) fn needs_trials(&self) -> bool {
        self.growth_bytes >= 0
    }

    pub(super) fn admit(&mut self, tried: &RowChanges) -> bool {
        let is_step =
            tried.added_rows <= 0 && tried.growth_bytes <= STEP_BYTES_PER_ROW * tried.changed_rows;
        let most_bytes = match tried.growth_bytes {
            // A disk keeps the old versions of large rows for a while.
            bytes
                if bytes >= 0
                    && self.is_disk_full
                    && bytes + tried.written_bytes > REWRITTEN_BYTES =>
            {
                FREE_BYTES
            }
            ..=0 => DISTRUSTED_BYTES,
            _ if is_step => STEP_BYTES,
            _ => FREE_BYTES,
        };
        let is_admitted = self.growth_bytes + self.expected_bytes < most_bytes;
        self.expected_bytes += if is_admitted { tried.growth_bytes } else { 0 };
        is_admitted
    }

    /// For a wake that sets work aside. Without named timers, a plugin takes it for a failure and may discard
    /// the work, so it may write only the rows of an older SDK's timers.
    pub(super) fn admit_notice(&mut self, tried: &RowChanges, has_named_timers: bool) -> bool {
        if !has_named_timers {
            return tried.written_bytes > 0
                && tried.written_rows == 0
                && tried.growth_bytes <= STEP_BYTES_PER_ROW
                && self.growth_bytes < STEP_BYTES + FREE_BYTES;
        }
        let bytes = tried.growth_bytes.max(0);
        let is_admitted =
            self.record_bytes + bytes <= RECORD_BYTES && self.growth_bytes < DISTRUSTED_BYTES;
        if is_admitted {
            self.record_bytes += bytes;
            self.growth_bytes -= bytes;
            self.expected_bytes += bytes;
        }
        is_admitted
    }

    /// Notes the measured growth by an entry. Freed bytes count against the records first.
    pub(super) fn note_growth(&mut self, bytes: i64) {
        let repaid = bytes.saturating_neg().clamp(0, self.record_bytes);
        self.record_bytes -= repaid;
        let bytes = bytes + repaid;
        (self.growth_bytes, self.expected_bytes) = (self.growth_bytes.saturating_add(bytes), 0);
    }

    pub(super) fn note_pause(&mut self) {
        if (self.is_disk_full || self.is_store)
            && self.paused.is_none_or(|paused| paused.elapsed() >= PAUSE)
        {
            let bytes = BYTES_PER_PAUSE.min(MOST_FORGIVEN_BYTES - self.forgiven_bytes);
            (self.forgiven_bytes, self.paused) =
                (self.forgiven_bytes + bytes, Some(Instant::now()));
            self.growth_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(growth_bytes: i64, written_bytes: i64, written_rows: i64) -> RowChanges {
        let mut changes = RowChanges::default();
        (changes.growth_bytes, changes.written_bytes, changes.written_rows) =
            (growth_bytes, written_bytes, written_rows);
        changes
    }

    #[test]
    fn no_failure_is_reported_to_a_plugin_that_would_discard_its_work() {
        let mut shortage = Shortage::default();
        assert!(!shortage.admit_notice(&changes(-100, 20, 1), false));
        assert!(shortage.admit_notice(&changes(0, 80, 0), false));
    }

    #[test]
    fn a_full_disk_lets_a_large_row_shrink() {
        let mut shortage = Shortage { is_disk_full: true, ..Shortage::default() };
        shortage.note_growth(STEP_BYTES);
        assert!(!shortage.admit(&changes(0, 100_000, 1)));
        assert!(shortage.admit(&changes(-10_000, 90_000, 1)));
    }

    #[test]
    fn adding_and_removing_timer_records_counts_as_no_growth() {
        let mut shortage = Shortage::default();
        for _ in 0..=RECORD_BYTES / 500 {
            assert!(shortage.admit_notice(&changes(500, 500, 0), true));
            shortage.note_growth(500);
            shortage.note_growth(-500);
        }
        assert_eq!((shortage.growth_bytes, shortage.record_bytes), (0, 0));
    }
}
