//! Damage that takes a write to the database; the tests of the program make all other kinds.

use raft_kv_storage::{ApplyState, ShardDescriptor, Slot, SlotRange, StorageOptions, WriteSet};
use raft_lite::{
    Durability, EngineLogStore, EngineOptions, GroupId, HardState, INITIAL_POSITION, Index,
    LogChange, LogEntry, LogWrite, Membership, ReplicaId, Term,
};

use super::*;
use crate::node::identity::DataFolder;

fn record(group: u64, start: u32, end: u32) -> ShardRecord {
    let shard = ShardDescriptor {
        group: GroupId(group),
        name: format!("shard_{group}"),
        slots: vec![SlotRange { start: Slot(start), end: Slot(end) }],
        membership: Membership::of_voters([(ReplicaId(1), node_number("node1"))].into()),
        nodes: [(node_number("node1"), "node1".to_owned())].into(),
        ..ShardDescriptor::default()
    };
    shard.into_record(ReplicaId(1))
}

/// The findings, but for those of plugins, in a folder with these writes.
fn findings(folder: &Path, writes: WriteSet) -> Vec<String> {
    identity::write(folder, IDENTITY_FILE, &Identity::example(1)).unwrap();
    let held = DataFolder::open(folder, "node1").unwrap();
    let storage = Storage::open(&folder.join("state"), StorageOptions::default()).unwrap();
    storage.write(writes).unwrap();
    storage.flush().unwrap();
    drop((storage, held));
    let found = check(folder).unwrap().findings.into_iter();
    found.filter(|finding| finding.part != "plugin").map(|finding| finding.message).collect()
}

#[test]
fn slots_with_two_owners_and_slots_beyond_the_clusters_are_found() {
    let mut writes = WriteSet::new();
    writes.put_record(&record(1, 0, 100));
    writes.put_record(&record(2, 90, 300));
    assert_eq!(
        findings(tempfile::tempdir().unwrap().path(), writes),
        [
            "shard_1 and shard_2 both own slots 90..100",
            "shard_2 owns slots 256..300, but the cluster has 256"
        ]
    );
}

#[test]
fn a_state_of_another_log_and_an_entry_that_is_none_are_found() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, mut writes) = (LogWrite::new(), WriteSet::new());
    for (group, term, payload) in [(1, 6, &b""[..]), (2, 7, &b"\xff"[..])] {
        let (start, hard_state) = (INITIAL_POSITION, HardState::default());
        log.push(GroupId(group), LogChange::Create { start, hard_state });
        let entry = LogEntry::new(Index(6), Term(term), payload.into());
        log.push(GroupId(group), LogChange::Append(vec![entry]));
        let applied = LogPosition { index: Index(6), term: Term(7) };
        writes.put_record(&record(group, group as u32, group as u32 + 1).in_service());
        writes.put_apply_state(GroupId(group), &ApplyState { applied, ..ApplyState::INITIAL });
    }
    let store = EngineLogStore::open(&folder.path().join("raft"), EngineOptions::default());
    store.unwrap().write(log, Durability::Synced).unwrap();
    let found = findings(folder.path(), writes);
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(
        found[0].contains("in term 7, but that entry of its Raft log is of term 6"),
        "{found:?}"
    );
    assert!(found[1].contains("shard_2: log entry 6 cannot be read"), "{found:?}");
}
