//! One slot's state at a moment within a batch, for running a call again later.

use std::sync::Arc;

use super::{Overlay, Shared, Write, layer_range};
use crate::{OwnedSnapshot, ReadView, Slot, keys};

/// The memory of a row in a layer, besides its key and value.
const ROW_BYTES: usize = 96;

/// A snapshot of the database, and the rows of one slot that were sealed over it. Clones share both.
#[derive(Clone)]
pub struct Fork {
    view: ReadView,
    rows: Arc<[(Shared, Write)]>,
    bytes: usize,
}

impl Overlay {
    /// The state that the next command in `slot` would read; none if the sealed rows there exceed `most_bytes`.
    /// Over the latest state, only the writer of the slot's rows may call this, and only before it writes the batch.
    pub fn fork(&self, slot: Slot, most_bytes: usize) -> Option<Fork> {
        let [start, end] = keys::slot_bounds(slot);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (key, write) in layer_range(self.sealed.batch(), &start, &end) {
            bytes += ROW_BYTES + key.len() + write.as_ref().map_or(0, |value| value.len());
            if bytes > most_bytes {
                return None;
            }
            rows.push((Shared::clone(key), write.clone()));
        }
        let snapshot = match &self.sealed.view {
            ReadView::Latest(storage) => Arc::new(OwnedSnapshot::new(Arc::clone(storage))),
            ReadView::Snapshot(snapshot) | ReadView::Hasty(snapshot) => Arc::clone(snapshot),
        };
        Some(Fork { view: ReadView::Snapshot(snapshot), rows: rows.into(), bytes })
    }
}

impl Fork {
    /// A new overlay with this state. It is valid for the fork's slot only, and must never be written.
    pub fn overlay(&self) -> Overlay {
        let mut overlay = Overlay::new(self.view.clone());
        for (key, write) in self.rows.iter() {
            overlay.sealed.insert(Shared::clone(key), write.clone());
        }
        overlay
    }

    /// The snapshot below the sealed rows.
    pub fn view(&self) -> &ReadView {
        &self.view
    }

    /// The memory of the sealed rows.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
