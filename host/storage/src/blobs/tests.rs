//! The sizes and the space of large values.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_topology::{ApplyState, ShardDescriptor};
use raft_lite::ReplicaId;
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::Census;
use crate::{
    Arrival, OwnedSnapshot, Slot, SlotRange, Storage, StorageOptions, WriteSet, data_key,
    options::{LEAST_BLOB_BYTES, USUAL_BLOB_BYTES},
};

const MB: u64 = 1_000_000;
const VALUE_BYTES: usize = 100_000;
const PATIENCE: Duration = Duration::from_secs(60);

/// Its files have 1 MiB.
fn open(folder: &Path) -> Arc<Storage> {
    Arc::new(Storage::open(folder, StorageOptions::within(0)).unwrap())
}

fn slots(start: u32, end: u32) -> [SlotRange; 1] {
    [SlotRange { start: Slot(start), end: Slot(end) }]
}

/// Puts random values under these keys, and flushes.
fn put(storage: &Storage, slot: u32, keys: impl Iterator<Item = u32>, value_bytes: usize) {
    let (mut writes, mut value) = (WriteSet::new(), vec![0; value_bytes]);
    for key in keys {
        rand::fill(&mut value[..]);
        writes.put_row(Slot(slot), &key.to_be_bytes(), &value);
    }
    storage.write(writes).unwrap();
    storage.flush().unwrap();
}

fn value_of(storage: &Storage, slot: u32, key: u32) -> Option<Vec<u8>> {
    let key = data_key(Slot(slot), &key.to_be_bytes());
    storage.get(&key, |value| value.map(<[u8]>::to_vec)).unwrap()
}

fn count(storage: &Arc<Storage>) {
    let (mut census, began) = (Census::default(), Instant::now());
    while storage.needs_census() {
        assert!(began.elapsed() < PATIENCE);
        storage.take_census(&mut census, Duration::from_micros(200)).unwrap();
    }
}

fn collect(storage: &Storage) {
    let began = Instant::now();
    let time = Duration::from_millis(100);
    while !storage.collect_blobs(2 * MB, time, |files| files.garbage_bytes == 0).unwrap() {
        assert!(began.elapsed() < PATIENCE, "{:?}", storage.blob_files());
    }
}

#[track_caller]
fn assert_about(found: u64, megabytes: u64) {
    assert!(found.abs_diff(megabytes * MB) <= MB / 2, "{found}, not {megabytes} MB");
}

/// The sizes of the slots 0, 1 and 2.
#[track_caller]
fn assert_sizes(storage: &Storage, megabytes: [u64; 3]) {
    for (slot, expected) in (0..).zip(megabytes) {
        assert_about(storage.approximate_bytes(&slots(slot, slot + 1)), expected);
    }
}

/// Small values in slot 0, large ones in slot 1, and both in slot 2.
fn fill(storage: &Storage) {
    put(storage, 0, 0..3000, 1000);
    put(storage, 1, 0..50, VALUE_BYTES);
    put(storage, 2, 0..2000, 1000);
    put(storage, 2, 2000..2020, VALUE_BYTES);
}

#[test]
fn large_values_count_for_their_own_slots_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    fill(&storage);
    assert_about(storage.blob_files().bytes, 7);
    assert_sizes(&storage, [3, 5, 4]);
    count(&storage);
    assert_sizes(&storage, [3, 5, 4]);
    drop(storage);
    let storage = open(folder.path());
    assert!(!storage.needs_census());
    assert_sizes(&storage, [3, 5, 4]);
}

#[test]
fn a_missing_or_damaged_file_of_shares_is_made_up_for_by_a_census() {
    let folder = tempfile::tempdir().unwrap();
    fill(&open(folder.path()));
    let path = folder.path().join("SHARES");
    let mut flipped = fs::read(&path).unwrap();
    flipped[25] ^= 1;
    for content in [None, Some(Vec::new()), Some(flipped)] {
        content.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
        let storage = open(folder.path());
        assert!(storage.has_large_values() && storage.needs_census());
        count(&storage);
        assert_sizes(&storage, [3, 5, 4]);
    }
}

#[test]
fn a_file_of_shares_that_missed_some_writes_is_corrected() {
    let folder = tempfile::tempdir().unwrap();
    let (storage, path) = (open(folder.path()), folder.path().join("SHARES"));
    fill(&storage);
    count(&storage);
    let old = fs::read(&path).unwrap();
    put(&storage, 0, 5000..5020, VALUE_BYTES);
    drop(storage);
    fs::write(&path, old).unwrap();
    let storage = open(folder.path());
    count(&storage);
    assert_sizes(&storage, [5, 5, 4]);
}

#[test]
fn blobs_keep_their_shares_when_no_further_ones_are_made() {
    let folder = tempfile::tempdir().unwrap();
    fill(&open(folder.path()));
    let options = StorageOptions { blob_bytes: Some(1 << 30), ..StorageOptions::within(0) };
    let storage = Arc::new(Storage::open(folder.path(), options).unwrap());
    count(&storage);
    assert_sizes(&storage, [3, 5, 4]);
}

#[test]
fn overwritten_values_are_found_and_their_space_returns() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    fill(&storage);
    storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    let kept = value_of(&storage, 1, 0);
    put(&storage, 1, (0..50).filter(|key| key % 5 != 0), VALUE_BYTES);
    count(&storage);
    assert_sizes(&storage, [3, 5, 4]);
    assert_about(storage.garbage().bytes, 4);
    storage.sweep();
    assert!(storage.blob_files().garbage_bytes > 3 * MB);
    collect(&storage);
    assert_about(storage.live_blob_bytes(), 7);
    assert!(kept.is_some() && kept == value_of(&storage, 1, 0));
    assert_eq!(storage.verify(&slots(0, 3)).unwrap(), 5070);
}

#[test]
fn compactions_do_not_move_large_values_unless_they_are_collected() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let blob_files = || {
        let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut paths: Vec<_> =
            paths.filter(|path| path.extension().is_some_and(|end| end == "blob")).collect();
        paths.sort();
        paths
    };
    (0..3).for_each(|first| put(&storage, 1, (first..60).step_by(3), VALUE_BYTES));
    let before = blob_files();
    storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    assert!(before.len() >= 6 && blob_files() == before);
}

#[test]
fn wiped_slots_give_back_the_space_of_their_large_values() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    // The oldest file stays in use, and the wiped slot has tables of its own.
    put(&storage, 0, 0..10, VALUE_BYTES);
    for slot in [1, 2] {
        put(&storage, slot, 0..30, VALUE_BYTES);
        storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }
    storage.wipe(&slots(1, 2)).unwrap();
    assert_about(storage.garbage().bytes, 3);
    storage.sweep();
    count(&storage);
    collect(&storage);
    assert_about(storage.live_blob_bytes(), 4);
    assert_sizes(&storage, [1, 0, 3]);
}

#[test]
fn large_values_of_a_snapshot_count_once_before_and_after_they_leave_its_tables() {
    let folder = tempfile::tempdir().unwrap();
    let (source, target) = (open(&folder.path().join("a")), open(&folder.path().join("b")));
    fill(&source);
    put(&target, 0, 0..30, VALUE_BYTES);
    let snapshot = Arc::new(OwnedSnapshot::new(Arc::clone(&source)));
    let files = snapshot.export(&slots(1, 3), folder.path(), &|| Ok(())).unwrap();
    let names: Vec<String> = files.into_iter().map(|file| file.name).collect();
    let shard = ShardDescriptor { slots: slots(1, 3).into(), ..ShardDescriptor::default() };
    let (record, state) = (shard.into_record(ReplicaId(1)), ApplyState::INITIAL);
    let arrival = Arrival { record: &record, state: &state, meta: None, buried: &[] };
    target.ingest(folder.path(), &names, &arrival).unwrap();
    count(&target);
    assert_sizes(&target, [3, 5, 4]);
    (1..3).for_each(|slot| put(&target, slot, 5000..5001, 1));
    put(&target, 1, 0..1, 1);
    target.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    assert_about(target.live_blob_bytes(), 10);
    assert_sizes(&target, [3, 5, 4]);
    assert_eq!(value_of(&target, 1, 7), value_of(&source, 1, 7));
}

/// Puts values of 2 kB into a slot, whose first bytes are random, and lets the storage choose.
fn put_medium(storage: &Arc<Storage>, slot: u32, megabytes: u32, random_bytes: usize) {
    let (mut rng, mut value) = (SmallRng::seed_from_u64(slot.into()), [0; 2000]);
    for megabyte in 0..megabytes {
        let mut writes = WriteSet::new();
        for key in megabyte * 500..(megabyte + 1) * 500 {
            rng.fill_bytes(&mut value[..random_bytes]);
            writes.put_row(Slot(slot), &key.to_be_bytes(), &value);
        }
        storage.write(writes).unwrap();
    }
    storage.flush().unwrap();
    storage.take_census(&mut Census::default(), Duration::ZERO).unwrap();
}

/// Its tables are compacted only on demand, at these sizes.
fn open_large(folder: &Path, blob_bytes: Option<usize>) -> Arc<Storage> {
    let options = StorageOptions { blob_bytes, ..StorageOptions::default() };
    Arc::new(Storage::open(folder, options).unwrap())
}

#[test]
fn incompressible_values_become_blobs_whose_sizes_and_space_are_kept_track_of() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_large(folder.path(), None);
    put_medium(&storage, 0, 25, 2000);
    assert_eq!(storage.blob_bytes(), LEAST_BLOB_BYTES);
    drop(storage);
    let storage = open_large(folder.path(), None);
    put(&storage, 1, 0..2000, 1000);
    assert_about(storage.live_blob_bytes(), 2);
    // A key inside the first table makes the compaction rewrite it, with the values from before the choice.
    put(&storage, 0, 5000..5001, 2000);
    storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    assert!(storage.live_blob_bytes() > 27 * MB);
    count(&storage);
    assert_sizes(&storage, [25, 2, 0]);
    let kept = value_of(&storage, 1, 7);
    storage.wipe(&slots(0, 1)).unwrap();
    storage.sweep();
    collect(&storage);
    assert_about(storage.live_blob_bytes(), 2);
    assert!(kept.is_some() && kept == value_of(&storage, 1, 7));

    put_medium(&storage, 2, 25, 100);
    assert_eq!(storage.blob_bytes(), USUAL_BLOB_BYTES);
    let before = storage.blob_files().bytes;
    put(&storage, 3, 0..100, 1000);
    assert_eq!(storage.blob_files().bytes, before);
}

#[test]
fn stored_values_that_compress_stay_in_the_tables() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_large(folder.path(), None);
    put_medium(&storage, 0, 25, 100);
    put_medium(&storage, 1, 35, 2000);
    assert_eq!(storage.blob_bytes(), USUAL_BLOB_BYTES);
    assert!(!storage.has_blob_choice());
}

#[test]
fn a_set_threshold_wins_over_an_earlier_choice_and_over_the_samples() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open_large(folder.path(), None);
    storage.shares.lock().choose(LEAST_BLOB_BYTES);
    drop(storage);
    let storage = open_large(folder.path(), Some(4000));
    put_medium(&storage, 0, 25, 2000);
    put(&storage, 1, 0..100, 1000);
    assert_eq!((storage.blob_bytes(), storage.blob_files().count), (4000, 0));
}
