//! A position for each slot. The slots of a shard mostly share one, so a cursor is small.

use std::ops::Range;

use raft_kv_engine::Position;
use raft_kv_storage::{Slot, SlotRange};
use rangemap::RangeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor(RangeMap<Slot, Position>);

/// The slots that two ranges share.
pub(super) fn overlap(one: SlotRange, other: SlotRange) -> Option<SlotRange> {
    let (start, end) = (one.start.max(other.start), one.end.min(other.end));
    (start < end).then_some(SlotRange { start, end })
}

fn slots_of(range: &Range<Slot>) -> SlotRange {
    SlotRange { start: range.start, end: range.end }
}

impl Cursor {
    /// All ranges in order, with their positions.
    pub(super) fn parts(&self) -> impl Iterator<Item = (SlotRange, Position)> {
        self.0.iter().map(|(range, position)| (slots_of(range), *position))
    }

    fn within(&self, slots: SlotRange) -> impl Iterator<Item = (SlotRange, Position)> {
        let parts = self.0.overlapping(slots.start..slots.end);
        parts.filter_map(move |(range, position)| {
            Some((overlap(slots_of(range), slots)?, *position))
        })
    }

    /// The first of these slots that have no position.
    pub(super) fn first_gap(&self, slots: SlotRange) -> Option<SlotRange> {
        self.0.gaps(&(slots.start..slots.end)).next().as_ref().map(slots_of)
    }

    /// Moves some slots to a position, except those that are beyond it.
    pub(super) fn raise(&mut self, slots: SlotRange, to: Position) {
        let beyond: Vec<_> = self.within(slots).filter(|(_, position)| *position > to).collect();
        for (slots, position) in [(slots, to)].into_iter().chain(beyond) {
            self.0.insert(slots.start..slots.end, position);
        }
    }

    /// [`Cursor::raise`] to the positions of another cursor.
    pub(super) fn raise_to(&mut self, slots: SlotRange, other: &Cursor) {
        other.within(slots).for_each(|(slots, to)| self.raise(slots, to));
    }

    /// The ranges in which another cursor is further, with this one's positions.
    pub(super) fn behind(&self, other: &Cursor) -> Vec<(SlotRange, Position)> {
        let lagging = |(slots, own): (SlotRange, Position)| {
            other
                .within(slots)
                .filter_map(move |(slots, theirs)| (own < theirs).then_some((slots, own)))
        };
        self.parts().flat_map(lagging).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn slots(start: u32, end: u32) -> SlotRange {
        SlotRange { start: Slot(start), end: Slot(end) }
    }

    /// A cursor that was raised to each start, end and index in turn.
    pub(in super::super) fn cursor(parts: &[(u32, u32, u64)]) -> Cursor {
        let mut cursor = Cursor::default();
        for &(start, end, index) in parts {
            cursor.raise(slots(start, end), Position::before_entry(index));
        }
        cursor
    }

    #[test]
    fn no_slot_moves_back_and_equal_neighbours_are_joined() {
        assert_eq!(cursor(&[(2, 4, 9), (0, 8, 5)]), cursor(&[(0, 2, 5), (2, 4, 9), (4, 8, 5)]));
        assert_eq!(cursor(&[(2, 4, 9), (0, 2, 9), (4, 8, 9)]).parts().count(), 1);
    }

    #[test]
    fn only_its_own_slots_can_be_behind() {
        let behind = cursor(&[(2, 6, 5)]).behind(&cursor(&[(0, 3, 6), (3, 4, 5), (6, 9, 7)]));
        assert_eq!(behind, [(slots(2, 3), Position::before_entry(5))]);
    }
}
