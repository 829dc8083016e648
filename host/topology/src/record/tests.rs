use super::*;
use crate::MAX_SLOTS;

#[test]
fn records_survive_storage() {
    let shard = ShardDescriptor {
        keyspace: Default::default(),
        config: "c".into(),
        previous_config: "p".into(),
        is_paused: true,
        group: GroupId(7),
        name: "shard_0".into(),
        epoch: Epoch(3),
        slots: vec![SlotRange { start: Slot(0), end: Slot(64) }],
        membership: Membership {
            voters: [(ReplicaId(8), node_number("node1"))].into(),
            outgoing: [(ReplicaId(7), node_number("node2"))].into(),
            learners: [(ReplicaId(9), node_number("node3"))].into(),
            next_replica: ReplicaId(10),
        },
        nodes: ["node1", "node2", "node3"].map(|n| (node_number(n), n.to_owned())).into(),
        plugin: [9; 32],
        allowance: Allowance { fuel: 12, memory_bytes: 13, fresh_instances: true },
        previous: Some([14; 32]),
        previous_allowance: Allowance { fuel: 19, memory_bytes: 20, fresh_instances: true },
        activated_at: 15,
        phase: Phase::Serving,
        last_merge: MergeId(17),
        last_group: GroupId(18),
        index_base: 11,
        absorbed: vec![GroupId(3)],
        rebuilt_from: Some(GroupId(2)),
        session_ahead_ms: 16,
        timed_since: Epoch(2),
        lineage: Lineage { generation: crate::Generation(12), restored_from: Some(BackupId(0)) },
    };
    let local = ReplicaState { replica: ReplicaId(8), started: true, applied_by_snapshot: false };
    let frozen = Frozen {
        merge: MergeId(5),
        target: GroupId(6),
        epoch: Epoch(3),
        index: Index(7),
        time_ms: 8,
        state_hash: u64::MAX,
    };
    let prepared = Phase::Prepared { merge: MergeId(5) };
    let creating = Phase::Creating { creation: MergeId(5) };
    for phase in [creating, Phase::Serving, prepared, Phase::Frozen(frozen), Phase::Retired] {
        let record = ShardRecord { shard: ShardDescriptor { phase, ..shard.clone() }, local };
        assert_eq!(ShardDescriptor::decode(&record.shard.encode()).as_ref(), Ok(&record.shard));
        assert_eq!(ShardRecord::decode(&record.encode()), Ok(record));
    }
    let state = ApplyState {
        applied: LogPosition { index: Index(1), term: Term(2) },
        time_ms: 3,
        state_hash: 4,
    };
    assert_eq!(ApplyState::decode(&state.encode()), Some(state));
}

#[test]
fn a_new_shard_is_stored_as_frozen_for_no_group() {
    let (merge, target) = (MergeId(5), GroupId(u64::MAX));
    let frozen =
        Frozen { merge, target, epoch: Epoch(0), index: Index(0), time_ms: 0, state_hash: 0 };
    let stored = |phase| ShardDescriptor { phase, ..ShardDescriptor::default() }.encode();
    assert_eq!(stored(Phase::Creating { creation: merge }), stored(Phase::Frozen(frozen)));
}

#[test]
fn records_with_slots_that_no_cluster_has_are_refused() {
    let decoded = |slots: &[(u32, u32)]| {
        let range = |(start, end): &(u32, u32)| SlotRange { start: Slot(*start), end: Slot(*end) };
        let slots = slots.iter().map(range).collect();
        ShardRecord::decode(&ShardDescriptor { slots, ..ShardDescriptor::default() }.encode())
    };
    for slots in [&[][..], &[(0, MAX_SLOTS)], &[(1, 2), (2, 3), (5, 9)]] {
        assert!(decoded(slots).is_ok(), "{slots:?}");
    }
    let beyond = [(0, MAX_SLOTS + 1), (0, u32::MAX), (1 << 16, (1 << 16) + 1)];
    for slots in beyond.map(|range| vec![range]).into_iter().chain([
        vec![(4, 4)],
        vec![(5, 4)],
        vec![(4, 8), (0, 2)],
        vec![(0, 4), (3, 8)],
    ]) {
        assert!(decoded(&slots).is_err(), "{slots:?}");
    }
}

#[test]
fn damaged_records_are_refused() {
    assert!(ShardRecord::decode(b"\xff").is_err());
    assert!(ShardRecord::decode(b"").is_err());
    assert_eq!(ApplyState::decode(&[0; 31]), None);
}
