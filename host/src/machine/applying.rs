//! The batches that are being applied, so that a stuck applier is noticed.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct Applying {
    /// The start times of the batches, at most one for each applier.
    starts: Mutex<Vec<Instant>>,
    begun: AtomicU64,
}

/// A batch counts as being applied until this is dropped.
pub(super) struct Running<'a> {
    applying: &'a Applying,
    started: Instant,
}

impl Applying {
    pub(super) fn begin(&self) -> Running<'_> {
        let started = Instant::now();
        self.starts.lock().push(started);
        self.begun.fetch_add(1, Relaxed);
        Running { applying: self, started }
    }

    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Relaxed)
    }

    pub(super) fn longest(&self) -> Duration {
        self.starts.lock().iter().map(Instant::elapsed).max().unwrap_or_default()
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut batches = self.applying.starts.lock();
        if let Some(place) = batches.iter().position(|started| *started == self.started) {
            batches.swap_remove(place);
        }
    }
}
