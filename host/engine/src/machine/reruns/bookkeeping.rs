//! The rows that the SDK reads after a timer's method has returned.
//!
//! A wake that faults never gets that far, but its replay does once the method is mended. The rows have the key, the
//! name and the time of each type's next timer, and no object's state and no timer's arguments.

use raft_kv_sdk::record::Ranges;

use crate::machine::activation::sdk_rows::end_of;

/// The prefix of the agendas of all types. An agenda's head row has the agenda's own prefix as its key.
const AGENDAS: &[u8] = b"\x05raftkv:timers";
const STRING_END: [u8; 2] = [0, 1];
/// The row with the times at which late timers have held up others.
const HELD_UP: &[u8] = b"\x07raftkv:timers:held";
/// The prefix of the row that each type with indexes has.
const INDEX_SWEEPS: &[u8] = b"\xf0";
/// A record covers the agendas of this many types.
const MOST_AGENDAS: usize = 64;

/// Whether a call has looked at the SDK's timers.
pub(super) fn has_read_agenda(known: &Ranges) -> bool {
    known.iter().any(|(start, _)| start.starts_with(AGENDAS))
}

/// Adds the rows that end a wake. `first_key` gives the slot's first key from a start up to an exclusive end.
pub(super) fn add_for_wake<E>(
    known: &mut Ranges,
    has_objects: bool,
    mut first_key: impl FnMut(&[u8], &[u8]) -> Result<Option<Vec<u8>>, E>,
) -> Result<(), E> {
    if has_objects {
        known.add_key(HELD_UP);
        known.add(INDEX_SWEEPS, Some(&end_of(INDEX_SWEEPS)));
    }
    let (mut start, end) = (AGENDAS.to_vec(), end_of(AGENDAS));
    for _ in 0..MOST_AGENDAS {
        let first = if start < end { first_key(&start, &end)? } else { None };
        let Some(first) = first else {
            known.add(&start, Some(&end));
            break;
        };
        let name_end = first.windows(2).position(|pair| pair == STRING_END);
        let head = first[..name_end.map_or(first.len(), |at| at + 2)].to_vec();
        let agenda_end = end_of(&head);
        // The call may remove any timer that it knows, so the first unknown timer can become the next.
        let mut next = Some(first);
        while let Some(key) = next.take_if(|key| *key == head || known.contains(key)) {
            next = first_key(&after(&key), &agenda_end)?;
        }
        let covered_end = next.map_or_else(|| agenda_end.clone(), |key| after(&key));
        known.add(&start, Some(&covered_end));
        start = agenda_end;
    }
    Ok(())
}

fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, convert::Infallible};

    use super::*;

    const MAIN: &[u8] = b"\x05raftkv:timers\0\x01";
    const ADDED: &[u8] = b"\x05raftkv:timers:Cart\0\x01";

    fn item(agenda: &[u8], time_ms: u64) -> Vec<u8> {
        [agenda, &time_ms.to_be_bytes(), b"key\0\x01name\0\x01"].concat()
    }

    /// The known keys of a wake that has read the main type's timer at time 1.
    fn known_among(rows: &BTreeSet<Vec<u8>>) -> Ranges {
        let mut known = Ranges::default();
        known.add_key(&item(MAIN, 1));
        assert!(has_read_agenda(&known));
        let Ok(()) = add_for_wake::<Infallible>(&mut known, true, |start, end| {
            Ok(rows.range(start.to_vec()..end.to_vec()).next().cloned())
        });
        known
    }

    #[test]
    fn the_record_of_a_slots_only_timer_knows_that_no_timer_follows() {
        let known = known_among(&BTreeSet::from([MAIN.to_vec(), item(MAIN, 1)]));
        assert!(known.covers(AGENDAS, Some(&end_of(AGENDAS))));
    }

    #[test]
    fn a_record_gets_the_next_timer_of_each_type_and_no_later_timer() {
        let mut rows = BTreeSet::from([MAIN.to_vec(), ADDED.to_vec(), b"\x08other".to_vec()]);
        rows.extend((1..100).flat_map(|time_ms| [item(MAIN, time_ms), item(ADDED, time_ms)]));
        let known = known_among(&rows);
        assert!(known.covers(MAIN, Some(&after(&item(MAIN, 2)))));
        assert!(known.covers(ADDED, Some(&after(&item(ADDED, 1)))));
        rows.retain(|key| known.contains(key));
        let expected =
            [MAIN.to_vec(), item(MAIN, 1), item(MAIN, 2), ADDED.to_vec(), item(ADDED, 1)];
        assert_eq!(rows, BTreeSet::from(expected));
    }
}
