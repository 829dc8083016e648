//! The cache never shows another value than the database would.

use std::{fs, path::Path, thread};

use raft_lite::{GroupId, Membership, ReplicaId};

use super::*;
use crate::{
    ApplyState, Arrival, LazySnapshot, OwnedSnapshot, ReadView, ShardDescriptor, Slot, SlotRange,
    Storage, StorageOptions, WriteSet, data_key,
};

const SLOT: Slot = Slot(2);
const RANGE: SlotRange = SlotRange { start: SLOT, end: Slot(3) };

fn key(number: u8) -> Vec<u8> {
    data_key(SLOT, &[number])
}

fn open(folder: &Path) -> Arc<Storage> {
    Arc::new(Storage::open(&folder.join("state"), StorageOptions::default()).unwrap())
}

fn write(storage: &Storage, fill: impl FnOnce(&mut WriteSet)) {
    let mut writes = WriteSet::new();
    fill(&mut writes);
    storage.write(writes).unwrap();
}

fn put(storage: &Storage, number: u8, value: u64) {
    write(storage, |writes| writes.put(&key(number), &value.to_le_bytes()));
}

fn decode(value: Option<&[u8]>) -> Option<u64> {
    value.map(|value| u64::from_le_bytes(value.try_into().unwrap()))
}

fn snapshot(storage: &Arc<Storage>) -> ReadView {
    ReadView::Snapshot(Arc::new(OwnedSnapshot::new(Arc::clone(storage))))
}

fn get(view: &ReadView, number: u8) -> Option<u64> {
    view.get(&key(number), decode).unwrap()
}

fn latest(storage: &Arc<Storage>, number: u8) -> Option<u64> {
    let mut found = None;
    let mut lazy = LazySnapshot::new(Arc::clone(storage));
    assert!(lazy.try_get(SLOT, &[number], |value| found = decode(value)).unwrap());
    found
}

fn is_cached(cache: &RowCache, number: u8) -> bool {
    cache.get(&key(number), cache.now()).is_some()
}

#[test]
fn every_kind_of_change_replaces_a_cached_row() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (source, storage) = (open(from.path()), open(to.path()));
    let after = |change: &dyn Fn()| {
        put(&storage, 0, 1);
        assert_eq!(latest(&storage, 0), Some(1));
        assert!(is_cached(&storage.rows, 0));
        change();
        [get(&snapshot(&storage), 0), latest(&storage, 0)]
    };
    assert_eq!(after(&|| put(&storage, 0, 2)), [Some(2); 2]);
    assert_eq!(after(&|| write(&storage, |writes| writes.delete(&key(0)))), [None; 2]);
    assert_eq!(after(&|| write(&storage, |writes| writes.delete_rows(SLOT))), [None; 2]);
    assert_eq!(after(&|| storage.wipe(&[RANGE]).unwrap()), [None; 2]);

    put(&source, 0, 3);
    let files = Arc::new(OwnedSnapshot::new(source)).export(&[RANGE], from.path(), &|| Ok(()));
    let names: Vec<String> = files.unwrap().into_iter().map(|file| file.name).collect();
    for name in &names {
        fs::copy(from.path().join(name), to.path().join(name)).unwrap();
    }
    let shard = ShardDescriptor {
        group: GroupId(3),
        slots: vec![RANGE],
        membership: Membership { next_replica: ReplicaId(10), ..Membership::default() },
        ..ShardDescriptor::default()
    };
    let (record, state) = (shard.into_record(ReplicaId(9)), ApplyState::INITIAL);
    let arrival = Arrival { record: &record, state: &state, meta: None, buried: &[] };
    assert_eq!(after(&|| storage.ingest(to.path(), &names, &arrival).unwrap()), [Some(3); 2]);
}

#[test]
fn a_key_is_cached_as_absent_until_it_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let old = snapshot(&storage);
    let length = |view: &ReadView| view.get(&key(0), |value| value.map(<[u8]>::len)).unwrap();
    assert_eq!([length(&old), length(&old)], [None; 2]);
    assert!(is_cached(&storage.rows, 0));
    write(&storage, |writes| writes.put(&key(0), b""));
    let new = snapshot(&storage);
    assert_eq!([&old, &new, &new, &old].map(length), [None, Some(0), Some(0), None]);
}

#[test]
fn a_command_caches_an_absent_key_and_sees_its_next_write() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let view = ReadView::Latest(Arc::clone(&storage));
    assert_eq!([get(&view, 0), get(&view, 0)], [None; 2]);
    assert!(is_cached(&storage.rows, 0));
    put(&storage, 0, 1);
    assert_eq!(get(&view, 0), Some(1));
}

#[test]
fn an_old_snapshot_neither_sees_a_newer_row_nor_leaves_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    put(&storage, 0, 1);
    let old = snapshot(&storage);
    put(&storage, 0, 2);
    assert_eq!(get(&old, 0), Some(1));
    assert_eq!(latest(&storage, 0), Some(2));
    assert!(is_cached(&storage.rows, 0));
    assert_eq!(get(&old, 0), Some(1));
}

#[test]
fn a_row_that_was_read_during_a_change_is_not_taken() {
    let cache = RowCache::new(0);
    let hashes = [xxh3_64(&key(0))];
    for reach in [Reach::Keys(&hashes), Reach::Everything] {
        let during = cache.change(reach, || {
            // Another change of the bucket ends first.
            cache.change(reach, || ());
            cache.offer(&key(0), Some(b"old"), cache.now());
            cache.now()
        });
        cache.offer(&key(0), Some(b"old"), during);
        assert!(!is_cached(&cache, 0));
    }
    cache.offer(&key(0), Some(b"new"), cache.now());
    assert!(is_cached(&cache, 0));
}

#[test]
fn a_write_leaves_the_rows_of_other_keys() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    put(&storage, 0, 1);
    assert_eq!(get(&snapshot(&storage), 0), Some(1));
    write(&storage, |writes| {
        writes.put(&key(1), b"");
        writes.delete(&key(2));
        writes.put_apply_state(GroupId(1), &ApplyState::INITIAL);
    });
    assert!(is_cached(&storage.rows, 0));
}

#[test]
fn a_full_bucket_drops_its_least_used_row_for_a_key_that_comes_twice() {
    let cache = RowCache::new(0);
    let empty = cache.memory_bytes();
    let value = vec![7; MOST_ROW_BYTES - key(0).len()];
    cache.offer(&key(9), Some(&[7; MOST_ROW_BYTES]), cache.now());
    assert_eq!(cache.memory_bytes(), empty);
    for number in 0..=4 {
        cache.offer(&key(number), Some(&value), cache.now());
    }
    assert!(is_cached(&cache, 0) && !is_cached(&cache, 4));
    cache.offer(&key(4), Some(&value), cache.now());
    assert_eq!([0, 1, 2, 3, 4].map(|n| is_cached(&cache, n)), [true, false, true, true, true]);
    assert_eq!(cache.memory_bytes(), empty + (WAYS * MOST_ROW_BYTES) as u64);
    cache.change(Reach::Everything, || ());
    assert_eq!(cache.memory_bytes(), empty);
}

#[test]
fn concurrent_readers_see_every_finished_write_and_whole_batches() {
    const WRITES: u64 = 20_000;
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let finished = AtomicU64::new(0);
    let read = || {
        let mut seen = 0;
        while seen < WRITES {
            let least = finished.load(SeqCst).max(seen);
            let alone = latest(&storage, 0).unwrap_or(0);
            let view = snapshot(&storage);
            seen = get(&view, 1).unwrap_or(0);
            assert!(least <= alone && alone <= seen, "{least}, {alone}, {seen}");
            assert_eq!(get(&view, 0).unwrap_or(0), seen);
        }
    };
    thread::scope(|scope| {
        scope.spawn(read);
        scope.spawn(read);
        for value in 1..=WRITES {
            write(&storage, |writes| {
                writes.put(&key(0), &value.to_le_bytes());
                writes.put(&key(1), &value.to_le_bytes());
            });
            finished.store(value, SeqCst);
        }
    });
}
