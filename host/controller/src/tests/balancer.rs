//! The balancer over minutes of virtual time, without faults.

use raft_kv_topology::meta::{Change, Outcome};

use super::{cluster::Cluster, harness::Harness};

fn balanced(nodes: u64, shards: u32) -> Harness {
    let mut harness = Harness::new(nodes, shards);
    harness.cluster().tell_meta(Change::Balancer(true)).unwrap();
    harness
}

/// The node that leads each shard but meta.
fn leaders(cluster: &Cluster) -> Vec<String> {
    cluster.meta.user_shards().map(|shard| cluster.leader(shard.group).unwrap()).collect()
}

/// The balancer has needed this many operations, and changes nothing for another minute.
fn check_rests_after(harness: &mut Harness, operations: usize) {
    harness.settle();
    let before = leaders(harness.cluster());
    for _ in 0..60 {
        harness.run_for(1);
        assert_eq!(leaders(harness.cluster()), before);
    }
    let cluster = harness.cluster();
    let outcomes: Vec<Outcome> = cluster.meta.operations.values().map(|o| o.outcome).collect();
    assert_eq!(outcomes, vec![Outcome::Done; operations]);
    assert!(cluster.has_kept_voters(3));
}

#[test]
fn the_balancer_spreads_replicas_and_leaders_to_an_empty_node_and_then_rests() {
    let mut harness = balanced(4, 4);
    harness.run_for(150);
    check_rests_after(&mut harness, 3);
    let cluster = harness.cluster();
    let nodes = ["node1", "node2", "node3", "node4"];
    assert_eq!(nodes.map(|node| cluster.meta.replicas_on(node)), [3; 4]);
    let mut leaders = leaders(cluster);
    leaders.sort();
    assert_eq!(leaders, nodes);
}

#[test]
fn the_balancer_replaces_a_node_that_is_dead_for_five_minutes_and_then_rests() {
    let mut harness = balanced(4, 1);
    harness.cluster().dead.insert("node1".to_owned());
    harness.run_for(290);
    assert!(harness.cluster().meta.operations.is_empty());

    harness.run_for(40);
    check_rests_after(&mut harness, 2);
    let cluster = harness.cluster();
    assert!(cluster.groups.values().all(|group| group.voters() == ["node2", "node3", "node4"]));
}

#[test]
fn the_balancer_adds_missing_replicas_and_then_rests() {
    let mut harness = balanced(3, 1);
    harness.cluster().place("shard_0", &["node1"]);
    harness.run_for(40);
    check_rests_after(&mut harness, 2);
    assert_eq!(harness.cluster().named("shard_0").voters(), ["node1", "node2", "node3"]);
}
