//! The time that the scans of a batch take. A batch without scans reads no clock.

use std::time::Duration;

use raft_kv_common::clock::thread_cpu_time;

#[derive(Default)]
pub(super) struct ScanClock {
    elapsed: Duration,
    /// The thread's processor time at the first scan, if it was noted.
    first_cpu_time: Option<Duration>,
}

impl ScanClock {
    /// Required before a scan that counts for [`busy`](Self::busy). The first time, it is a system call.
    pub(super) fn note_cpu_time(&mut self) {
        self.first_cpu_time.get_or_insert_with(thread_cpu_time);
    }

    pub(super) fn add(&mut self, time: Duration) {
        self.elapsed += time;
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
