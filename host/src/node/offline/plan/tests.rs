//! Plans for survivors whose replicas disagree.

mod keyspaces;

use raft_kv_storage::{BackupId, Frozen, MergeId};
use raft_lite::Index;

use super::*;
use crate::node::offline::{Recovery, survivor::Encoded};

const SLOTS: u32 = 8;

/// A shard on the nodes 1 to 3, whose replicas have the nodes' numbers.
fn shard(group: u64, epoch: u64, (start, end): (u32, u32)) -> ShardDescriptor {
    ShardDescriptor {
        group: GroupId(group),
        name: format!("s{group}"),
        epoch: Epoch(epoch),
        slots: vec![SlotRange { start: Slot(start), end: Slot(end) }],
        membership: members(&[1, 2, 3]),
        ..ShardDescriptor::default()
    }
}

fn members(nodes: &[u64]) -> Membership {
    let seat = |node: &u64| (ReplicaId(*node), node_number(&format!("node{node}")));
    Membership::of_voters(nodes.iter().map(seat).collect())
}

/// A node whose replicas have committed logs that end at these terms and indexes.
fn survivor(node: u64, replicas: Vec<(ShardDescriptor, (u64, u64))>) -> Survivor {
    let replica = |(shard, (term, index)): (ShardDescriptor, (u64, u64))| {
        Replica::at(shard.into_record(ReplicaId(node)), Position { term, index })
    };
    let replicas: Vec<Replica> = replicas.into_iter().map(replica).collect();
    let committed = replicas.iter().map(Replica::claim).collect();
    let node_id = format!("node{node}");
    Survivor { node_id, slots: SLOTS, replicas, committed, ..Survivor::default() }
}

/// Each new shard's name, slots and node.
fn chosen(survivors: &[Survivor]) -> Vec<String> {
    let report = Recovery::of(&Plan::of(survivors), "node1");
    report.shards.iter().map(|s| format!("{} {} {}", s.shard, s.slots, s.node)).collect()
}

fn risk(survivors: &[Survivor]) -> Option<String> {
    let plan = Plan::of(survivors);
    plan.risk(&plan.pieces[0])
}

#[test]
fn a_later_term_beats_a_longer_log() {
    let of = |node, end| survivor(node, vec![(shard(1, 1, (0, 8)), end)]);
    assert_eq!(chosen(&[of(1, (6, 90)), of(2, (7, 20))]), ["s1 0..8 node2"]);
}

#[test]
fn a_replica_that_missed_a_split_keeps_the_slots_whose_child_is_lost() {
    let behind = survivor(1, vec![(shard(1, 1, (0, 8)), (6, 10))]);
    let ahead = survivor(2, vec![(shard(1, 2, (0, 4)), (6, 20))]);
    let survivors = [behind, ahead];
    let name = format!("shard_{}", IDS_SKIPPED + 3);
    assert_eq!(chosen(&survivors), ["s1 0..4 node2".to_owned(), format!("{name} 4..8 node1")]);
    let plan = Plan::of(&survivors);
    assert_eq!(plan.risk(&plan.pieces[0]), None);
    assert_eq!(plan.risk(&plan.pieces[1]).as_deref(), Some("the replica is known to be behind"));
}

#[test]
fn an_uncommitted_split_counts_unless_another_log_has_overwritten_it() {
    let split = vec![(shard(1, 2, (0, 4)), (6, 11)), (shard(2, 2, (4, 8)), (5, 5))];
    let mut first = survivor(1, split);
    first.replicas[1].log_of = 1;
    first.committed = survivor(1, vec![(shard(1, 1, (0, 8)), (6, 10))]).committed;
    let other = |end| survivor(2, vec![(shard(1, 1, (0, 8)), end)]);
    assert_eq!(chosen(&[first.clone(), other((6, 10))]), ["s1 0..4 node1", "s2 4..8 node1"]);
    assert_eq!(chosen(&[first, other((7, 11))]), ["s1 0..8 node2"]);
}

#[test]
fn an_uncommitted_absorb_counts_unless_its_source_went_on() {
    let frozen = Frozen {
        merge: MergeId(1),
        target: GroupId(1),
        epoch: Epoch(2),
        index: Index(9),
        time_ms: 0,
        state_hash: 0,
    };
    let source = ShardDescriptor { phase: Phase::Frozen(frozen), ..shard(2, 2, (4, 8)) };
    let before = vec![(shard(1, 8, (0, 4)), (6, 10)), (source, (6, 9))];
    let mut first = survivor(1, vec![(shard(1, 9, (0, 8)), (6, 11))]);
    first.committed = survivor(1, before.clone()).committed;
    assert_eq!(chosen(&[first.clone(), survivor(2, before.clone())]), ["s1 0..8 node1"]);
    let unfrozen = survivor(2, vec![before[0].clone(), (shard(2, 3, (4, 8)), (6, 30))]);
    assert_eq!(chosen(&[first, unfrozen]), ["s1 0..4 node1", "s2 4..8 node2"]);
}

#[test]
fn nothing_can_be_missing_only_if_the_lost_voters_were_no_majority_of_any_half() {
    let of = |node, membership: &Membership| {
        let shard = ShardDescriptor { membership: membership.clone(), ..shard(1, 1, (0, 8)) };
        survivor(node, vec![(shard, (6, 10))])
    };
    let plain = members(&[1, 2, 3]);
    assert_eq!(risk(&[of(1, &plain), of(2, &plain)]), None);
    let joint = Membership { outgoing: members(&[1, 3, 4]).voters, ..plain.clone() };
    let survivors = [of(1, &joint), of(2, &joint)];
    assert_eq!(risk(&survivors).as_deref(), Some("2 of its 3 voters are lost"));
    assert!(Plan::of(&survivors).after.shards.values().all(|s| s.membership.members().len() == 1));
    let mut copied = of(2, &plain);
    copied.replicas[0].doubt = Some("its data folder is a copy".to_owned());
    assert!(risk(&[of(1, &plain), copied]).is_some());
}

#[test]
fn a_diverged_replica_is_the_last_choice_and_its_longer_log_is_reported() {
    let mut diverged = survivor(1, vec![(shard(1, 1, (0, 8)), (6, 90))]);
    diverged.replicas[0].has_diverged = true;
    let survivors = [diverged, survivor(2, vec![(shard(1, 1, (0, 8)), (6, 20))])];
    assert_eq!(chosen(&survivors), ["s1 0..8 node2"]);
    assert!(risk(&survivors).is_some());
}

#[test]
fn a_survivor_is_no_longer_recorded_as_removed() {
    let mut survivors = [1, 2].map(|node| survivor(node, vec![(shard(1, 1, (0, 8)), (6, 20))]));
    survivors[0].meta = Some(Encoded(MetaState {
        version: 40,
        slots: SLOTS,
        next_group: GroupId(2),
        shards: [(GroupId(1), shard(1, 1, (0, 8)))].into(),
        removed_nodes: [("node2".to_owned(), 30), ("node4".to_owned(), 31)].into(),
        ..MetaState::default()
    }));
    let plan = Plan::of(&survivors);
    assert_eq!(plan.after.removed_nodes, BTreeMap::from([("node4".to_owned(), 31)]));
}

#[test]
fn a_deleted_shard_stays_deleted_and_all_numbers_move_on() {
    let kept = ShardDescriptor { index_base: 700, ..shard(1, 4, (0, 4)) };
    let mut only = survivor(1, vec![(kept.clone(), (6, 20)), (shard(2, 1, (4, 8)), (6, 10))]);
    only.meta = Some(Encoded(MetaState {
        version: 40,
        slots: SLOTS,
        next_group: GroupId(9),
        next_operation: OperationId(5),
        last_epoch: Epoch(30),
        shards: [(kept.group, kept)].into(),
        ..MetaState::default()
    }));
    let survivors = [only];
    assert_eq!(chosen(&survivors), ["s1 0..4 node1"]);
    let plan = Plan::of(&survivors);
    assert!(!Recovery::of(&plan, "node1").needs_force);
    let (after, shard) = (&plan.after, &plan.pieces[0].shard);
    assert_eq!((shard.group.0, shard.epoch.0), (10 + IDS_SKIPPED, 30 + EPOCHS_SKIPPED));
    assert_eq!((shard.index_base, after.last_index), (720 + INDEXES_SKIPPED, shard.index_base));
    assert_eq!((after.version, after.next_operation.0), (40 + INDEXES_SKIPPED, 5 + IDS_SKIPPED));
    assert!(after.has_ended(GroupId(1)) && !after.has_ended(shard.group));
}

#[test]
fn a_shard_that_was_being_restored_stays_closed() {
    let phase = Phase::Restoring { backup: BackupId(7), is_sealed: false };
    let restoring = ShardDescriptor { phase, ..shard(1, 1, (0, 8)) };
    let survivors = [survivor(1, vec![(restoring, (6, 10))])];
    assert_eq!(Plan::of(&survivors).pieces[0].shard.phase, phase);
}

#[test]
fn a_retired_shard_keeps_its_data_unless_a_survivor_knows_the_entry_to_be_committed() {
    let retired = ShardDescriptor { phase: Phase::Retired, ..shard(1, 2, (0, 8)) };
    let mut unsure = survivor(1, vec![(retired.clone(), (6, 11))]);
    unsure.committed = survivor(1, vec![(shard(1, 1, (0, 8)), (6, 10))]).committed;
    let alone = [unsure.clone()];
    assert_eq!(chosen(&alone), ["s1 0..8 node1"]);
    assert_eq!(Plan::of(&alone).pieces[0].shard.phase, Phase::Serving);
    assert!(risk(&alone).unwrap().contains("its deletion may have been committed"));
    assert!(chosen(&[unsure, survivor(2, vec![(retired, (6, 11))])]).is_empty());
}

#[test]
fn a_shard_that_only_an_uncommitted_entry_of_meta_ends_keeps_its_data() {
    let known = shard(1, 1, (0, 8));
    let ended =
        MetaState { version: 41, slots: SLOTS, next_group: GroupId(2), ..MetaState::default() };
    let shards = [(known.group, known.clone())].into();
    let mut only = survivor(1, vec![(known, (6, 10))]);
    only.committed_meta = Some(Encoded(MetaState { version: 40, shards, ..ended.clone() }));
    only.meta = Some(Encoded(ended));
    let survivors = [only];
    assert_eq!(chosen(&survivors), ["s1 0..8 node1"]);
    assert!(risk(&survivors).unwrap().contains("its deletion may have been committed"));
}

#[test]
fn each_recovery_has_its_own_generation_from_level_3_on_and_a_later_one_has_higher_indexes() {
    const TODAY_MS: u64 = 1_800_000_000_000;
    let recovered = |level: FeatureLevel, clock_ms| {
        let only = survivor(1, vec![(shard(1, 4, (0, 8)), (6, 20))]);
        let survivors = [Survivor { level: level.to_wire(), clock_ms, time_ms: TODAY_MS, ..only }];
        Plan::of(&survivors).pieces.remove(0).shard
    };
    assert_eq!(recovered(FeatureLevel::TRUST, TODAY_MS).lineage.generation.0, 0);
    let [first, second] = [0, 1000].map(|ms| recovered(FeatureLevel::PLATFORM, TODAY_MS + ms));
    assert!(first.lineage.generation < second.lineage.generation);
    assert_eq!(second.index_base - first.index_base, 4000);
}
