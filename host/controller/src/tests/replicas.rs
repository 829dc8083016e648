//! Additions and removals of a replica, under faults.

use raft_kv_topology::meta::{Movement, OperationId, Outcome};

use super::harness::{Harness, is_done, moving, sweep, with_late_call};

const NODES: [&str; 4] = ["node1", "node2", "node3", "node4"];

fn begin_addition() -> (Harness, OperationId) {
    let mut harness = Harness::new(4, 1);
    let id = harness.begin(moving(Movement::Add { to: "node4".into() }));
    (harness, id)
}

/// Removes the leader's replica.
fn begin_removal() -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 1);
    let id = harness.begin(moving(Movement::Remove { from: "node1".into() }));
    (harness, id)
}

#[test]
fn a_replica_is_added_once_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(begin_addition, |cluster, operation, _| {
        let voters = if is_done(operation) { 4 } else { 3 };
        assert_eq!(cluster.named("shard_0").voters(), &NODES[..voters]);
        assert!(cluster.has_kept_voters(3));
    });
}

#[test]
fn no_other_replica_than_the_named_one_is_removed_whatever_fault_any_call_meets() {
    sweep(begin_removal, |cluster, operation, _| {
        let removed = usize::from(is_done(operation));
        assert_eq!(cluster.named("shard_0").voters(), &NODES[removed..3]);
        assert!(cluster.has_kept_voters(2));
    });
}

#[test]
fn a_replica_stays_while_the_others_would_have_no_majority() {
    let (mut harness, id) = begin_removal();
    harness.cluster().dead.insert("node3".to_owned());
    harness.run_for(10);
    assert_eq!(harness.cluster().named("shard_0").voters(), &NODES[..3]);

    harness.cluster().dead.clear();
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().named("shard_0").voters(), ["node2", "node3"]);
}

#[test]
fn a_removal_that_is_cancelled_after_the_replica_has_gone_is_done() {
    let (mut harness, id) = begin_removal();
    harness.run_until("the removal", |cluster| cluster.named("shard_0").voters().len() == 2);
    harness.cancel(id);
    harness.end_as(id, Outcome::Done);
}

#[test]
fn a_late_order_of_a_cancelled_removal_removes_no_voter() {
    let begin = || {
        let mut harness = Harness::new(3, 1);
        let id = harness.begin(moving(Movement::Remove { from: "node3".into() }));
        (harness, id)
    };
    let (mut harness, id) = with_late_call(begin, ": Move(");
    harness.cancel(id);
    harness.end_as(id, Outcome::RolledBack);
    assert_eq!(harness.cluster().named("shard_0").voters(), &NODES[..3]);
}

/// No leader can raise the epoch, and the operation must not keep the shard from being rebuilt.
#[test]
fn a_cancelled_removal_ends_though_the_shard_has_lost_its_majority() {
    let (mut harness, id) = begin_removal();
    harness.cluster().halt("shard_0", "node2", "its log is gone");
    harness.cluster().dead.insert("node3".to_owned());
    harness.cancel(id);
    assert_eq!(harness.finish(id).outcome, Outcome::RolledBack);
    assert_eq!(harness.cluster().named("shard_0").voters(), &NODES[..3]);
}
