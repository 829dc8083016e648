//! Each node's clocks. The boot clock drifts, and keeps running while the process is paused. The
//! wall clock may jump.

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use raft_lite::{BootTime, Clock};

/// The maximum drift of a clock. Two clocks may differ by twice this, which is well within a
/// lease's safety margin.
pub(crate) const MOST_DRIFT_PPM: i64 = 30_000;

/// The initial time of all wall clocks.
pub(crate) const FIRST_UNIX_MILLIS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(crate) struct SimClock {
    /// Time since boot, in nanoseconds.
    nanos: AtomicU64,
    /// The initial time since boot.
    first: Duration,
    drift_ppm: i64,
    /// How far the wall clock is off, in milliseconds.
    wall_off_millis: AtomicI64,
}

impl SimClock {
    pub(crate) fn new(drift_ppm: i64) -> Self {
        // Machines do not boot at the same time.
        let first = Duration::from_millis((drift_ppm + 2 * MOST_DRIFT_PPM).unsigned_abs());
        let nanos = AtomicU64::new(first.as_nanos() as u64);
        SimClock { nanos, first, drift_ppm, wall_off_millis: AtomicI64::new(0) }
    }

    /// Advances the clock by `time` of true time, plus its drift.
    pub(crate) fn advance(&self, time: Duration) {
        let nanos = time.as_nanos() as i64;
        let drifted = nanos + nanos * self.drift_ppm / 1_000_000;
        self.nanos.fetch_add(drifted.unsigned_abs(), Ordering::Relaxed);
    }

    pub(crate) fn set_wall_off(&self, millis: i64) {
        self.wall_off_millis.store(millis, Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn now(&self) -> BootTime {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    fn unix_millis(&self) -> u64 {
        let millis = (self.now() - self.first).as_millis() as i64 + FIRST_UNIX_MILLIS as i64;
        (millis + self.wall_off_millis.load(Ordering::Relaxed)).unsigned_abs()
    }
}
