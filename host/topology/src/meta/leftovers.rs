//! The problems that an undo or a rollback has left in a keyspace. They go by slots, and so follow
//! splits and merges.

use prost::Message;

use super::stored::ranges;
use crate::{SlotRange, flattened, overlap, without};

/// The bytes of lines that one leftover keeps, and that all of a list keep. Further lines are only counted.
const TEXT_BYTES: usize = 4 << 10;
const ALL_TEXT_BYTES: usize = 16 << 10;
const LINE_CHARS: usize = 1000;

/// The problems of some slots.
#[derive(Clone, PartialEq, Message)]
pub struct Leftover {
    /// Starts and ends, in turn.
    #[prost(uint32, repeated, tag = "1")]
    slots: Vec<u32>,
    /// Whether a check of the stored data shows when they are mended.
    #[prost(bool, tag = "2")]
    pub is_rechecked: bool,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The first of them. They can quote keys and values.
    #[prost(string, repeated, tag = "4")]
    pub lines: Vec<String>,
}

impl Leftover {
    /// Data that the running version cannot read. Without lines, the slots are mended.
    pub fn unreadable(slots: &[SlotRange], lines: &[String]) -> Self {
        Leftover { is_rechecked: true, ..Leftover::lasting(slots, lines) }
    }

    /// Problems that no check can find again, such as lost values.
    pub fn lasting(slots: &[SlotRange], lines: &[String]) -> Self {
        let mut bytes = 0;
        let kept = lines.iter().map(|line| format!("{line:.LINE_CHARS$}")).take_while(|line| {
            bytes += line.len();
            bytes <= TEXT_BYTES
        });
        let count = lines.len() as u64;
        Leftover { slots: flattened(slots), is_rechecked: false, count, lines: kept.collect() }
    }

    pub fn concerns(&self, slots: &[SlotRange]) -> bool {
        overlap(&ranges(&self.slots), slots)
    }
}

/// A slot has at most one leftover that is rechecked, and one that is not.
#[derive(Clone, PartialEq, Message)]
pub struct Leftovers {
    #[prost(message, repeated, tag = "1")]
    all: Vec<Leftover>,
}

impl Leftovers {
    /// In the order of their slots.
    pub fn all(&self) -> &[Leftover] {
        &self.all
    }

    /// Replaces the leftovers of the same sort in its slots.
    pub fn put(&mut self, mut new: Leftover) {
        for old in self.all.iter_mut().filter(|old| old.is_rechecked == new.is_rechecked) {
            old.slots = flattened(&without(&ranges(&old.slots), &ranges(&new.slots)));
        }
        self.all.retain(|old| !old.slots.is_empty());
        let lines = self.all.iter().chain([&new]).flat_map(|one| &one.lines);
        if lines.map(String::len).sum::<usize>() > ALL_TEXT_BYTES {
            new.lines.clear();
        }
        if new.count > 0 && !new.slots.is_empty() {
            self.all.push(new);
        }
        self.all.sort_by_key(|one| (one.slots.first().copied(), one.is_rechecked));
    }
}
