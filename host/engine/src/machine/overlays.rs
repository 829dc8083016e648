//! The overlays of the threads that apply entries, kept for their allocations.
//!
//! Invariant: an idle overlay is as good as a new one, so no result depends on which one a group gets.

use std::sync::Arc;

use parking_lot::Mutex;
use raft_kv_storage::{Overlay, ReadView, Storage};

use super::OverlayStorage;

/// Overlays over the latest state; at most one for each thread that applies entries.
pub(super) struct Overlays {
    storage: Arc<Storage>,
    #[allow(clippy::vec_box, reason = "the executor takes and returns the box")]
    idle: Mutex<Vec<Box<OverlayStorage>>>,
}

impl Overlays {
    pub(super) fn new(storage: Arc<Storage>) -> Self {
        Overlays { storage, idle: Mutex::default() }
    }

    /// An empty overlay. Returning it is optional.
    pub(super) fn take(&self) -> Box<OverlayStorage> {
        let idle = self.idle.lock().pop();
        idle.unwrap_or_else(|| {
            let view = ReadView::Latest(Arc::clone(&self.storage));
            Box::new(OverlayStorage(Overlay::new(view)))
        })
    }

    pub(super) fn give_back(&self, mut overlay: Box<OverlayStorage>) {
        overlay.0.reset();
        self.idle.lock().push(overlay);
    }
}
