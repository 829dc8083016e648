use std::{fs, ops::Range, path::PathBuf};

use raft_kv_storage::{EventWriter, Slot, SlotRange, Storage, StorageOptions, WriteSet};
use raft_kv_topology::KeyspaceId;
use raft_lite::GroupId;
use tempfile::TempDir;

use super::{
    super::{EventFilter, Position, emitted::Emitted},
    *,
};

fn open(folder: &TempDir) -> Storage {
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    storage.take_point(1000).unwrap();
    storage
}

fn slots_of(shard: u32) -> SlotRange {
    SlotRange { start: Slot(shard), end: Slot(shard + 1) }
}

/// Stores a batch in which the shards of keyspace 1 apply these entries, each with one event of `bytes`.
fn store(storage: &Storage, shards: Range<u32>, indexes: Range<u64>, bytes: usize) {
    let data = vec![7; bytes];
    let encode = |out: &mut EventWriter<'_>| {
        for slot in shards {
            let mut events = Events::default();
            for index in indexes.clone() {
                events.push(Event { index, position: 0, slot, topic: b"t", data: &data });
            }
            let emitted = Emitted {
                group: GroupId(1),
                keyspace: KeyspaceId(1),
                slots: vec![slots_of(slot)],
                from: Position::before_entry(indexes.start),
                to: Position::before_entry(indexes.end),
                is_kv: true,
                has_data: true,
                events,
            };
            emitted.encode(out);
        }
    };
    storage.write_with_events(WriteSet::new(), encode).unwrap();
}

fn from(shard: u32, index: u64) -> EventRead {
    let (keyspace, from) = (KeyspaceId(1), Position::before_entry(index));
    EventRead {
        keyspace,
        slots: slots_of(shard),
        from,
        filter: EventFilter::all(),
        with_data: true,
    }
}

/// The indexes of the events up to the first gap.
fn indexes(stored: &StoredEvents, storage: &Storage, mut read: EventRead) -> Vec<u64> {
    let mut found = Vec::new();
    loop {
        match stored.read(storage.history(), &read, 0) {
            StoredRead::Page(page) => {
                assert!(page.to > read.from);
                read.from = page.to;
                found.extend(page.events.iter().map(|event| event.index));
            }
            StoredRead::Unfinished => {}
            StoredRead::Missing => return found,
        }
    }
}

fn only_journal(folder: &TempDir) -> PathBuf {
    let mut points = fs::read_dir(folder.path().join("history")).unwrap();
    points.next().unwrap().unwrap().path().join("journal")
}

#[test]
fn replayed_stretches_are_read_once_and_a_lost_one_is_a_gap() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    for entries in [1..4, 4..9] {
        store(&storage, 0..2, entries, 1);
    }
    storage.flush().unwrap();
    drop(storage);
    let (storage, stored) = (open(&folder), StoredEvents::default());
    for entries in [3..6, 6..11, 12..14] {
        store(&storage, 0..2, entries, 1);
    }
    for first in 0..15 {
        let end = match first {
            1..=10 => 11,
            12..=13 => 14,
            _ => first,
        };
        assert_eq!(indexes(&stored, &storage, from(1, first)), Vec::from_iter(first..end));
    }
    let next_tenant = EventRead { keyspace: KeyspaceId(2), ..from(1, 1) };
    assert!(indexes(&stored, &storage, next_tenant).is_empty());
    let after_purge = stored.read(storage.history(), &from(1, 1), 1);
    assert!(matches!(after_purge, StoredRead::Missing));
}

#[test]
fn events_that_repeat_their_rows_are_stored_once_and_read_whole() {
    let folder = TempDir::new().unwrap();
    let (storage, mut writes, mut events) = (open(&folder), WriteSet::new(), Events::default());
    // The first value of `b` is overwritten within the batch.
    let puts = [(b'b', 1000, false), (b'c', 5, true), (b'b', 5000, true), (b'a', 6000, true)];
    for (position, (key, bytes, is_last)) in (0_u32..).zip(puts) {
        let value = vec![position as u8; bytes];
        if is_last {
            writes.put_row(Slot(0), &[key], &[&b"a version"[..], &value[..]].concat());
        }
        let data = [&b"P"[..], &value[..]].concat();
        events.push(Event { index: 1, position, slot: 0, topic: &[key], data: &data });
    }
    let emitted = Emitted {
        group: GroupId(1),
        keyspace: KeyspaceId(1),
        slots: vec![slots_of(0)],
        from: Position::before_entry(1),
        to: Position::before_entry(2),
        is_kv: true,
        has_data: true,
        events,
    };
    storage.write_with_events(writes, |out| emitted.encode(out)).unwrap();
    let read = StoredEvents::default().read(storage.history(), &from(0, 1), 0);
    let StoredRead::Page(page) = read else { panic!("the events are missing") };
    assert_eq!(page.events, emitted.events);
    assert!(fs::metadata(only_journal(&folder)).unwrap().len() < 13_000);
}

#[test]
fn a_journal_that_is_cut_or_damaged_at_any_byte_skips_no_event() {
    let folder = TempDir::new().unwrap();
    let (storage, summarized) = (open(&folder), StoredEvents::default());
    (1..4).for_each(|index| store(&storage, 0..1, index..index + 1, 1));
    assert_eq!(indexes(&summarized, &storage, from(0, 1)), [1, 2, 3]);
    let file = only_journal(&folder);
    let whole = fs::read(&file).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&file, damaged).unwrap();
            for stored in [&summarized, &StoredEvents::default()] {
                let found = indexes(stored, &storage, from(0, 1));
                assert!([1, 2, 3].starts_with(&found), "byte {at}: {found:?}");
            }
        }
    }
}

#[test]
fn a_long_journal_of_many_shards_is_summarized_in_steps_and_read_from_anywhere() {
    let folder = TempDir::new().unwrap();
    let (storage, stored) = (open(&folder), StoredEvents::default());
    for index in 1..200 {
        store(&storage, 0..1, index..index + 1, 100_000);
        store(&storage, 1..40, index..index + 1, 1);
    }
    let first = stored.read(storage.history(), &from(0, 199), 0);
    assert!(matches!(first, StoredRead::Unfinished));
    for (shard, first) in [(0, 199), (0, 150), (1, 1), (39, 77)] {
        assert_eq!(indexes(&stored, &storage, from(shard, first)), Vec::from_iter(first..200));
    }
}
