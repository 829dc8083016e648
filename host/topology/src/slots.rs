//! Slots, and sets of them, as sorted ranges with gaps between them.

use std::fmt;

/// Most slots a cluster can have in all its keyspaces. Stored keys have 16 bits for the slot, and the
/// highest values are reserved.
pub const MAX_SLOTS: u32 = 65_024;

/// A fixed part of the key space; it belongs to one shard at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

/// Slots `start <= slot < end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotRange {
    /// First slot.
    pub start: Slot,
    /// Slot after the last.
    pub end: Slot,
}

impl SlotRange {
    /// Whether `slot` lies in the range.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.start <= slot && slot < self.end
    }

    /// All slots of the range, in order.
    pub fn slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (self.start.0..self.end.0).map(Slot)
    }
}

impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.start.0, self.end.0)
    }
}

/// The slot a key lives in, of `slots` in all.
pub fn slot_of(key: &[u8], slots: u32) -> Slot {
    Slot(raft_kv_formats::slot_of(key, slots))
}

/// The start and the end of each range in turn, as ranges are stored.
pub fn flattened(ranges: &[SlotRange]) -> Vec<u32> {
    ranges.iter().flat_map(|range| [range.start.0, range.end.0]).collect()
}

/// The ranges in order, joined where they touch.
pub fn normalized(ranges: impl IntoIterator<Item = SlotRange>) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> =
        ranges.into_iter().filter(|range| range.start < range.end).collect();
    ranges.sort_by_key(|range| range.start);
    let mut joined: Vec<SlotRange> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => joined.push(range),
        }
    }
    joined
}

/// The slots in `ranges` but not in `others`. Both must be sorted.
pub fn without(ranges: &[SlotRange], others: &[SlotRange]) -> Vec<SlotRange> {
    let mut left = Vec::new();
    for range in ranges {
        let mut start = range.start;
        for other in others.iter().filter(|other| other.start < range.end) {
            if other.end <= start {
                continue;
            }
            if start < other.start {
                left.push(SlotRange { start, end: other.start });
            }
            start = start.max(other.end);
        }
        if start < range.end {
            left.push(SlotRange { start, end: range.end });
        }
    }
    left
}

/// Whether some slot is in both.
pub fn overlap(ranges: &[SlotRange], others: &[SlotRange]) -> bool {
    ranges.iter().any(|a| others.iter().any(|b| a.start < b.end && b.start < a.end))
}

/// How many slots there are.
pub fn count(ranges: &[SlotRange]) -> u32 {
    ranges.iter().map(|range| range.end.0 - range.start.0).sum()
}

/// Splits the ranges after the first `slots` slots.
pub fn split_at(ranges: &[SlotRange], slots: u32) -> (Vec<SlotRange>, Vec<SlotRange>) {
    let (mut head, mut tail, mut left) = (Vec::new(), Vec::new(), slots);
    for range in ranges {
        let taken = left.min(range.end.0 - range.start.0);
        let middle = Slot(range.start.0 + taken);
        head.push(SlotRange { start: range.start, end: middle });
        tail.push(SlotRange { start: middle, end: range.end });
        left -= taken;
    }
    (normalized(head), normalized(tail))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(pairs: &[(u32, u32)]) -> Vec<SlotRange> {
        pairs.iter().map(|(a, b)| SlotRange { start: Slot(*a), end: Slot(*b) }).collect()
    }

    #[test]
    fn sets_are_what_their_slots_say() {
        let contains = |set: &[SlotRange], slot| set.iter().any(|range| range.contains(Slot(slot)));
        let sets = [&[][..], &[(0, 4)], &[(2, 3), (5, 8)], &[(0, 1), (1, 2), (7, 9)], &[(3, 3)]];
        for a in sets.map(ranges) {
            let a = normalized(a);
            for b in sets.map(ranges) {
                let b = normalized(b);
                let difference = without(&a, &b);
                let union = normalized(a.iter().chain(&b).copied());
                let mut common = false;
                for slot in 0..10 {
                    let (in_a, in_b) = (contains(&a, slot), contains(&b, slot));
                    assert_eq!(contains(&difference, slot), in_a && !in_b);
                    assert_eq!(contains(&union, slot), in_a || in_b);
                    common |= in_a && in_b;
                }
                assert_eq!(overlap(&a, &b), common);
                assert_eq!(normalized(difference.clone()), difference);
            }
            for cut in 0..6 {
                let (head, tail) = split_at(&a, cut);
                assert_eq!(count(&head), cut.min(count(&a)));
                assert_eq!(normalized(head.into_iter().chain(tail)), a);
            }
        }
    }
}
