//! The processor time of a thread or the process.

use std::{cell::Cell, time::Duration};

use rustix::time::{ClockId, clock_gettime};

thread_local!(static ADDED: Cell<Duration> = const { Cell::new(Duration::ZERO) });

/// The processor time that the calling thread has used, or that was [added](add_thread_cpu_time) to it. Reading it
/// is a system call.
#[inline]
pub fn thread_cpu_time() -> Duration {
    ADDED.get() + Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Counts another thread's processor time as this thread's, so that a measurement can span work that is handed over.
pub fn add_thread_cpu_time(time: Duration) {
    ADDED.set(ADDED.get() + time);
}

/// The processor time that all threads of this process have used.
pub fn process_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}
