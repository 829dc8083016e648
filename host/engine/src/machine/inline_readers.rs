//! The executors of short queries, for the threads that receive them or for their helpers.
//!
//! There is one for each such thread, each behind a lock of its own. A thread returns to the one that it
//! used last, so the threads soon share no lock, and an instance's memory stays in one core's cache.

use std::cell::Cell;

use parking_lot::{Mutex, MutexGuard};
use raft_kv_sandbox::{Executor, HostError, PluginEngine, Reuse};

use super::latest_storage::LatestStorage;

thread_local! {
    /// The place that this thread used last. Only a hint: all machines of a process share it.
    static LAST_PLACE: Cell<usize> = const { Cell::new(0) };
}

/// State that a thread reuses across queries.
pub(super) struct InlineReader {
    pub(super) executor: Executor,
    /// For single queries, kept for its allocations. It holds no state between them.
    pub(super) storage: Option<Box<LatestStorage>>,
}

/// Aligned, so that no two share a cache line.
#[derive(Default)]
#[repr(align(128))]
struct Place(Mutex<Option<InlineReader>>);

pub(super) struct InlineReaders {
    engine: PluginEngine,
    places: Vec<Place>,
}

impl InlineReaders {
    /// One executor per thread, created lazily.
    pub(super) fn new(engine: PluginEngine, threads: usize) -> Self {
        InlineReaders { engine, places: (0..threads.max(1)).map(|_| Place::default()).collect() }
    }

    /// Runs `work` with a reader. One that is in use when `work` panics is not used again.
    pub(super) fn run<T>(
        &self,
        work: impl FnOnce(&mut InlineReader) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        let mut place = self.lock_place();
        let mut reader = match place.take() {
            Some(reader) => reader,
            None => {
                InlineReader { executor: Executor::new(&self.engine, Reuse::Keep)?, storage: None }
            }
        };
        let result = work(&mut reader);
        *place = Some(reader);
        result
    }

    /// Visits the executors that are not in use.
    pub(super) fn each_idle(&self, mut visit: impl FnMut(&mut Executor)) {
        for mut place in self.places.iter().filter_map(|place| place.0.try_lock()) {
            if let Some(reader) = &mut *place {
                visit(&mut reader.executor);
            }
        }
    }

    /// A free place. If there is none, the wait is as short as an inline query.
    fn lock_place(&self) -> MutexGuard<'_, Option<InlineReader>> {
        let last = LAST_PLACE.get().min(self.places.len() - 1);
        for number in (last..self.places.len()).chain(0..last) {
            if let Some(place) = self.places[number].0.try_lock() {
                LAST_PLACE.set(number);
                return place;
            }
        }
        self.places[last].0.lock()
    }
}
