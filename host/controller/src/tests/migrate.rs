//! Moves of a replica from one node to another, under faults.

use raft_kv_topology::meta::{Change, Movement, OperationId, Outcome};

use super::harness::{Harness, is_done, moving, sweep, with_late_call};

const BEFORE: [&str; 3] = ["node1", "node2", "node3"];
const AFTER: [&str; 3] = ["node2", "node3", "node4"];

/// Moves the leader of a shard on these nodes from `node1` to `node4`.
fn begin(nodes: &[&str]) -> (Harness, OperationId) {
    let mut harness = Harness::new(4, 1);
    harness.cluster().place("shard_0", nodes);
    let request = moving(Movement::Migrate { from: "node1".into(), to: "node4".into() });
    let id = harness.begin(request);
    (harness, id)
}

fn sweep_move(before: &[&str], after: &[&str]) {
    sweep(
        || begin(before),
        |cluster, operation, _| {
            let expected = if is_done(operation) { after } else { before };
            assert_eq!(cluster.named("shard_0").voters(), expected);
            assert!(cluster.has_kept_voters(before.len()));
        },
    );
}

#[test]
fn a_replica_moves_or_stays_whatever_fault_any_call_meets() {
    sweep_move(&BEFORE, &AFTER);
}

#[test]
fn a_sole_replica_moves_or_stays_whatever_fault_any_call_meets() {
    sweep_move(&["node1"], &["node4"]);
}

#[test]
fn the_old_replica_keeps_its_vote_until_the_new_one_has_caught_up() {
    let (mut harness, id) = begin(&BEFORE);
    harness.cluster().behind.insert("node4".to_owned());
    harness.run_for(10);
    assert_eq!(harness.cluster().named("shard_0").voters(), BEFORE);

    harness.cluster().behind.clear();
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().named("shard_0").voters(), AFTER);
}

#[test]
fn a_move_to_a_dead_node_is_rolled_back() {
    let (mut harness, id) = begin(&BEFORE);
    harness.cluster().dead.insert("node4".to_owned());
    harness.end_as(id, Outcome::RolledBack);
    assert!(harness.finish(id).message.contains("node4 has been out of reach"));
    assert_eq!(harness.cluster().named("shard_0").voters(), BEFORE);
}

#[test]
fn a_late_order_of_a_cancelled_move_adds_no_learner() {
    let (mut harness, id) = with_late_call(|| begin(&BEFORE), ": Move(");
    harness.cancel(id);
    assert_eq!(harness.finish(id).outcome, Outcome::RolledBack);
    harness.run_for(1);
    assert_eq!(harness.cluster().named("shard_0").replica_on("node4"), None);
    harness.settle();
}

/// The order to promote the learner arrives between the rollback's look and its order to remove it.
#[test]
fn a_rollback_does_not_remove_a_learner_that_a_late_order_has_promoted() {
    let mut harness = Harness::new(4, 1);
    harness.cluster().behind.insert("node4".to_owned());
    let id = harness.begin(moving(Movement::Migrate { from: "node3".into(), to: "node4".into() }));
    harness.run_for(1);
    harness.cancel(id);
    harness.run_until_call(": Look");
    let cluster = harness.cluster();
    cluster.behind.clear();
    cluster.order_move("shard_0", "node3", "node4");
    cluster.do_duties();
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().named("shard_0").voters(), ["node1", "node2", "node4"]);
}

#[test]
fn the_balancer_removes_a_learner_that_no_operation_wants() {
    let mut harness = Harness::new(4, 1);
    let cluster = harness.cluster();
    cluster.order_move("shard_0", "", "node4");
    assert!(cluster.named("shard_0").replica_on("node4").is_some());
    cluster.tell_meta(Change::Balancer(true)).unwrap();
    harness.settle();
    assert_eq!(harness.cluster().named("shard_0").voters(), BEFORE);
}
