//! Zones. The cluster checks after each step of a move that a group which survived each zone still does.
//!
//! A layout has a letter for each node's zone, and `-` for none.

use raft_kv_topology::{
    KeyspaceId,
    meta::{META_GROUP, MergeRequest, MoveRequest, Movement, Outcome, RemoveNodeRequest, Request},
};

use super::{
    cluster::Cluster,
    harness::{Harness, is_done, moving, sweep},
};

fn assign(cluster: &mut Cluster, layout: &str) {
    for (number, zone) in (1..).zip(layout.chars()) {
        let zone = (zone != '-').then(|| zone.to_string());
        cluster.zones.set_node(&format!("node{number}"), zone.as_deref());
    }
    cluster.meta.version += 1;
}

fn zoned(layout: &str, shards: u32) -> Harness {
    let mut harness = Harness::new(layout.len() as u64, shards);
    assign(harness.cluster(), layout);
    harness
}

fn balanced(layout: &str, shards: u32) -> Harness {
    let mut harness = zoned(layout, shards);
    harness.cluster().meta.balancer = true;
    come_to_rest(&mut harness);
    harness
}

fn leaders(cluster: &Cluster) -> Vec<String> {
    cluster.meta.user_shards().map(|shard| cluster.leader(shard.group).unwrap()).collect()
}

/// Lets time pass until no replica and no leader has moved for 40 s.
fn come_to_rest(harness: &mut Harness) {
    let state = |cluster: &Cluster| (cluster.meta.version, leaders(cluster));
    let mut quiet = 0;
    for _ in 0..300 {
        let before = state(harness.cluster());
        harness.run_for(1);
        quiet = if state(harness.cluster()) == before { quiet + 1 } else { 0 };
        if quiet == 40 {
            return harness.settle();
        }
    }
    panic!("the balancer does not rest: {:#?}", harness.cluster().meta.operations);
}

#[track_caller]
fn check(cluster: &Cluster, meta_voters: usize) {
    for (id, group) in &cluster.groups {
        let (name, voters) = (&group.record.name, group.voters());
        assert!(cluster.survives_each_zone(*id), "{name} is on {voters:?}");
        assert_eq!(voters.len(), if *id == META_GROUP { meta_voters } else { 3 }, "{name}");
    }
}

fn removal(node: &str) -> Request {
    Request::RemoveNode(RemoveNodeRequest { node: node.to_owned(), replicas: None })
}

#[test]
fn groups_are_spread_over_zones_and_the_nodes_of_a_zone_are_even() {
    let rows = [
        ("aabbcc", 5),
        ("abcabc", 5),
        ("aabc", 3),
        ("aabbc", 5),
        ("aaaabc", 3),
        ("aaabbcd", 5),
        ("aaa--", 3),
    ];
    for (layout, meta_voters) in rows {
        println!("{layout}");
        let mut harness = balanced(layout, 6);
        let cluster = harness.cluster();
        check(cluster, meta_voters);
        for zone in cluster.zones.names() {
            let nodes =
                cluster.meta.nodes.keys().filter(|node| cluster.zones.of(node) == Some(zone));
            let counts: Vec<usize> = nodes.map(|node| cluster.meta.replicas_on(node)).collect();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
        }
    }
}

#[test]
fn two_zones_both_get_a_replica() {
    let mut harness = balanced("aaab", 4);
    assert_eq!(harness.cluster().meta.shards_on("node4").count(), 5);
}

#[test]
fn groups_follow_when_nodes_get_zones_or_change_them() {
    let mut harness = balanced("------", 4);
    for (layout, meta_voters) in [("aabbcc", 5), ("aaaabc", 3), ("abcabc", 5)] {
        assign(harness.cluster(), layout);
        come_to_rest(&mut harness);
        check(harness.cluster(), meta_voters);
    }
}

#[test]
fn a_zone_that_is_down_for_long_is_replaced_and_gets_its_replicas_back() {
    for (layout, dead) in [("aabbcc", &["node1", "node2"][..]), ("aabbc", &["node5"])] {
        let mut harness = balanced(layout, 2);
        harness.cluster().dead.extend(dead.iter().map(|node| (*node).to_owned()));
        harness.cluster().may_crowd = true;
        harness.run_until("the replacement", |cluster| {
            dead.iter().all(|node| cluster.meta.shards_on(node).count() == 0)
        });
        come_to_rest(&mut harness);
        harness.cluster().dead.clear();
        harness.cluster().may_crowd = false;
        come_to_rest(&mut harness);
        check(harness.cluster(), 5);
        assert!(harness.cluster().has_kept_voters(3));
    }
}

#[test]
fn a_dead_node_is_replaced_within_its_zone() {
    let mut harness = balanced("aabbcc", 4);
    harness.cluster().dead.insert("node1".to_owned());
    harness.run_until("the replacement", |cluster| cluster.meta.shards_on("node1").count() == 0);
    check(harness.cluster(), 5);
}

#[test]
fn a_removal_keeps_the_spread_and_waits_for_room_in_the_zone() {
    for (layout, meta_voters) in [("aabbcc", 5), ("aabbc", 3), ("aabbbc", 3)] {
        let mut harness = balanced(layout, 4);
        harness.cluster().full.insert("node2".to_owned());
        harness.run_for(6);
        let id = harness.begin(removal("node1"));
        harness.run_for(20);
        assert!(harness.cluster().meta.operations[&id].is_running());
        harness.cluster().full.clear();
        harness.end_as(id, Outcome::Done);
        come_to_rest(&mut harness);
        check(harness.cluster(), meta_voters);
    }
}

#[test]
fn meta_shrinks_by_two_at_once_whatever_fault_any_call_meets() {
    let begin = || {
        let mut harness = zoned("abcab", 1);
        harness.cluster().place("meta", &["node1", "node2", "node3", "node4", "node5"]);
        let id = harness.begin(removal("node1"));
        (harness, id)
    };
    sweep(begin, |cluster, operation, _| {
        if is_done(operation) {
            check(cluster, 3);
        }
    });
}

#[test]
fn meta_does_not_grow_by_one_if_the_second_node_dies() {
    let mut harness = zoned("abcab", 1);
    harness.cluster().behind.insert("node5".to_owned());
    let movement = Movement::Add { to: "node4".to_owned() };
    let id = harness.begin(Request::Move(MoveRequest::new("meta", movement)));
    harness.run_for(2);
    harness.cluster().dead.insert("node5".to_owned());
    assert_eq!(harness.finish(id).outcome, Outcome::RolledBack);
    check(harness.cluster(), 3);

    harness.cluster().meta.balancer = true;
    harness
        .run_until("the learner's removal", |cluster| cluster.meta.shards_on("node5").count() == 0);
    check(harness.cluster(), 3);

    harness.cluster().dead.clear();
    harness.cluster().behind.clear();
    come_to_rest(&mut harness);
    check(harness.cluster(), 5);
}

#[test]
fn a_merge_aligns_replicas_zone_by_zone() {
    let mut harness = zoned("abccab", 2);
    harness.cluster().place("shard_1", &["node4", "node5", "node6"]);
    let merge = MergeRequest { shard: "shard_1".into(), sources: vec!["shard_0".into()] };
    let id = harness.begin(Request::Merge(merge));
    harness.end_as(id, Outcome::Done);
    check(harness.cluster(), 3);
}

#[test]
fn a_manual_move_into_a_crowded_zone_warns_and_is_mended() {
    let mut harness = balanced("abca", 1);
    harness.cluster().may_crowd = true;
    let id = harness.begin(moving(Movement::Migrate { from: "node2".into(), to: "node4".into() }));
    assert!(harness.finish(id).message.contains("would not survive the loss of zone a"));
    come_to_rest(&mut harness);
    check(harness.cluster(), 3);
}

#[test]
fn leaders_are_spread_within_the_preferred_zone_even_if_it_had_no_replica() {
    for layout in ["aabbzz", "abcdzz"] {
        let mut harness = balanced(layout, 6);
        harness.cluster().zones.set_leader_zone(KeyspaceId::DEFAULT, Some("z"), 0);
        harness.cluster().meta.version += 1;
        come_to_rest(&mut harness);
        let mut leaders = leaders(harness.cluster());
        leaders.sort();
        assert_eq!(leaders, [["node5"; 3], ["node6"; 3]].concat(), "{layout}");
        check(harness.cluster(), 5);
    }
}
