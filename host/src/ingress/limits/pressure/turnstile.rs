//! Keeps the run queue short: while it is long, connections that send bursts of calls are read in turns.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use tokio::{runtime::Handle, sync::Mutex, time::sleep};

/// Runnable tasks for each thread, beyond those in its own queue, that are a backlog.
const BACKLOG_TASKS: usize = 128;
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The next connection is read after this time in any case: the backlog may be of other work.
const LONGEST_HOLD: Duration = Duration::from_millis(100);
const LONG_WAIT: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Turnstile {
    next: Mutex<()>,
    was_slow: AtomicBool,
}

impl Turnstile {
    pub(super) fn is_crowded(&self) -> bool {
        has_backlog() || self.next.try_lock().is_err()
    }

    /// Whether connections wait, and the last one had to for long.
    pub(super) fn is_slow(&self) -> bool {
        self.was_slow.load(Relaxed) && self.next.try_lock().is_err()
    }

    pub(super) async fn pass(&self) {
        let came = Instant::now();
        let (_next, held) = (self.next.lock().await, Instant::now());
        while has_backlog() && held.elapsed() < LONGEST_HOLD {
            sleep(LOOK_EVERY).await;
        }
        self.was_slow.store(came.elapsed() >= LONG_WAIT, Relaxed);
    }
}

pub(super) fn has_backlog() -> bool {
    let runtime = Handle::current().metrics();
    runtime.global_queue_depth() > BACKLOG_TASKS * runtime.num_workers()
}
