//! Merges under faults.

use raft_kv_topology::{
    Phase,
    meta::{MergeRequest, MergeStep, Operation, OperationId, OperationKind, Outcome, Request},
};

use super::{
    cluster::Cluster,
    harness::{Harness, is_done, sweep, with_late_call},
};

/// Merges `shard_0`, which has data and is on the first three nodes, into `shard_1` on these nodes.
fn begin_into(nodes: &[&str]) -> (Harness, OperationId) {
    let mut harness = Harness::new(4, 2);
    harness.cluster().place("shard_1", nodes);
    harness.cluster().named_mut("shard_0").has_data = true;
    let request =
        Request::Merge(MergeRequest { shard: "shard_1".into(), sources: vec!["shard_0".into()] });
    let id = harness.begin(request);
    (harness, id)
}

fn begin() -> (Harness, OperationId) {
    begin_into(&["node1", "node2", "node3"])
}

fn check(cluster: &Cluster, operation: &Operation, nodes: &[&str]) {
    let target = cluster.named("shard_1");
    if is_done(operation) {
        assert_eq!(cluster.shards(), ["shard_1"]);
        assert_eq!(target.record.absorbed.len(), 1);
        assert!(target.has_data);
    } else {
        assert_eq!(cluster.shards(), ["shard_0", "shard_1"]);
        assert!(target.record.absorbed.is_empty());
        assert_eq!(cluster.named("shard_0").voters().len(), 3);
    }
    assert_eq!(target.voters(), nodes);
    assert!(cluster.meta.unowned().is_empty());
    assert!(cluster.has_kept_voters(3));
}

#[test]
fn a_merge_happens_once_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(begin, |cluster, operation, _| check(cluster, operation, &["node1", "node2", "node3"]));
}

#[test]
fn a_merge_removes_a_leftover_learner_of_its_target() {
    let (mut harness, id) = begin();
    harness.cluster().order_move("shard_1", "", "node4");
    assert!(harness.cluster().named("shard_1").replica_on("node4").is_some());
    harness.cluster().do_duties();
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().shards(), ["shard_1"]);
    assert_eq!(harness.cluster().named("shard_1").voters(), ["node1", "node2", "node3"]);
}

#[test]
fn a_merge_moves_the_source_to_the_nodes_of_the_target_whatever_fault_any_call_meets() {
    let nodes = ["node2", "node3", "node4"];
    sweep(|| begin_into(&nodes), |cluster, operation, _| check(cluster, operation, &nodes));
}

#[test]
fn a_source_is_not_absorbed_until_all_its_replicas_have_applied_the_freeze() {
    let (mut harness, id) = begin();
    let is_frozen = |cluster: &Cluster| cluster.groups.values().any(|g| g.record.is_frozen());
    harness.run_until("the prepared target", |cluster| {
        matches!(cluster.named("shard_1").record.phase, Phase::Prepared { .. })
    });
    harness.cluster().behind.insert("node3".to_owned());
    harness.run_until("the freeze", is_frozen);
    harness.run_until("the end of the freeze", |cluster| !is_frozen(cluster));
    assert!(harness.cluster().named("shard_1").record.absorbed.is_empty());

    harness.cluster().behind.clear();
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().shards(), ["shard_1"]);
}

#[test]
fn a_cancelled_merge_does_not_take_effect_when_one_of_its_entries_arrives_late() {
    for entry in [": Prepare {", ": Freeze {", ": Absorb {"] {
        let (mut harness, id) = with_late_call(begin, entry);
        harness.cancel(id);
        harness.end_as(id, Outcome::RolledBack);
        assert_eq!(harness.cluster().shards(), ["shard_0", "shard_1"], "{entry}");
    }
}

#[test]
fn the_minute_for_all_replicas_to_be_up_counts_from_the_end_of_the_alignment() {
    let (mut harness, id) = begin_into(&["node2", "node3", "node4"]);
    let is_at = |cluster: &Cluster, step: MergeStep| {
        let operation = &cluster.meta.operations[&id];
        operation.is_running()
            && matches!(&operation.kind, OperationKind::Merge(merge) if merge.step == step)
    };
    harness.cluster().behind.insert("node4".to_owned());
    harness.run_for(70);
    assert!(is_at(harness.cluster(), MergeStep::Align));

    harness.cluster().behind = ["node3".to_owned()].into();
    harness.run_until("the alignment", |cluster| is_at(cluster, MergeStep::Prepare));
    harness.run_for(59);
    assert!(is_at(harness.cluster(), MergeStep::Prepare));

    harness.run_for(2);
    let operation = &harness.cluster().meta.operations[&id];
    assert_eq!(operation.outcome, Outcome::RolledBack);
    assert_eq!(operation.message, "not all replicas of both shards are up");
}

#[test]
fn a_merge_names_the_node_that_it_waits_for() {
    let (mut harness, id) = begin();
    harness.cluster().dead.insert("node3".to_owned());
    harness.run_for(3);
    let operation = &harness.cluster().meta.operations[&id];
    assert!(operation.message.ends_with("node node3 is down"), "{operation:?}");
}
