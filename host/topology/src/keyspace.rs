//! A keyspace's identity and its range of slots.
//!
//! Slots are absolute in descriptors, commands and storage. Clients, plugins and backups count them from
//! the first of their keyspace.

use std::fmt;

pub use raft_kv_formats::keyspace::MAX_KEYSPACE_SLOTS;

use crate::slots::{MAX_SLOTS, Slot, SlotRange, normalized, slot_of};

/// The number of a keyspace. Names and slots are reused, and ids are not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceId(pub u64);

impl KeyspaceId {
    /// The keyspace that a cluster is bootstrapped with.
    pub const DEFAULT: Self = KeyspaceId(0);
}

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a keyspace that never changes. It is all zero in the descriptors of `default`: see
/// [`Keyspace::or_slots`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Keyspace {
    pub id: KeyspaceId,
    pub first: Slot,
    /// The number of its slots.
    pub slots: u32,
}

impl Keyspace {
    /// Fills in the number of slots of `default`, which its descriptors do not have.
    #[inline]
    pub fn or_slots(self, cluster_slots: u32) -> Self {
        if self.slots == 0 { Keyspace { slots: cluster_slots, ..self } } else { self }
    }

    /// The absolute slot of a key. The number of slots has to be filled in.
    #[inline]
    pub fn slot_of(&self, key: &[u8]) -> Slot {
        Slot(self.first.0 + slot_of(key, self.slots).0)
    }

    /// Its absolute slots.
    #[inline]
    pub fn range(&self) -> SlotRange {
        SlotRange { start: self.first, end: Slot(self.first.0 + self.slots) }
    }

    /// One of its slots, counted from its first.
    #[inline]
    pub fn relative(&self, slot: Slot) -> u32 {
        slot.0.saturating_sub(self.first.0)
    }

    /// The inverse of [`Keyspace::relative`]; `None` if it has no such slot.
    #[inline]
    pub fn absolute(&self, relative: u32) -> Option<Slot> {
        (relative < self.slots).then(|| Slot(self.first.0 + relative))
    }

    /// Ranges of its slots, counted from its first.
    pub fn relative_ranges(&self, ranges: &[SlotRange]) -> Vec<SlotRange> {
        let slot = |slot| Slot(self.relative(slot));
        normalized(ranges.iter().map(|it| SlotRange { start: slot(it.start), end: slot(it.end) }))
    }

    /// Whether all these slots are its own.
    pub(crate) fn covers(&self, ranges: &[SlotRange]) -> bool {
        let own = self.range();
        ranges.iter().all(|range| own.start <= range.start && range.end <= own.end)
    }

    /// Reads the fields of a descriptor or of a row of meta.
    pub(crate) fn from_stored(id: u64, first: u32, slots: u32) -> Result<Self, String> {
        let is_valid = match KeyspaceId(id) {
            KeyspaceId::DEFAULT => (first, slots) == (0, 0),
            _ => (1..=MAX_KEYSPACE_SLOTS).contains(&slots) && first <= MAX_SLOTS - slots,
        };
        match is_valid {
            true => Ok(Keyspace { id: KeyspaceId(id), first: Slot(first), slots }),
            false => Err(format!("keyspace {id} cannot have {slots} slots from slot {first} on")),
        }
    }
}
