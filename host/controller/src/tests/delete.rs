//! Deletions of shards under faults.

use raft_kv_topology::{
    count,
    meta::{DeleteRequest, OperationId, Outcome, Request},
};

use super::{
    cluster::{Cluster, SHARD_SLOTS},
    harness::{Harness, is_done, sweep, with_late_call},
};

#[derive(Clone, Copy, PartialEq)]
enum Case {
    Empty,
    WithData,
    WithDataByForce,
}

fn begin(case: Case) -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 2);
    harness.cluster().named_mut("shard_1").has_data = case != Case::Empty;
    let request = Request::Delete(DeleteRequest {
        shard: "shard_1".into(),
        force: case == Case::WithDataByForce,
    });
    let id = harness.begin(request);
    (harness, id)
}

fn check(cluster: &Cluster, is_deleted: bool) {
    let expected: &[&str] = if is_deleted { &["shard_0"] } else { &["shard_0", "shard_1"] };
    assert_eq!(cluster.shards(), expected);
    assert_eq!(count(&cluster.meta.unowned()), if is_deleted { SHARD_SLOTS } else { 0 });
    // The next owner of the slots goes on from this index.
    assert_eq!(cluster.meta.last_index > 0, is_deleted);
}

#[test]
fn a_deletion_happens_or_is_rolled_back_whatever_fault_any_call_meets() {
    for case in [Case::Empty, Case::WithDataByForce] {
        sweep(|| begin(case), |cluster, operation, _| check(cluster, is_done(operation)));
    }
}

#[test]
fn a_shard_with_data_is_not_deleted_without_force_whatever_fault_any_call_meets() {
    sweep(
        || begin(Case::WithData),
        |cluster, operation, _| {
            assert_eq!(operation.outcome, Outcome::RolledBack);
            assert!(
                operation.cancelled || operation.message.contains("not empty"),
                "{operation:?}"
            );
            check(cluster, false);
        },
    );
}

#[test]
fn a_cancelled_deletion_does_not_take_effect_when_its_entry_arrives_late() {
    let (mut harness, id) = with_late_call(|| begin(Case::WithDataByForce), ": Retire {");
    harness.cancel(id);
    harness.end_as(id, Outcome::RolledBack);
    check(harness.cluster(), false);
}

#[test]
fn a_deletion_removes_a_leftover_learner_even_if_its_node_is_down() {
    for is_down in [false, true] {
        let mut harness = Harness::new(4, 2);
        let cluster = harness.cluster();
        cluster.order_move("shard_1", "", "node4");
        assert!(cluster.named("shard_1").replica_on("node4").is_some());
        if is_down {
            cluster.dead.insert("node4".into());
        }
        let id =
            harness.begin(Request::Delete(DeleteRequest { shard: "shard_1".into(), force: false }));
        harness.end_as(id, Outcome::Done);
        check(harness.cluster(), true);
    }
}
