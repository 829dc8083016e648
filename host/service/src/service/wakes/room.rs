//! The wakes of a shard whose keyspace is full, or whose disk nearly is.
//!
//! Wakes may free space, so they run while their measured growth is small. After that each is tried first, and
//! only those that would add data wait. The account is the leader's, and ends when there is room.

use std::time::{Duration, Instant};

use crate::storage::RowChanges;

/// Up to this net growth, wakes are not tried first.
const UNTRIED_BYTES: i64 = 64 << 10;
/// Up to this one, a wake may lengthen rows by `STEP_BYTES_PER_ROW`, as a change of an item's state does.
const STEP_BYTES: i64 = 1 << 20;
const STEP_BYTES_PER_ROW: i64 = 512;
/// Up to this one, a module may record which timers wait. At twice as much, no trial is believed.
const RECORD_BYTES: i64 = 16 << 20;
/// On a full disk each pause forgives this much, because `kv` and `etcd` add rows before they free any.
const BYTES_PER_PAUSE: i64 = 4 << 10;
const MOST_FORGIVEN_BYTES: i64 = 16 << 20;
/// The wait of a slot whose wake would add data.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Shortage {
    pub(super) is_disk_full: bool,
    /// The bytes that wakes have added, less those freed or forgiven. None before the first.
    growth_bytes: Option<i64>,
    forgiven_bytes: i64,
    paused: Option<Instant>,
}

impl Shortage {
    /// The number of wakes that may run without a trial.
    pub(super) fn untried(&self) -> usize {
        match self.growth_bytes {
            Some(..=0) => usize::MAX,
            None | Some(1..UNTRIED_BYTES) => 1,
            Some(_) => 0,
        }
    }

    pub(super) fn admits(&self, tried: &RowChanges) -> bool {
        let is_step =
            tried.added_rows <= 0 && tried.growth_bytes <= STEP_BYTES_PER_ROW * tried.changed_rows;
        (tried.growth_bytes <= 0 && self.growth_bytes < Some(2 * RECORD_BYTES))
            || (is_step && self.growth_bytes < Some(STEP_BYTES))
    }

    pub(super) fn admits_record(&self) -> bool {
        self.growth_bytes < Some(RECORD_BYTES)
    }

    pub(super) fn note_growth(&mut self, bytes: i64) {
        self.growth_bytes = Some(self.growth_bytes.unwrap_or(0).saturating_add(bytes));
    }

    pub(super) fn note_pause(&mut self) {
        if self.is_disk_full && self.paused.is_none_or(|paused| paused.elapsed() >= PAUSE) {
            let bytes = BYTES_PER_PAUSE.min(MOST_FORGIVEN_BYTES - self.forgiven_bytes);
            (self.forgiven_bytes, self.paused) =
                (self.forgiven_bytes + bytes, Some(Instant::now()));
            self.note_growth(-bytes);
        }
    }
}
