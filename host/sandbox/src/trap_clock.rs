//! The time of a job, which stands in for the fuel that wasmtime loses in a trap.
//!
//! Compiled code keeps its fuel in a local variable, and stores it only at calls, returns and `unreachable`
//! (wasmtime's issue 13802). A loop that ends in a division by zero thus seems to have cost nothing.

use std::cell::Cell;
use std::time::{Duration, Instant};

use raft_kv_common::clock::thread_cpu_time;

/// Reading the processor time is a system call, so the jobs of a thread share a reading for this long.
const SHARED_FOR: Duration = Duration::from_millis(1);

thread_local! {
    static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

pub(super) struct TrapClock {
    began: Instant,
    /// The thread's processor time, at most [`SHARED_FOR`] earlier.
    cpu_time: Duration,
}

impl TrapClock {
    #[inline]
    pub(super) fn start() -> TrapClock {
        let began = Instant::now();
        let recent = LAST_READING.get().filter(|(at, _)| began.duration_since(*at) < SHARED_FOR);
        let reading = recent.unwrap_or_else(|| (began, thread_cpu_time()));
        LAST_READING.set(Some(reading));
        TrapClock { began, cpu_time: reading.1 }
    }

    /// The time since the start as fuel, at a unit a nanosecond. Waiting for a core or a disk counts little.
    pub(super) fn fuel(&self) -> u64 {
        let busy = thread_cpu_time().saturating_sub(self.cpu_time);
        self.began.elapsed().min(busy).as_nanos() as u64
    }
}
