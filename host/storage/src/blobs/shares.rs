//! Each slot's share of the large values. RocksDB knows only the total of its blob files.
//!
//! Puts add to a share without reading what they replace, so a slot is counted again once a quarter of it may
//! have changed ([`census`](super::census)). The shares are estimates, local to the node. Their file only
//! saves a restart the census of everything.

use std::{collections::BTreeMap, ops::Range};

use raft_kv_topology::{MAX_SLOTS, Slot, SlotRange};
use xxhash_rust::xxh3::xxh3_64;

use crate::options::{LEAST_BLOB_BYTES, USUAL_BLOB_BYTES};

/// A slot is recounted once `1 / STALE_PART` of it may have changed.
const STALE_PART: u64 = 4;
/// Words per slot in the file: the slot number and the fields of its share.
const WORDS: usize = 4;

/// Uncompressed bytes of a slot's keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// Bytes of rows with large values: the last count plus later puts.
    pub(crate) large: u64,
    /// Bytes of the other rows at the last count, if any.
    pub(crate) small: Option<u64>,
    /// Bytes put as large values or deleted since the last count.
    changed: u64,
}

impl Share {
    pub(super) fn counted(large: u64, small: u64) -> Self {
        Share { large, small: Some(small), changed: 0 }
    }

    fn is_stale(&self) -> bool {
        self.changed > self.large.saturating_add(self.small.unwrap_or(0)) / STALE_PART
    }
}

/// The shares of the slots that have large values, or may have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    slots: BTreeMap<u32, Share>,
    /// The sum of their large values.
    large: u64,
    /// The slots from this one on were never counted, and may have large values without a share.
    unknown_from: u32,
    /// Values of this size may be blobs: the least threshold that the database has had.
    pub(crate) blob_bytes: usize,
    /// The threshold that the storage has [chosen](super::choice), if any.
    pub(super) chosen: Option<usize>,
    /// Whether they differ from their file.
    pub(super) is_unsaved: bool,
}

impl Shares {
    /// Loads the shares of a database at `sequence` from their file. All slots are recounted unless
    /// the file matches that exact state: the node may have crashed, or run another release.
    /// A threshold that is `set` ends an earlier choice.
    pub(super) fn at_start(
        file: &[u8],
        sequence: u64,
        set: Option<usize>,
        has_blobs: bool,
    ) -> Self {
        let blob_bytes = set.unwrap_or(USUAL_BLOB_BYTES);
        let (mut shares, saved_at) = Shares::decode(file).unwrap_or_else(|| {
            let least = if has_blobs { LEAST_BLOB_BYTES } else { USUAL_BLOB_BYTES };
            let blob_bytes = blob_bytes.min(least);
            (Shares { unknown_from: MAX_SLOTS, blob_bytes, ..Shares::default() }, 0)
        });
        if saved_at != sequence || blob_bytes < shares.blob_bytes {
            shares.unknown_from = 0;
        }
        let chosen = shares.chosen.filter(|_| set.is_none());
        Shares { blob_bytes: blob_bytes.min(shares.blob_bytes), chosen, ..shares }
    }

    pub(super) fn chosen_bytes(&self) -> usize {
        self.chosen.unwrap_or(USUAL_BLOB_BYTES)
    }

    /// Notes a new threshold. Below all earlier ones, it makes stored values large, so all slots are recounted.
    pub(super) fn choose(&mut self, bytes: usize) {
        if bytes < self.blob_bytes {
            (self.blob_bytes, self.unknown_from) = (bytes, 0);
        }
        (self.chosen, self.is_unsaved) = (Some(bytes), true);
    }

    pub(crate) fn large_bytes(&self) -> u64 {
        self.large
    }

    /// The sum over some slots; none if they certainly have no large value.
    pub(crate) fn of(&self, ranges: &[SlotRange]) -> Option<Share> {
        let is_unknown = ranges.iter().any(|range| range.end.0 > self.unknown_from);
        let mut sum = is_unknown.then(|| Share::counted(0, 0));
        for (_, share) in ranges.iter().flat_map(|range| self.slots.range(numbers(*range))) {
            let sum = sum.get_or_insert(Share::counted(0, 0));
            sum.large += share.large;
            sum.small = sum.small.zip(share.small).map(|(one, other)| one + other);
        }
        sum
    }

    pub(crate) fn note_put(&mut self, slot: Slot, bytes: u64) {
        let share = self.slots.entry(slot.0).or_default();
        share.large += bytes;
        share.changed = share.changed.saturating_add(bytes);
        self.large += bytes;
        self.is_unsaved = true;
    }

    pub(crate) fn note_deleted(&mut self, slot: Slot, bytes: u64) {
        if let Some(share) = self.slots.get_mut(&slot.0) {
            share.changed = share.changed.saturating_add(bytes);
            self.is_unsaved = true;
        }
    }

    /// Notes that any rows of these slots may be gone.
    pub(crate) fn note_cleared(&mut self, range: SlotRange) {
        for (_, share) in self.slots.range_mut(numbers(range)) {
            (share.changed, self.is_unsaved) = (u64::MAX, true);
        }
    }

    /// Notes that these slots have other rows now.
    pub(crate) fn note_replaced(&mut self, range: SlotRange) {
        for slot in numbers(range) {
            self.slots.entry(slot).or_default();
        }
        self.note_cleared(range);
    }

    /// Whether a slot needs a count.
    pub(super) fn is_stale(&self) -> bool {
        self.next_stale(Slot(0)).is_some()
    }

    /// The next slot that needs a count, starting at `from` and wrapping around.
    pub(super) fn next_stale(&self, from: Slot) -> Option<Slot> {
        let mut slots = self.slots.range(from.0..).chain(self.slots.range(..from.0));
        let stale = || slots.find(|(_, share)| share.is_stale()).map(|(slot, _)| *slot);
        Some(self.unknown_from).filter(|slot| *slot < MAX_SLOTS).or_else(stale).map(Slot)
    }

    /// The share of a slot whose count begins.
    pub(super) fn begin_count(&mut self, slot: Slot) -> Share {
        let Some(share) = self.slots.get_mut(&slot.0) else { return Share::default() };
        let before = *share;
        // The slot stays stale, but the counter needs headroom to register later changes.
        share.changed = share.changed.min(u64::MAX / 2);
        Share { changed: share.changed, ..before }
    }

    /// Takes the count of a slot that had the share `before` when it began. Later changes are kept.
    pub(super) fn end_count(&mut self, slot: Slot, before: Share, mut counted: Share) {
        let now = self.slots.remove(&slot.0).unwrap_or_default();
        counted.large += now.large - before.large;
        counted.changed = now.changed - before.changed;
        self.large = self.large - now.large + counted.large;
        if counted.large > 0 || counted.changed > 0 {
            self.slots.insert(slot.0, counted);
        }
        self.unknown_from += u32::from(self.unknown_from == slot.0);
        self.is_unsaved = true;
    }

    /// Little-endian words: the number of the database's last write, `blob_bytes`, `unknown_from`, the slots,
    /// `chosen` if there is a choice, and a checksum.
    pub(super) fn encode(&self, sequence: u64) -> Vec<u8> {
        let slots = self.slots.iter().flat_map(|(slot, share)| -> [u64; WORDS] {
            [(*slot).into(), share.large, share.small.unwrap_or(u64::MAX), share.changed]
        });
        let words =
            [sequence, self.blob_bytes as u64, self.unknown_from.into()].into_iter().chain(slots);
        let words = words.chain(self.chosen.map(|bytes| bytes as u64));
        let mut bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// The shares and their sequence number; none if the bytes are damaged.
    fn decode(bytes: &[u8]) -> Option<(Self, u64)> {
        let (bytes, checksum) = bytes.split_last_chunk()?;
        let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let (&[sequence, blob_bytes, unknown_from], slots) = words.split_first_chunk()?;
        if xxh3_64(bytes) != u64::from_le_bytes(*checksum) {
            return None;
        }
        let (blob_bytes, unknown_from) = (blob_bytes as usize, unknown_from as u32);
        let (slots, rest) = slots.as_chunks::<WORDS>();
        let chosen = rest.first().map(|bytes| *bytes as usize);
        let mut shares = Shares { unknown_from, blob_bytes, chosen, ..Shares::default() };
        for &[slot, large, small, changed] in slots {
            let small = Some(small).filter(|small| *small != u64::MAX);
            shares.slots.insert(slot as u32, Share { large, small, changed });
            shares.large += large;
        }
        Some((shares, sequence))
    }
}

fn numbers(range: SlotRange) -> Range<u32> {
    range.start.0..range.end.0.max(range.start.0)
}
