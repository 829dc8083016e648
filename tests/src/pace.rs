//! The rate of a background load. Unpaced, it takes all CPU time while its test waits for an election or a timer.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use crate::sized;

/// The mean time between two requests of a paced load.
const INTERVAL: Duration = Duration::from_millis(12);
/// Longer than a poll, and than the time from the end of a wait to the fault that follows it.
const BURST: Duration = Duration::from_millis(100);

/// Shared by the tasks of one load. A test of full size is not paced.
#[derive(Debug, Default)]
pub struct Pace {
    rest: Duration,
    burst_began: Mutex<Option<Instant>>,
}

impl Pace {
    pub fn new(tasks: usize) -> Self {
        Pace { rest: sized(INTERVAL * tasks as u32, Duration::ZERO), ..Pace::default() }
    }

    /// Lifts the limit for a moment. A test calls this while it waits for the load's progress.
    pub fn burst(&self) {
        *self.burst_began.lock().unwrap() = Some(Instant::now());
    }

    /// A task calls this between two requests.
    pub async fn rest(&self) {
        // Uneven, or the tasks would send in step.
        let end = Instant::now() + self.rest.mul_f64(rand::random_range(0.0..2.0));
        while Instant::now() < end && !self.is_bursting() {
            tokio::time::sleep_until(end.min(Instant::now() + BURST).into()).await;
        }
    }

    fn is_bursting(&self) -> bool {
        self.burst_began.lock().unwrap().is_some_and(|began| began.elapsed() < BURST)
    }
}
