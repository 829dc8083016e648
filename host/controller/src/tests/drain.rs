//! Removals of nodes under faults.

use raft_kv_topology::meta::{OperationId, Outcome, RemoveNodeRequest, Request};

use super::harness::{Harness, is_done, sweep};

/// Removes `node1`, which leads meta and the shard.
fn begin(nodes: u64) -> (Harness, OperationId) {
    let mut harness = Harness::new(nodes, 1);
    let id = harness
        .begin(Request::RemoveNode(RemoveNodeRequest { node: "node1".into(), replicas: None }));
    (harness, id)
}

#[test]
fn a_node_is_drained_before_it_is_removed_whatever_fault_any_call_meets() {
    sweep(
        || begin(4),
        |cluster, operation, _| {
            let is_done = is_done(operation);
            let draining = cluster.meta.nodes.get("node1").map(|node| node.draining);
            assert_eq!(draining, if is_done { None } else { Some(false) });
            for group in cluster.groups.values() {
                // A cancellation does not bring back the replicas that have moved.
                let has_stayed = !is_done && group.voters() == ["node1", "node2", "node3"];
                assert!(has_stayed || group.voters() == ["node2", "node3", "node4"]);
            }
            assert!(cluster.has_kept_voters(3));
        },
    );
}

#[test]
fn the_replicas_of_a_removed_node_are_dropped_if_no_other_node_could_take_them() {
    let (mut harness, id) = begin(3);
    harness.end_as(id, Outcome::Done);
    let cluster = harness.cluster();
    assert!(cluster.groups.values().all(|group| group.voters() == ["node2", "node3"]));
}

#[test]
fn a_node_keeps_its_replicas_until_another_has_room_for_them() {
    let (mut harness, id) = begin(4);
    harness.cluster().full.insert("node4".to_owned());
    harness.run_for(20);
    assert_eq!(harness.cluster().meta.shards_on("node1").count(), 2);

    harness.cluster().full.clear();
    harness.end_as(id, Outcome::Done);
    assert!(harness.cluster().has_kept_voters(3));
}
