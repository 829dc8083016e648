//! Group commit for flushes: callers that arrive during a flush share the next one.
//!
//! Invariants:
//! - A caller gets the result of a flush that began after its call, so that flush covers its writes.
//! - One flush runs at a time. A caller that finds none running starts one at once.

use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// The flushes of one database, which fail with `E`.
pub(super) struct Flushes<E> {
    /// The result of the flush that has not begun yet.
    next: Mutex<Arc<OnceLock<Result<(), E>>>>,
    /// Held during a flush.
    running: Mutex<()>,
    begun: AtomicU64,
}

impl<E: Clone> Flushes<E> {
    pub(super) fn new() -> Self {
        Flushes { next: Mutex::default(), running: Mutex::default(), begun: AtomicU64::new(0) }
    }

    /// Waits for the next flush. The first of its callers runs `flush` for all of them.
    pub(super) fn share(&self, flush: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let shared = Arc::clone(&lock(&self.next));
        let run = || {
            let _running = lock(&self.running);
            // The writes of later callers may miss this flush.
            *lock(&self.next) = Arc::default();
            self.begun.fetch_add(1, Ordering::Relaxed);
            flush()
        };
        shared.get_or_init(run).clone()
    }

    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }
}

/// A panic leaves nothing half changed under these locks.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::{
        thread,
        time::{Duration, Instant},
    };

    use super::*;

    const CALLERS: usize = 8;

    type Flushed = Result<(), &'static str>;

    /// The results of callers that arrive during a flush which ends with `first`; later ones end
    /// with `later`.
    fn arrive_during(
        flushes: &Flushes<&'static str>,
        first: Flushed,
        later: Flushed,
    ) -> Vec<Flushed> {
        thread::scope(|scope| {
            let mut callers = Vec::new();
            let own = flushes.share(|| {
                callers.extend((0..CALLERS).map(|_| scope.spawn(move || flushes.share(|| later))));
                let began = Instant::now();
                while Arc::strong_count(&lock(&flushes.next)) <= CALLERS {
                    assert!(began.elapsed() < Duration::from_secs(30), "the callers do not wait");
                    thread::yield_now();
                }
                assert_eq!(flushes.begun(), 1, "one flush runs at a time");
                first
            });
            assert_eq!(own, first);
            callers.into_iter().map(|caller| caller.join().unwrap()).collect()
        })
    }

    #[test]
    fn callers_that_arrive_during_a_flush_share_the_next_one() {
        let flushes = Flushes::new();
        assert_eq!(arrive_during(&flushes, Err("not theirs"), Ok(())), [Ok(()); CALLERS]);
        assert_eq!(flushes.begun(), 2);
    }

    #[test]
    fn a_failed_flush_fails_all_its_callers_and_no_later_one() {
        let flushes = Flushes::new();
        assert_eq!(arrive_during(&flushes, Ok(()), Err("no space")), [Err("no space"); CALLERS]);
        assert_eq!(flushes.share(|| Ok(())), Ok(()));
        assert_eq!(flushes.begun(), 3);
    }
}
