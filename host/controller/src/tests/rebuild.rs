//! Rebuilds of a replica from the others, under faults.

use raft_kv_topology::meta::{OperationId, Outcome, RebuildRequest, Request};

use super::{
    cluster::Cluster,
    harness::{Harness, is_done, sweep, with_late_call},
};

fn with_halted_replica() -> Harness {
    let mut harness = Harness::new(3, 1);
    harness.cluster().halt("shard_0", "node3", "its log is gone");
    harness
}

fn begin() -> (Harness, OperationId) {
    let mut harness = with_halted_replica();
    let id = harness
        .begin(Request::Rebuild(RebuildRequest { shard: "shard_0".into(), node: "node3".into() }));
    (harness, id)
}

/// The nodes of the voters that are in service.
fn working(cluster: &Cluster) -> Vec<String> {
    let shard = cluster.named("shard_0");
    let mut voters = shard.voters();
    voters.retain(|node| !shard.halted.contains_key(&shard.replica_on(node).unwrap()));
    voters
}

#[test]
fn a_replica_is_rebuilt_and_the_others_stay_whatever_fault_any_call_meets() {
    sweep(begin, |cluster, operation, _| {
        let mut working = working(cluster);
        let is_rebuilt = working.pop_if(|node| node.as_str() == "node3").is_some();
        assert_eq!(working, ["node1", "node2"]);
        assert_eq!(is_done(operation), is_rebuilt, "{operation:?}");
        assert!(cluster.has_kept_voters(2));
        assert_eq!(cluster.meta.operations.len(), 1);
    });
}

#[test]
fn a_halted_replica_is_rebuilt_without_being_asked_for() {
    let mut harness = with_halted_replica();
    harness.run_for(30);
    harness.settle();
    let cluster = harness.cluster();
    assert_eq!(working(cluster), ["node1", "node2", "node3"]);
    assert_eq!(cluster.meta.operations.len(), 1);
}

#[test]
fn a_late_order_to_remove_the_old_replica_spares_the_new_one() {
    let (mut harness, id) = with_late_call(begin, ": Move(");
    harness.end_as(id, Outcome::Done);
    assert_eq!(working(harness.cluster()), ["node1", "node2", "node3"]);
}

#[test]
fn a_late_order_of_a_cancelled_rebuild_removes_no_replica() {
    let (mut harness, id) = with_late_call(begin, ": Move(");
    harness.cancel(id);
    harness.end_as(id, Outcome::RolledBack);
    assert_eq!(harness.cluster().named("shard_0").voters(), ["node1", "node2", "node3"]);
}
