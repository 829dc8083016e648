//! The rows of the cluster's state: after a batch, a restart, a snapshot and a removal.

use raft_kv_topology::meta::{Change, EndShard, FeatureLevel, RaiseLevel};

use super::*;

/// A meta replica whose state has `shards` shards.
fn replica_of_meta(shards: u64) -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let (machine, _) = open(folder.path());
    let shard = |group: GroupId| ShardDescriptor {
        group,
        name: format!("shard_{}", group.0),
        epoch: Epoch(1),
        membership: Membership::of_voters([(ReplicaId(1), node_number("node1"))].into()),
        nodes: [(node_number("node1"), "node1".to_owned())].into(),
        ..ShardDescriptor::default()
    };
    let state = MetaState {
        version: 1,
        shards: (1..=shards).map(GroupId).map(|group| (group, shard(group))).collect(),
        ..MetaState::default()
    };
    machine.create(vec![shard(META_GROUP).into_record(ReplicaId(1))], Some(state)).unwrap();
    Fixture { machine, folder }
}

fn end_of_a_shard() -> GroupEntries {
    let payload = Change::EndShard(EndShard { group: 2, last_index: 0, deletion: None }).to_bytes();
    let entries = vec![entry(6, 1, vec![Command { payload, ..Command::default() }])];
    GroupEntries { group: META_GROUP, entries }
}

fn state_of(machine: &Machine) -> Option<Arc<MetaState>> {
    machine.meta.borrow().clone()
}

fn state_after_restart(Fixture { machine, folder }: Fixture) -> Option<Arc<MetaState>> {
    machine.storage().flush().unwrap();
    drop(machine);
    let (machine, _) = open(folder.path());
    state_of(&machine)
}

#[test]
fn a_batch_of_meta_writes_as_much_with_1000_shards_as_with_10() {
    let written = |shards| {
        let fixture = replica_of_meta(shards);
        let (shard, mut writes) = (fixture.machine.shard(META_GROUP).unwrap(), WriteSet::new());
        let progress =
            fixture.machine.apply_meta(shard, &end_of_a_shard(), &mut writes, &mut Vec::new());
        assert!(progress.unwrap().meta.is_some());
        writes.bytes()
    };
    assert_eq!(written(1000), written(10));
}

#[test]
fn a_removed_row_of_meta_is_gone_here_and_where_a_snapshot_is_installed() {
    let (source, target) = (replica_of_meta(3), replica_of_meta(3));
    source.machine.apply(&[end_of_a_shard()], &mut Effects::default()).unwrap();
    let state = state_of(&source.machine).unwrap();
    assert_eq!(state.shards.len(), 2);

    let snapshot = source.snapshot(META_GROUP);
    let id = source.send(&snapshot, &target.machine);
    target.machine.install_snapshot(META_GROUP, ReplicaId(1), &snapshot, &fetched(id)).unwrap();
    assert_eq!(state_after_restart(target).as_ref(), Some(&state));
    let stored = source.machine.storage().meta().unwrap().unwrap();
    assert_eq!(MetaState::decode(&stored).as_ref(), Ok(&*state));
}

#[test]
fn a_replica_that_missed_the_raise_gets_the_level_from_a_snapshot() {
    let (source, target) = (replica_of_meta(1), replica_of_meta(1));
    let payload = Change::RaiseLevel(RaiseLevel { level: 2, ..RaiseLevel::default() }).to_bytes();
    let entries = vec![entry(6, 1, vec![Command { payload, ..Command::default() }])];
    let raise = GroupEntries { group: META_GROUP, entries };
    source.machine.apply(&[raise], &mut Effects::default()).unwrap();
    assert_eq!(state_of(&target.machine).unwrap().level, FeatureLevel::BASE);

    let snapshot = source.snapshot(META_GROUP);
    let id = source.send(&snapshot, &target.machine);
    target.machine.install_snapshot(META_GROUP, ReplicaId(1), &snapshot, &fetched(id)).unwrap();
    assert_eq!(state_of(&target.machine).unwrap().level, FeatureLevel::TRUST);
    assert_eq!(state_after_restart(target).unwrap().level, FeatureLevel::TRUST);
}

#[test]
fn a_removed_replica_of_meta_leaves_no_rows() {
    let fixture = replica_of_meta(3);
    fixture.machine.destroy(META_GROUP, ReplicaId(1)).unwrap();
    assert_eq!(state_after_restart(fixture), None);
}
