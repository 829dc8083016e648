//! The database's persistence and caching.

use raft_lite::{Index, LogPosition, Term};
use rocksdb::WaitForCompactOptions;

use super::*;

fn state(index: u64) -> ApplyState {
    let applied = LogPosition { index: Index(index), term: Term(6) };
    ApplyState { applied, time_ms: 1, state_hash: 2 }
}

#[test]
fn only_what_was_flushed_counts_as_persisted() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    let group = GroupId(1);
    let write = |index| {
        let mut writes = WriteSet::new();
        writes.put_apply_state(group, &state(index));
        storage.write(writes).unwrap();
    };
    write(10);
    assert_eq!(storage.apply_state(group).unwrap(), state(10));
    assert_eq!(storage.persisted_apply_state(group).unwrap(), ApplyState::INITIAL);
    storage.flush().unwrap();
    write(11);
    assert_eq!(storage.apply_state(group).unwrap(), state(11));
    assert_eq!(storage.persisted_apply_state(group).unwrap(), state(10));
}

#[test]
fn the_block_of_the_largest_value_is_cached() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    let mut writes = WriteSet::new();
    writes.put(b"large", &vec![7; 8 << 20]);
    storage.write(writes).unwrap();
    storage.flush().unwrap();
    assert!(storage.get(b"large", |value| value.is_some()).unwrap());
    assert!(storage.property("rocksdb.block-cache-usage") >= 8 << 20);
}

#[test]
fn a_full_memtable_waits_for_the_next_one_but_not_beyond_a_flush() {
    let folder = tempfile::tempdir().unwrap();
    let options = StorageOptions { memtable_bytes: 2 << 20, ..StorageOptions::default() };
    let storage = Storage::open(folder.path(), options).unwrap();
    let group = GroupId(1);
    // One and a half memtables.
    for index in 1..=1500 {
        let mut writes = WriteSet::new();
        writes.put(format!("row {index}").as_bytes(), &[7; 1000]);
        writes.put_apply_state(group, &state(index));
        storage.write(writes).unwrap();
    }
    assert_eq!(storage.property("rocksdb.num-immutable-mem-table"), 1);
    assert_eq!(storage.persisted_apply_state(group).unwrap(), ApplyState::INITIAL);
    storage.flush().unwrap();
    assert_eq!(storage.persisted_apply_state(group).unwrap(), state(1500));
    assert_eq!(storage.property("rocksdb.num-files-at-level0"), 1);
}

#[test]
fn the_removal_of_a_replica_does_not_rewrite_the_rows_of_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    let (mut states, mut removal) = (WriteSet::new(), WriteSet::new());
    (1..100).for_each(|group| states.put_apply_state(GroupId(group), &state(1)));
    storage.write(states).unwrap();
    storage.flush().unwrap();
    storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    removal.bury(GroupId(50), ReplicaId(1));
    storage.write(removal).unwrap();
    storage.flush().unwrap();
    storage.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
    assert_eq!(storage.files_at_level(0), 1);
}
