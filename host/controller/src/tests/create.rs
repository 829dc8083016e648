//! Creations of shards under faults.

use raft_kv_topology::{
    count,
    meta::{CreateRequest, DeleteRequest, Operation, OperationId, Outcome, Request},
};

use super::{
    cluster::{Cluster, SHARD_SLOTS},
    harness::{Harness, is_done, sweep},
};

const NODES: [&str; 3] = ["node2", "node3", "node4"];

fn begin(mut harness: Harness) -> (Harness, OperationId) {
    let nodes = NODES.map(str::to_owned).to_vec();
    let request =
        Request::Create(CreateRequest { keyspace: Default::default(), shard: "new".into(), nodes });
    let id = harness.begin(request);
    (harness, id)
}

/// Whether the new shard exists. One that may have taken writes outlives a cancellation, and the
/// operation says so.
fn exists(cluster: &Cluster, operation: &Operation) -> bool {
    let exists = is_done(operation) || operation.message.contains("shard new stays");
    let expected: &[&str] = if exists { &["shard_0", "new"] } else { &["shard_0"] };
    assert_eq!(cluster.shards(), expected);
    if is_done(operation) {
        assert_eq!(cluster.named("new").voters(), NODES);
    }
    exists
}

#[test]
fn a_new_shard_takes_the_slots_of_a_deleted_one_whatever_fault_any_call_meets() {
    let after_deletion = || {
        let mut harness = Harness::new(4, 2);
        let id =
            harness.begin(Request::Delete(DeleteRequest { shard: "shard_1".into(), force: false }));
        harness.end_as(id, Outcome::Done);
        begin(harness)
    };
    sweep(after_deletion, |cluster, operation, _| {
        let unowned = if exists(cluster, operation) { 0 } else { SHARD_SLOTS };
        assert_eq!(count(&cluster.meta.unowned()), unowned);
        assert_eq!(count(&cluster.named("shard_0").record.slots), SHARD_SLOTS);
    });
}

#[test]
fn a_new_shard_takes_half_of_another_if_no_slot_is_free_whatever_fault_any_call_meets() {
    sweep(
        || begin(Harness::new(4, 1)),
        |cluster, operation, _| {
            let kept = if exists(cluster, operation) { SHARD_SLOTS / 2 } else { SHARD_SLOTS };
            assert_eq!(count(&cluster.named("shard_0").record.slots), kept);
            assert!(cluster.meta.unowned().is_empty());
            assert!(cluster.has_kept_voters(3));
        },
    );
}
