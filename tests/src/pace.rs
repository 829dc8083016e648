//! The rate of a background load. Unpaced, it takes all CPU time while its test waits for an election or a timer.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use tokio::{sync::Notify, time::timeout};

use crate::sized;

/// The mean time between two requests of a paced load.
const INTERVAL: Duration = Duration::from_millis(16);
/// Longer than a poll, and than the time from the end of a wait to the fault that follows it.
const BURST: Duration = Duration::from_millis(100);
/// Races need requests that overlap, so bursts also come unasked.
const BURST_EVERY: Duration = Duration::from_secs(1);

/// Shared by the tasks of one load. The default sets no limit, nor does any in a test of full size.
#[derive(Debug, Default)]
pub struct Pace {
    rest: Duration,
    last_burst: Mutex<Option<Instant>>,
    bursts: Notify,
}

impl Pace {
    pub fn new(tasks: usize) -> Self {
        Pace { rest: sized(INTERVAL * tasks as u32, Duration::ZERO), ..Pace::default() }
    }

    /// Lifts the limit for a moment. A test calls this while it waits for the load's progress.
    pub fn burst(&self) {
        *self.last_burst.lock().unwrap() = Some(Instant::now());
        self.bursts.notify_waiters();
    }

    /// A task calls this between two requests.
    pub async fn rest(&self) {
        let next_burst = self.bursts.notified();
        let since = self.last_burst.lock().unwrap().map_or(BURST_EVERY, |began| began.elapsed());
        if since >= BURST_EVERY {
            self.burst();
        } else if since >= BURST && !self.rest.is_zero() {
            // Uneven, or the tasks would send in step.
            let _ = timeout(self.rest.mul_f64(rand::random_range(0.0..2.0)), next_burst).await;
        }
    }
}
