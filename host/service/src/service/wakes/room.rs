//! The wakes of a shard whose keyspace is full, or whose disk nearly is.
//!
//! Wakes may free space, so they run. Unless they have freed more than they added, each is tried first, and
//! only those that would add data wait. The account is the leader's, and ends when there is room.

use std::time::{Duration, Instant};

use crate::storage::RowChanges;

/// Up to this net growth, any wake runs.
const FREE_BYTES: i64 = 64 << 10;
/// Up to this one, a wake may lengthen rows by `STEP_BYTES_PER_ROW`, as a change of an item's state does.
const STEP_BYTES: i64 = 1 << 20;
const STEP_BYTES_PER_ROW: i64 = 512;
/// At this one, which is above the writes of any single wake, no trial is believed.
const DISTRUSTED_BYTES: i64 = 128 << 20;
/// On a full disk, a wake counts as adding data if it writes this much more than it frees.
const REWRITTEN_BYTES: i64 = 4 << 10;
/// A module's records of the timers that fail or wait.
const RECORD_BYTES: i64 = 16 << 20;
/// On a full disk each pause forgives this much, because `kv` and `etcd` add rows before they free any.
const BYTES_PER_PAUSE: i64 = 4 << 10;
const MOST_FORGIVEN_BYTES: i64 = 16 << 20;
/// The wait of a slot whose wake would add data.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Shortage {
    pub(super) is_disk_full: bool,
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
            bytes if self.is_disk_full && bytes + tried.written_bytes > REWRITTEN_BYTES => {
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

    /// For a wake that sets work aside. Without named timers, a plugin may do that work instead, or nothing.
    pub(super) fn admit_notice(&mut self, tried: &RowChanges, has_named_timers: bool) -> bool {
        if !has_named_timers {
            return tried.written_bytes > 0
                && tried.added_rows <= 0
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

    /// Notes the measured growth by an entry.
    pub(super) fn note_growth(&mut self, bytes: i64) {
        (self.growth_bytes, self.expected_bytes) = (self.growth_bytes.saturating_add(bytes), 0);
    }

    pub(super) fn note_pause(&mut self) {
        if self.is_disk_full && self.paused.is_none_or(|paused| paused.elapsed() >= PAUSE) {
            let bytes = BYTES_PER_PAUSE.min(MOST_FORGIVEN_BYTES - self.forgiven_bytes);
            (self.forgiven_bytes, self.paused) =
                (self.forgiven_bytes + bytes, Some(Instant::now()));
            self.growth_bytes -= bytes;
        }
    }
}
