//! The batches that are being applied, so that a stuck applier is noticed.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The start times of the batches, at most one for each applier.
#[derive(Default)]
pub(super) struct Applying(Mutex<Vec<Instant>>);

/// A batch counts as being applied until this is dropped.
pub(super) struct Running<'a> {
    applying: &'a Applying,
    started: Instant,
}

impl Applying {
    pub(super) fn begin(&self) -> Running<'_> {
        let started = Instant::now();
        self.0.lock().push(started);
        Running { applying: self, started }
    }

    pub(super) fn longest(&self) -> Duration {
        self.0.lock().iter().map(Instant::elapsed).max().unwrap_or_default()
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut batches = self.applying.0.lock();
        if let Some(place) = batches.iter().position(|started| *started == self.started) {
            batches.swap_remove(place);
        }
    }
}
