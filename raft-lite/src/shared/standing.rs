//! Whether a replica leads, and the observer that is told when its standing changes
//! ([`MultiRaft::observe`](crate::MultiRaft::observe)).

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use crate::types::{Index, LogPosition};

/// The start of the leadership of a replica that does not lead: beyond all indexes.
const NEVER: u64 = u64::MAX;

#[derive(Clone)]
pub(crate) struct Observer(Arc<dyn Fn() + Send + Sync>);

impl Observer {
    pub(crate) fn new(notify: impl Fn() + Send + Sync + 'static) -> Self {
        Observer(Arc::new(notify))
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Observer")
    }
}

#[derive(Debug)]
pub(crate) struct Standing {
    /// Index of the first entry of the term this replica leads in.
    lead_start: AtomicU64,
    /// That entry with its term, for readers that need the two to belong together.
    first_entry: Mutex<Option<LogPosition>>,
    /// Read after a change, and set before its owner looks: the lock lets one of the two see the other.
    observer: Mutex<Option<Observer>>,
}

impl Standing {
    pub(super) fn new() -> Self {
        Standing {
            lead_start: AtomicU64::new(NEVER),
            first_entry: Mutex::default(),
            observer: Mutex::default(),
        }
    }

    pub(super) fn set_lead_start(&self, first: Option<LogPosition>) {
        *self.first_entry.lock() = first;
        self.lead_start.store(first.map_or(NEVER, |first| first.index.0), Ordering::Release);
        self.notify();
    }

    pub(super) fn first_entry(&self) -> Option<LogPosition> {
        *self.first_entry.lock()
    }

    pub(super) fn lead_start(&self) -> Index {
        Index(self.lead_start.load(Ordering::Acquire))
    }

    pub(super) fn leads(&self) -> bool {
        self.lead_start().0 != NEVER
    }

    pub(crate) fn set_observer(&self, observer: Observer) {
        *self.observer.lock() = Some(observer);
    }

    pub(crate) fn notify(&self) {
        if let Some(Observer(notify)) = &*self.observer.lock() {
            notify();
        }
    }
}
