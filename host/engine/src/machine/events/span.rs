//! Stretches that continue each other, without their events.

use raft_kv_storage::SlotRange;

use super::{EventRead, Position, Stretch};

/// All positions of `slots` from `floor` to `end`, in one keyspace.
#[derive(Clone)]
pub(super) struct Span {
    slots: Box<[SlotRange]>,
    pub(super) floor: Position,
    pub(super) end: Position,
    pub(super) is_kv: bool,
    has_data: bool,
}

impl Span {
    /// An empty span, which the stretch continues.
    pub(super) fn before(stretch: &Stretch<'_>) -> Self {
        let Stretch { slots, from, is_kv, has_data, .. } = *stretch;
        Span { slots: slots.into(), floor: from, end: from, is_kv, has_data }
    }

    /// Whether a stretch has the same slots, and events of the same form.
    pub(super) fn is_like(&self, stretch: &Stretch<'_>) -> bool {
        (&*self.slots, self.is_kv, self.has_data)
            == (stretch.slots, stretch.is_kv, stretch.has_data)
    }

    pub(super) fn is_continued_by(&self, stretch: &Stretch<'_>) -> bool {
        self.end == stretch.from && self.is_like(stretch)
    }

    /// Whether it has the first slot of a read beyond the read's position.
    pub(super) fn has_passed(&self, read: &EventRead) -> bool {
        self.end > read.from && self.slots.iter().any(|own| own.contains(read.slots.start))
    }

    /// The first slots of a read, as far as this span answers it.
    pub(super) fn covers(&self, read: &EventRead) -> Option<SlotRange> {
        if !(self.floor..self.end).contains(&read.from) || (read.with_data && !self.has_data) {
            return None;
        }
        let own = self.slots.iter().find(|own| own.contains(read.slots.start))?;
        Some(SlotRange { end: own.end.min(read.slots.end), ..read.slots })
    }
}
