//! Reads a *stretch*: the changes of the rows that backups hold, in some slots between two places of the journal.

use std::{collections::BTreeMap, ops::Range};

use parking_lot::Mutex;
use raft_kv_topology::{Slot, SlotRange, mail::OUTBOX, normalized, without};

use super::{
    History, JournalPlace,
    changes::{self, Change},
    reader::JournalReader,
    records::RecordKind,
};
use crate::{StorageError, keys};

/// One call reads this much of the journal, and the rest of its last record.
const PAGE_BYTES: u64 = 4 << 20;

/// The kinds of a slot's rows that backups hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotRows {
    Plugin,
    Mail,
    /// A session's row has the session as its key. A separately stored outcome has its sequence number after that.
    Sessions,
}

/// A change of a slot's rows of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotChange<'a> {
    pub slot: Slot,
    pub kind: SlotRows,
    /// None if all those rows are deleted.
    pub key: Option<&'a [u8]>,
    /// None for a deletion.
    pub value: Option<&'a [u8]>,
}

/// The journal's end at the last snapshot that has replaced each slot.
#[derive(Default)]
pub(super) struct Replacements(Mutex<BTreeMap<Slot, u64>>);

impl Replacements {
    pub(super) fn note(&self, slots: &[SlotRange], offset: u64) {
        self.0.lock().extend(slots.iter().flat_map(SlotRange::slots).map(|slot| (slot, offset)));
    }

    fn since(&self, offset: u64) -> Vec<SlotRange> {
        let all = self.0.lock();
        let later = all.iter().filter(|(_, at)| **at >= offset);
        normalized(later.map(|(slot, _)| SlotRange { start: *slot, end: Slot(slot.0 + 1) }))
    }
}

impl History {
    /// Those of some sorted slots whose every change between two places is in the journal.
    pub fn unbroken_between(
        &self,
        [from, to]: [&JournalPlace; 2],
        slots: &[SlotRange],
    ) -> Result<Vec<SlotRange>, StorageError> {
        let is_kept = self.points()?.all().first().is_some_and(|point| point.begin <= from.offset);
        Ok(match is_kept && from.gaps == to.gaps {
            true => without(slots, &self.replacements.since(from.offset)),
            false => Vec::new(),
        })
    }

    /// Offers the first changes of some slots at these offsets, in order. Returns the offset to go on from.
    ///
    /// # Errors
    /// If a record is missing or damaged.
    pub fn read_stretch(
        &self,
        offsets: Range<u64>,
        slots: &[SlotRange],
        each: &mut dyn FnMut(SlotChange<'_>),
    ) -> Result<u64, StorageError> {
        let (mut offset, page_end) = (offsets.start, offsets.start + PAGE_BYTES);
        let mut journal = JournalReader::open(&*self.points()?, offsets)?;
        while offset < page_end {
            let Some(record) = journal.read()? else { break };
            offset += record.bytes();
            let writes = record.of_kind(RecordKind::Writes).unwrap_or_default();
            let mut is_whole = true;
            changes::decode(writes, |change| match change {
                Change::Row(key, value) => offer_row((key, value), slots, each),
                Change::Range(start, end) => is_whole &= offer_range([start, end], slots, each),
            })?;
            if !is_whole {
                let problem = "the journal has a deletion of a part of a slot";
                return Err(StorageError::History(problem.to_owned()));
            }
        }
        Ok(offset)
    }
}

fn offer_row(
    (stored, value): (&[u8], Option<&[u8]>),
    slots: &[SlotRange],
    each: &mut dyn FnMut(SlotChange<'_>),
) {
    let Some(key) = stored.get(keys::DATA_PREFIX_LEN..) else { return };
    let kind = if keys::is_data(stored) {
        SlotRows::Plugin
    } else if keys::is_session_or_outcome(stored) {
        SlotRows::Sessions
    } else if keys::is_mail(stored) && key < OUTBOX[1] {
        // No backup has the rows of first attempts, which follow the outbox.
        SlotRows::Mail
    } else {
        return;
    };
    let slot = keys::slot_in(stored);
    if slots.iter().any(|range| range.contains(slot)) {
        each(SlotChange { slot, kind, key: Some(key), value });
    }
}

/// Returns false if the range has only some of a slot's rows of one kind.
fn offer_range(
    [start, end]: [&[u8]; 2],
    slots: &[SlotRange],
    each: &mut dyn FnMut(SlotChange<'_>),
) -> bool {
    let (first, after) = (keys::slot_in(start), Slot(keys::slot_in(end).0 + 1));
    let within = |range: &SlotRange| {
        SlotRange { start: range.start.max(first), end: range.end.min(after) }.slots()
    };
    for slot in slots.iter().flat_map(within) {
        let [sessions, sessions_end] = keys::session_and_outcome_bounds(slot);
        for (kind, low, high) in [
            (SlotRows::Plugin, keys::data_key(slot, &[]), keys::data_end(slot)),
            (SlotRows::Sessions, sessions.to_vec(), sessions_end),
            (SlotRows::Mail, keys::mail_key(slot, &[]), keys::mail_end(slot)),
        ] {
            let (low, high) = (low.as_slice(), high.as_slice());
            if start <= low && high <= end {
                each(SlotChange { slot, kind, key: None, value: None });
            } else if start < high && low < end {
                return false;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{
        SlotRows::{Mail, Plugin, Sessions},
        *,
    };

    const fn range(start: u32, end: u32) -> SlotRange {
        SlotRange { start: Slot(start), end: Slot(end) }
    }

    #[test]
    fn only_the_rows_of_backups_in_the_wanted_slots_are_offered() {
        let (wanted, mut seen) = ([range(1, 3)], Vec::new());
        let mut each = |change: SlotChange<'_>| {
            seen.push((change.slot.0, change.kind, change.key.map(|key| key[0])));
        };
        for stored in [
            keys::data_key(Slot(0), b"x"),
            keys::data_key(Slot(1), b"k"),
            keys::mail_key(Slot(2), b"o"),
            keys::mail_key(Slot(2), b"t"),
            keys::session_key((Slot(1), 7)).to_vec(),
            keys::outcome_key((Slot(2), 7), 1).to_vec(),
            keys::transaction_key(Slot(1), b"l"),
        ] {
            offer_row((&stored[..], None), &wanted, &mut each);
        }
        let [low, high] = keys::range_bounds(range(0, 2));
        assert!(offer_range([&low[..], &high[..]], &wanted, &mut each));
        let (low, high) = (keys::data_prefix(Slot(2)), keys::data_end(Slot(2)));
        assert!(offer_range([&low[..], &high[..]], &wanted, &mut each));
        assert!(!offer_range([&keys::data_key(Slot(2), b"k")[..], &high[..]], &wanted, &mut each));
        assert_eq!(seen[..2], [(1, Plugin, Some(b'k')), (2, Mail, Some(b'o'))]);
        assert_eq!(seen[2..4], [(1, Sessions, Some(0)), (2, Sessions, Some(0))]);
        assert_eq!(seen[4..7], [(1, Plugin, None), (1, Sessions, None), (1, Mail, None)]);
        assert_eq!(seen[7..], [(2, Plugin, None)]);
    }

    #[test]
    fn a_snapshot_breaks_only_the_stretches_of_its_slots_that_began_before_it() {
        let replacements = Replacements::default();
        replacements.note(&[range(0, 4)], 10);
        replacements.note(&[range(2, 6)], 20);
        let broken = [10, 11, 21].map(|offset| replacements.since(offset));
        assert_eq!(broken, [vec![range(0, 6)], vec![range(2, 6)], vec![]]);
    }
}
