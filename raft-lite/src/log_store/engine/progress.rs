//! A log's durable write count. Peers remember it to detect a log that was rolled back.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use super::{EngineOptions, witness::Nonce};

/// How far an [`EngineLogStore`](super::EngineLogStore) has got. The number of its newest
/// write grows over all its starts, and each start writes.
#[derive(Debug)]
pub struct LogProgress {
    log: u64,
    start: u64,
    found: u64,
    newest: AtomicU64,
    slowest_micros: AtomicU64,
}

impl LogProgress {
    /// `found` is the number of the last write when the log was opened.
    pub(super) fn new(nonce: Nonce, options: &EngineOptions, found: u64) -> Self {
        // The nonce is the log's secret.
        let mut hasher = DefaultHasher::new();
        (nonce, options.history).hash(&mut hasher);
        LogProgress {
            // Added, so that the numbers of two copies tell which was moved later.
            log: hasher.finish().wrapping_add(options.moved.into()),
            start: rand::random(),
            found,
            newest: AtomicU64::new(found),
            slowest_micros: AtomicU64::new(0),
        }
    }

    pub(super) fn note(&self, write: u64, took: Duration) {
        self.newest.store(write, Ordering::Release);
        self.slowest_micros.fetch_max(took.as_micros() as u64, Ordering::Relaxed);
    }

    /// The time of the slowest write that has ended since the last call.
    pub fn take_slowest_write(&self) -> Duration {
        Duration::from_micros(self.slowest_micros.swap(0, Ordering::Relaxed))
    }

    /// The log's identity.
    pub fn log(&self) -> u64 {
        self.log
    }

    /// A random id of this start.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The number of the newest write that is on the disk.
    pub fn newest(&self) -> u64 {
        self.newest.load(Ordering::Acquire)
    }

    /// Whether `log` is a copy of this log that was [moved](EngineOptions::moved) later. One unrelated log
    /// in four billion is taken for that.
    pub fn was_moved_to(&self, log: u64) -> bool {
        (1..=u32::MAX.into()).contains(&log.wrapping_sub(self.log))
    }

    /// Whether this log lacked, when opened, a write that was durable during another start.
    pub fn has_lost(&self, log: u64, start: u64, write: u64) -> bool {
        log == self.log && start != self.start && write > self.found
    }
}
