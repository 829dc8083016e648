//! The reviews that the balancer skips, and those that it must not.

use std::time::Duration;

use raft_kv_topology::meta::Origin;

use super::{SECOND, Scene, migrate, node};

const TICK: Duration = Duration::from_millis(250);

/// Lets time pass without reports. Gives the tick of each review, from 1, and its number of decisions.
fn reviews(scene: &mut Scene, ticks: u32) -> Vec<(u32, usize)> {
    let review = |tick| {
        scene.now += TICK;
        scene.look();
        Some((tick, scene.balancer.decide_if_due(&scene.observed, &scene.copy, scene.now)?.len()))
    };
    (1..=ticks).filter_map(review).collect()
}

#[test]
fn a_cluster_is_reviewed_once_after_reports_a_change_of_meta_or_a_change_of_a_node() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    assert_eq!(reviews(&mut scene, 4), [(1, 0)]);
    scene.round();
    assert_eq!(reviews(&mut scene, 4), [(1, 0)]);
    scene.copy.version += 1;
    assert_eq!(reviews(&mut scene, 4), [(1, 0)]);
    scene.dead = vec![node(3)];
    // The reports expire at the age of 12 s.
    assert_eq!(reviews(&mut scene, 60), [(1, 0), (40, 0)]);
}

#[test]
fn a_cluster_is_reviewed_when_an_imbalance_has_lasted_and_when_a_refusal_has_expired() {
    let mut scene = Scene::new(3, &[&[1, 2]]);
    scene.balancer.rules.config.settle = 2 * SECOND;
    assert_eq!(reviews(&mut scene, 9), [(1, 0), (9, 1)]);
    scene.balancer.refused.insert("add a replica of shard_0 on node3".to_owned(), scene.now);
    assert_eq!(reviews(&mut scene, 8), [(1, 0), (8, 1)]);
}

#[test]
fn a_cluster_is_reviewed_when_an_operation_gets_stuck() {
    let mut scene = Scene::new(4, &[&[1, 2, 3]]);
    scene.balancer.rules.config.settle = SECOND;
    scene.begin(migrate("shard_0", "node1", "node4"), Origin::Balancer("node1 has more".into()));
    assert_eq!(reviews(&mut scene, 20), [(1, 0), (13, 0)]);
}

#[test]
fn a_large_cluster_is_reviewed_less_often_for_changes_of_meta_but_at_once_for_a_node() {
    let nodes: &[u64] = &[1, 2, 3];
    let mut scene = Scene::new(3, &[nodes; 900]);
    assert_eq!(reviews(&mut scene, 1), [(1, 0)]);
    scene.copy.version += 1;
    assert_eq!(reviews(&mut scene, 4), [(4, 0)]);
    scene.dead = vec![node(3)];
    assert_eq!(reviews(&mut scene, 1), [(1, 0)]);
}
