use std::{collections::BTreeSet, thread};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::{rows::MOST_KEY_BYTES, upkeep::FIRST_CREDIT, *};
use crate::{StorageOptions, WriteSet, data_key};

type Keys = Vec<(Vec<u8>, Slot)>;

const fn range(start: u32, end: u32) -> SlotRange {
    SlotRange { start: Slot(start), end: Slot(end) }
}

const WHOLE: &[SlotRange] = &[range(0, 16)];

fn open(folder: &TempDir) -> Arc<Storage> {
    Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap())
}

fn earn(storage: &Storage, slots: &[SlotRange]) {
    let scans = FIRST_CREDIT / CREDIT_PER_SLOT / i64::from(count(slots));
    (0..=scans).for_each(|_| storage.note_short_scan(slots));
}

fn build(storage: &Storage, slots: &[SlotRange]) {
    while !storage.has_key_index(slots) {
        earn(storage, slots);
        storage.merge_runs(true).unwrap();
    }
}

/// None unless the walk reaches its end.
fn collect(walk: Option<KeyWalk<'_>>) -> Option<Keys> {
    let (mut walk, mut keys) = (walk?, Vec::new());
    loop {
        match walk.step().unwrap() {
            IndexedKey::At(key, slot) => keys.push((key, slot)),
            IndexedKey::End => return Some(keys),
            IndexedKey::Unknown => return None,
        }
    }
}

fn listed(storage: &Arc<Storage>, prefix: &[u8]) -> Option<Keys> {
    collect(OwnedSnapshot::new(Arc::clone(storage)).walk_keys(WHOLE, prefix, prefix))
}

fn puts(numbers: impl IntoIterator<Item = u32>) -> WriteSet {
    let mut writes = WriteSet::new();
    numbers.into_iter().for_each(|n| writes.put_row(Slot(n % 16), &n.to_be_bytes(), b"value"));
    writes
}

fn stored_rows(storage: &Storage) -> usize {
    let mut count = 0;
    storage.spill().unwrap();
    let mut note = |_: &[u8], _: &[u8]| {
        count += 1;
        Ok(())
    };
    storage.each(bounded(rows::ALL), &mut note).unwrap();
    count
}

#[test]
fn a_walk_has_the_keys_of_its_slots_through_writes_wipes_and_restarts() {
    let shards: [&[SlotRange]; 3] = [WHOLE, &[range(0, 4), range(10, 16)], &[range(4, 10)]];
    let key = |rng: &mut StdRng| {
        let length = rng.random_range(0..4);
        Vec::from_iter((0..length).map(|_| [0, 1, 0xff][rng.random_range(0..3)]))
    };
    let (folder, mut rng) = (TempDir::new().unwrap(), StdRng::seed_from_u64(1));
    let (mut storage, mut model, mut walks) = (open(&folder), BTreeSet::new(), 0);
    for step in 0..3000 {
        let (slots, slot) = (shards[rng.random_range(0..3)], Slot(rng.random_range(0..18)));
        let (mut writes, written) = (WriteSet::new(), key(&mut rng));
        writes.put_session((slot, 7), b"session");
        match rng.random_range(0..200) {
            0 => {
                drop(storage);
                storage = open(&folder);
            }
            1 => storage.flush().unwrap(),
            2 => {
                storage.wipe(&[range(slot.0, slot.0 + 1)]).unwrap();
                model.retain(|(_, other)| *other != slot);
            }
            3..12 => build(&storage, slots),
            12..70 => {
                writes.delete(&data_key(slot, &written));
                model.remove(&(written, slot));
            }
            _ => {
                writes.put_row(slot, &written, b"value");
                model.insert((written, slot));
            }
        }
        storage.write(writes).unwrap();
        let prefix = key(&mut rng);
        let from = key(&mut rng).max(prefix.clone());
        let snapshot = OwnedSnapshot::new(Arc::clone(&storage));
        let Some(found) = collect(snapshot.walk_keys(slots, &prefix, &from)) else { continue };
        let expected = model.iter().filter(|(key, slot)| {
            key.starts_with(&prefix) && *key >= from && slots.iter().any(|it| it.contains(*slot))
        });
        assert_eq!(found, Vec::from_iter(expected.cloned()), "step {step}");
        walks += 1;
    }
    assert!(walks > 500, "{walks}");
}

#[test]
fn a_build_misses_no_write_and_serves_no_older_snapshot() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    storage.write(puts(0..40_000)).unwrap();
    let early = puts([40_000]);
    earn(&storage, WHOLE);
    storage.merge_runs(true).unwrap();
    let halfway = OwnedSnapshot::new(Arc::clone(&storage));
    thread::scope(|scope| {
        scope.spawn(|| (40_001..45_000).for_each(|n| storage.write(puts([n])).unwrap()));
        build(&storage, WHOLE);
    });
    storage.write(early).unwrap();
    assert_eq!(listed(&storage, b"").unwrap().len(), 45_000);
    assert!(halfway.walk_keys(WHOLE, b"", b"").is_none());
}

#[test]
fn an_index_exists_only_while_scans_pay_for_it() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    storage.write(puts(0..100)).unwrap();
    storage.note_short_scan(WHOLE);
    storage.merge_runs(true).unwrap();
    earn(&storage, WHOLE);
    storage.merge_runs(false).unwrap();
    assert_eq!(stored_rows(&storage), 0);
    build(&storage, WHOLE);
    assert_eq!((stored_rows(&storage), storage.has_costly_runs()), (100, false));
    storage.write(puts(0..=2 * FIRST_CREDIT as u32)).unwrap();
    assert!(storage.has_costly_runs());
    storage.merge_runs(true).unwrap();
    assert_eq!((stored_rows(&storage), listed(&storage, b"")), (0, None));
}

#[test]
fn no_index_outlives_or_begins_in_a_change_that_bypasses_it() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    build(&storage, WHOLE);
    storage.indexes.bypass(&[range(15, 20)], || {
        earn(&storage, WHOLE);
        storage.merge_runs(true).unwrap();
    });
    assert_eq!(listed(&storage, b""), None);
}

#[test]
fn long_keys_and_many_tombstones_end_only_the_walks_that_meet_them() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    build(&storage, WHOLE);
    let long = [1, 2].map(|more| data_key(Slot(1), &vec![b'l'; MOST_KEY_BYTES + more]));
    let mut writes = WriteSet::new();
    long.iter().for_each(|key| writes.put(key, b""));
    (0..2 * MOST_SKIPPED).for_each(|n| writes.delete(&data_key(Slot(2), &n.to_be_bytes())));
    writes.put_row(Slot(3), b"k", b"");
    storage.write(writes).unwrap();
    assert_eq!(listed(&storage, b"k"), Some(vec![(b"k".to_vec(), Slot(3))]));
    assert_eq!(listed(&storage, &[0]), None);
    for key in &long {
        assert_eq!(listed(&storage, b"l"), None);
        let mut writes = WriteSet::new();
        writes.delete(key);
        storage.write(writes).unwrap();
    }
    assert_eq!(listed(&storage, b"l"), Some(Vec::new()));
}

#[test]
fn a_full_disk_gets_the_space_of_an_index_back() {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    let compacted_bytes = || {
        storage.flush().unwrap();
        storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        storage.live_bytes()
    };
    storage.write(puts(0..50_000)).unwrap();
    let data = compacted_bytes();
    build(&storage, WHOLE);
    let index = compacted_bytes() - data;
    storage.merge_runs(false).unwrap();
    let (garbage, margin) = (storage.garbage(), index / 4);
    assert!(garbage.bytes.abs_diff(index) < margin, "{garbage:?} for {index}");
    assert!(garbage.needs_bytes < data + margin, "{garbage:?} for {data}");
    storage.sweep();
    assert!(storage.live_bytes() < data + margin && storage.deleted_bytes() == 0);
}

#[test]
fn walks_have_their_tombstones_purged() {
    let folder = TempDir::new().unwrap();
    let (storage, mut writes) = (open(&folder), puts([u32::MAX]));
    build(&storage, WHOLE);
    (0..2 * MOST_SKIPPED).for_each(|n| writes.delete(&data_key(Slot(2), &n.to_be_bytes())));
    storage.write(writes).unwrap();
    assert!((0..200).all(|_| listed(&storage, b"").is_none()) && storage.is_purge_due());
    storage.purge().unwrap();
    assert_eq!(listed(&storage, b"").unwrap().len(), 1);
}
