use std::fs;

use raft_kv_topology::Slot;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::{EventWriter, HEAD_BYTES};
use crate::{JournalSegment, Storage, StorageOptions, WriteSet};

/// A key of a plugin, and a value or an event's data.
type Pair = (u8, Vec<u8>);

fn with_point() -> (TempDir, Storage) {
    let folder = TempDir::new().unwrap();
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    storage.take_point(1000).unwrap();
    (folder, storage)
}

/// Returns the bytes of the events that were not copied.
fn store(storage: &Storage, rows: &[Pair], events: &[Pair]) -> usize {
    let (mut writes, mut shared) = (WriteSet::new(), 0);
    for (slot, (key, value)) in (0_u32..).zip(rows) {
        writes.put_row(Slot(slot % 2), &[*key], value);
    }
    let encode = |out: &mut EventWriter<'_>| {
        for (key, data) in events {
            let place = out.find_end(&[*key], data);
            let length = place.as_ref().map_or(0, |place| place.len());
            out.copy(&data[..data.len() - length]);
            if let Some(place) = place {
                out.refer(place);
            }
            shared += length;
        }
    };
    storage.write_with_events(writes, encode).unwrap();
    shared
}

fn only_segment(storage: &Storage) -> JournalSegment {
    storage.history().segments(0).unwrap().remove(0)
}

/// The offset and the events of each record that has some, up to the first error.
fn read_from(segment: &JournalSegment, mut offset: u64) -> Vec<(u64, Vec<u8>)> {
    let (mut records, mut found) = (segment.events_from(offset).unwrap(), Vec::new());
    while let Ok(events) = records.read() {
        if !events.is_empty() {
            found.push((offset, events.to_vec()));
        }
        offset = records.offset();
    }
    found
}

fn random_bytes(rng: &mut StdRng, most: usize) -> Vec<u8> {
    let length = rng.random_range(1..=most);
    (0..length).map(|_| rng.random::<u8>()).collect()
}

#[test]
fn events_are_read_as_they_were_written_whatever_they_share_with_rows() {
    for seed in 0..3 {
        let ((_folder, storage), mut rng) = (with_point(), StdRng::seed_from_u64(seed));
        let (mut written, mut shared) = (Vec::<Vec<u8>>::new(), 0);
        for _ in 0..40 {
            let (mut rows, mut events) = (Vec::<Pair>::new(), Vec::<Pair>::new());
            for _ in 0..rng.random_range(1..8_u32) {
                let most = if rng.random_range(0..20_u32) == 0 { 100_000 } else { 600 };
                let (key, body) = (rng.random_range(0..8_u8), random_bytes(&mut rng, most));
                let mut data = [random_bytes(&mut rng, 20), body.clone()].concat();
                if rng.random_range(0..4_u32) == 0 {
                    let at = rng.random_range(0..data.len());
                    data[at] ^= 1;
                }
                rows.push((key, [random_bytes(&mut rng, 30), body].concat()));
                events.insert(0, (key, data));
            }
            shared += store(&storage, &rows, &events);
            written.push(events.into_iter().flat_map(|(_, data)| data).collect());
        }
        assert!(shared > 0, "seed {seed}");
        let segment = only_segment(&storage);
        let found = read_from(&segment, 0);
        assert!(found.iter().map(|(_, events)| events).eq(&written), "seed {seed}");
        for first in (0..found.len()).step_by(7) {
            assert!(read_from(&segment, found[first].0) == found[first..], "seed {seed}");
        }
    }
}

#[test]
fn a_value_is_stored_once_and_damage_to_it_gives_no_event() {
    let (_folder, storage) = with_point();
    let pairs = [(1, vec![7; 10_000])];
    assert_eq!(store(&storage, &pairs, &pairs), 10_000 - HEAD_BYTES);
    let segment = only_segment(&storage);
    assert!(segment.bytes < 10_100, "{} bytes", segment.bytes);
    assert_eq!(read_from(&segment, 0).len(), 1);
    let file = storage.history().points().unwrap().all()[0].journal();
    let mut damaged = fs::read(&file).unwrap();
    damaged[5000] ^= 1;
    fs::write(&file, damaged).unwrap();
    assert!(read_from(&segment, 0).is_empty());
}
