//! The number of operations that the balancer and a drain run at once, and the targets of their moves.

use raft_kv_topology::{
    Slot,
    meta::{Origin, Request},
};
use raft_lite::GroupId;

use super::{MIB, SECOND, Scene, migrate, node};
use crate::balance::Decision;

/// Twelve shards of this size on the first three nodes. Each node has room for 100 MiB.
fn twelve_shards(nodes: u64, bytes: u64) -> Scene {
    let on: &[u64] = &[1, 2, 3];
    let mut scene = Scene::new(nodes, &[on; 12]);
    scene.sizes = (1..=12).map(|group| (group, bytes)).collect();
    scene.round();
    scene
}

/// Begins operations until the balancer asks for no more, and counts them. Each raises its shard's
/// epoch, as a new learner does, and no node reports meanwhile.
fn begin_all(scene: &mut Scene) -> usize {
    let mut begun = 0;
    while let Some(Decision::Begin(request, _, why)) = scene.decide() {
        let id = scene.begin(request, Origin::Balancer(why));
        let group = scene.copy.operations[&id].kind.groups().next().unwrap();
        let shard = scene.copy.shards.get_mut(&group).unwrap();
        shard.epoch = shard.epoch.next();
        begun += 1;
    }
    begun
}

/// The number of moves that begin at once to replace `node3`.
fn replacements(scene: &mut Scene) -> usize {
    scene.dead = vec![node(3)];
    for _ in 0..8 {
        scene.decide();
        scene.round();
    }
    begin_all(scene)
}

/// The moves that the removal of `node1` begins next.
fn drains(scene: &Scene) -> Vec<Request> {
    scene.observed.next_drains(&scene.copy, "node1", 30 * SECOND, scene.now).0
}

#[test]
fn small_replicas_of_a_dead_node_move_eight_at_once_and_to_all_targets_alike() {
    let mut scene = twelve_shards(5, MIB);
    assert_eq!(replacements(&mut scene), 8);
    assert_eq!(["node4", "node5"].map(|node| scene.copy.replicas_on(node)), [4, 4]);
}

#[test]
fn moves_beyond_two_stay_within_the_budget() {
    for (mib, moves) in [(64, 4), (80, 3), (90, 2)] {
        assert_eq!(replacements(&mut twelve_shards(9, mib * MIB)), moves, "{mib} MiB");
        assert_eq!(drains(&twelve_shards(9, mib * MIB)).len(), moves, "{mib} MiB");
    }
}

#[test]
fn moves_to_one_node_fit_its_disk_together() {
    assert_eq!(replacements(&mut twelve_shards(4, 30 * MIB)), 3);
    assert_eq!(drains(&twelve_shards(4, 30 * MIB)).len(), 3);
    assert_eq!(drains(&twelve_shards(4, 60 * MIB)).len(), 1);
}

#[test]
fn a_drain_spreads_its_moves_and_counts_those_under_way() {
    let mut scene = twelve_shards(5, MIB);
    let to = |n: u64| migrate(&format!("shard_{n}"), "node1", &node(4 + n % 2));
    let moves: Vec<Request> = (0..8).map(to).collect();
    assert_eq!(drains(&scene), moves);
    for request in &moves[..5] {
        scene.begin(request.clone(), Origin::Operator);
    }
    assert_eq!(drains(&scene), &moves[5..]);
}

#[test]
fn a_shard_of_unknown_size_counts_as_large() {
    for group in [1, 3] {
        let mut scene = twelve_shards(5, MIB);
        // Its slots have changed since the last reports.
        let shard = scene.copy.shards.get_mut(&GroupId(group)).unwrap();
        shard.epoch = shard.epoch.next();
        shard.slots[0].end = Slot(shard.slots[0].end.0 - 1);
        assert_eq!(drains(&scene).len(), 2, "group {group}");
    }
}

#[test]
fn splits_run_two_at_once_however_small_the_shards_are() {
    let mut scene = twelve_shards(3, MIB);
    scene.balancer.rules.config.split_bytes = MIB;
    assert_eq!(begin_all(&mut scene), 2);
}

#[test]
fn a_new_node_gets_no_more_than_its_share_while_moves_are_under_way() {
    let mut scene = twelve_shards(4, MIB);
    let mut begun = 0;
    for _ in 0..60 {
        begun += begin_all(&mut scene);
        scene.round();
    }
    assert_eq!(begun, 9);
    assert_eq!([1, 2, 3, 4].map(|n| scene.copy.replicas_on(&node(n))), [9; 4]);
}

/// Thirty-one nodes. `node3` has a replica of each of 120 shards, whose leaders are on this many nodes.
fn large_cluster(leaders: u64, bytes: u64) -> Scene {
    let shards: Vec<[u64; 3]> = (0..120).map(|n| [3, 4 + n % leaders, 1]).collect();
    let mut scene = Scene::new(31, &shards.iter().map(|on| &on[..]).collect::<Vec<_>>());
    scene.leaders = (0..120).map(|n| (n + 1, node(4 + n % leaders))).collect();
    scene.sizes = (1..=120).map(|group| (group, bytes)).collect();
    scene.round();
    scene
}

#[test]
fn thirty_nodes_have_six_times_the_budget_of_five() {
    for (mib, moves) in [(1, 48), (64, 24)] {
        assert_eq!(replacements(&mut large_cluster(28, mib * MIB)), moves, "{mib} MiB");
        assert_eq!(drains(&large_cluster(28, mib * MIB)).len(), moves, "{mib} MiB");
    }
}

#[test]
fn a_node_of_a_large_cluster_sends_no_more_at_once_than_one_of_a_small_cluster() {
    for (mib, moves) in [(1, 8), (64, 4), (90, 2)] {
        assert_eq!(replacements(&mut large_cluster(1, mib * MIB)), moves, "{mib} MiB");
        assert_eq!(drains(&large_cluster(1, mib * MIB)).len(), moves, "{mib} MiB");
    }
}

#[test]
fn a_node_of_a_large_cluster_receives_no_more_at_once_than_one_of_a_small_cluster() {
    let mut scene = large_cluster(27, MIB);
    scene.full = (1..=30).map(node).collect();
    assert_eq!(replacements(&mut scene), 8);
}
