//! Plans for survivors that disagree on the keyspaces.

use raft_kv_topology::{
    Keyspace,
    meta::{
        KeyspaceEntry,
        KeyspaceState::{self, Creating, Deleting, Serving},
        Quota,
    },
};

use super::*;

/// The shard of a keyspace of four slots. Its group has the keyspace's id.
fn tenant(id: u64, name: &str, first: u32) -> ShardDescriptor {
    let keyspace = Keyspace { id: KeyspaceId(id), first: Slot(first), slots: 4 };
    ShardDescriptor { keyspace, name: format!("{name}.0"), ..shard(id, 1, (first, first + 4)) }
}

fn holder(node: u64, shard: &ShardDescriptor) -> Survivor {
    let level = FeatureLevel::PLATFORM.to_wire();
    Survivor { level, ..survivor(node, vec![(shard.clone(), (6, 10))]) }
}

fn meta(version: u64, shard: &ShardDescriptor, state: KeyspaceState) -> Encoded<MetaState> {
    let row = KeyspaceEntry {
        events: Default::default(),
        keyspace: shard.keyspace,
        name: shard.name.replace(".0", ""),
        plugin: shard.plugin,
        allowance: shard.allowance,
        config: shard.config.clone(),
        quota: Quota { max_rate: 7, max_bytes: 0 },
        is_full: false,
        state,
        replacement: None,
    };
    Encoded(MetaState {
        version,
        slots: SLOTS,
        last_keyspace: shard.keyspace.id,
        keyspaces: [(shard.keyspace.id, row)].into(),
        shards: [(shard.group, shard.clone())].into(),
        ..MetaState::default()
    })
}

/// Each keyspace's id, name and rate quota.
fn rows(survivors: &[Survivor]) -> Vec<String> {
    let after = Plan::of(survivors).after;
    let row = |row: &KeyspaceEntry| {
        assert!(row.state == Serving && row.keyspace.id.0 + IDS_SKIPPED <= after.last_keyspace.0);
        format!("{} {} {}", row.keyspace.id.0, row.name, row.quota.max_rate)
    };
    after.keyspaces.values().map(row).collect()
}

#[test]
fn a_deleted_keyspace_never_fills_the_lost_slots_of_its_successor() {
    let old = ShardDescriptor { epoch: Epoch(99), ..tenant(1, "old", 8) };
    let half = ShardDescriptor { slots: shard(2, 1, (12, 14)).slots, ..tenant(2, "new", 10) };
    let stale = Survivor { meta: Some(meta(5, &old, Serving)), ..holder(1, &old) };
    let survivors = [stale, holder(2, &half)];
    assert_eq!(chosen(&survivors), ["new.0 2..4 node2"]);
    assert_eq!(rows(&survivors), ["2 recovered-2 0"]);
    let report = Recovery::of(&Plan::of(&survivors), "node1");
    assert!(report.needs_force);
    assert!(
        report.to_string().contains("(slots 0..2 of keyspace recovered-2): no surviving"),
        "{report}"
    );
}

#[test]
fn a_keyspace_keeps_its_data_unless_its_deletion_is_known_to_be_committed() {
    let jobs = tenant(1, "jobs", 8);
    let mut gone = meta(7, &jobs, Deleting);
    gone.0.keyspaces = Table::default();
    for deleted in [meta(6, &jobs, Deleting), gone] {
        let sure = [Survivor { meta: Some(deleted), ..holder(1, &jobs) }];
        assert!(chosen(&sure).is_empty() && rows(&sure).is_empty());
        let unsure =
            [Survivor { committed_meta: Some(meta(5, &jobs, Serving)), ..sure[0].clone() }];
        assert_eq!(rows(&unsure), ["1 jobs 7"]);
        assert!(risk(&unsure).unwrap().contains("its deletion may have been committed"));
    }
}

#[test]
fn the_later_of_two_keyspaces_keeps_their_name() {
    let old = tenant(1, "jobs", 8);
    let stale = Survivor { meta: Some(meta(5, &old, Serving)), ..holder(1, &old) };
    let new = tenant(2, "jobs", 12);
    let committed_meta = stale.meta.clone();
    let ahead = Survivor { meta: Some(meta(9, &new, Serving)), committed_meta, ..holder(2, &new) };
    assert_eq!(rows(&[stale, ahead]), ["1 recovered-1 7", "2 jobs 7"]);
}

#[test]
fn an_overwritten_creation_does_not_name_the_keyspace_that_got_its_id() {
    let only = Survivor {
        meta: Some(meta(6, &tenant(1, "overwritten", 8), Creating)),
        committed_meta: Some(Encoded(MetaState {
            version: 5,
            slots: SLOTS,
            ..MetaState::default()
        })),
        ..holder(1, &tenant(1, "jobs", 8))
    };
    assert_eq!(rows(&[only]), ["1 recovered-1 0"]);
}

#[test]
fn no_keyspace_is_recorded_below_level_3() {
    let survivors = [survivor(1, vec![(shard(1, 1, (0, 8)), (6, 10))])];
    assert_eq!(Plan::of(&survivors).after.last_keyspace, KeyspaceId::DEFAULT);
    assert!(rows(&survivors).is_empty());
}

#[test]
fn a_recovery_is_not_complete_if_the_lost_nodes_could_create_a_keyspace() {
    let is_complete = |voters: &[u64]| {
        let meta = ShardDescriptor {
            group: META_GROUP,
            membership: members(voters),
            ..Default::default()
        };
        let replicas = vec![(meta, (6, 10)), (shard(1, 1, (0, 8)), (6, 10))];
        let level = FeatureLevel::PLATFORM.to_wire();
        let survivors = [1, 2].map(|node| Survivor { level, ..survivor(node, replicas.clone()) });
        Recovery::of(&Plan::of(&survivors), "node1").complete
    };
    assert!(is_complete(&[1, 2, 3, 4]));
    assert!(!is_complete(&[1, 2, 3, 4, 5]));
}
