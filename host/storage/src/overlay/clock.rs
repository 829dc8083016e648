//! The time that the scans of a batch take. A batch without scans reads no clock.

use std::time::{Duration, Instant};

use raft_kv_common::clock::thread_cpu_time;

#[derive(Default)]
pub(super) struct ScanClock {
    elapsed: Duration,
    /// The thread's processor time at the first scan. Reading it is a system call.
    first_cpu_time: Option<Duration>,
}

impl ScanClock {
    pub(super) fn start(&mut self) -> Instant {
        self.first_cpu_time.get_or_insert_with(thread_cpu_time);
        Instant::now()
    }

    pub(super) fn stop(&mut self, started: Instant) {
        self.elapsed += started.elapsed();
    }

    #[inline]
    pub(super) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// The elapsed time, but no more than the thread has run since the first scan.
    pub(super) fn busy(&self) -> Duration {
        let Some(first) = self.first_cpu_time else { return Duration::ZERO };
        self.elapsed.min(thread_cpu_time().saturating_sub(first))
    }
}
