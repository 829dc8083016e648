//! Rebuilds of a shard from one of its replicas, under faults.

use raft_kv_topology::meta::{OperationId, Outcome, RebuildShardRequest, Request};
use raft_lite::GroupId;

use super::{
    harness::{Harness, is_done, sweep, with_late_call},
    world::Fault,
};

/// The shard's group before the rebuild.
const OLD: GroupId = GroupId(1);

/// With force: otherwise one node that does not answer rolls the rebuild back.
fn begin(halted: &[&str]) -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 1);
    harness.cluster().named_mut("shard_0").has_data = true;
    for node in halted {
        harness.cluster().halt("shard_0", node, "its disk broke");
    }
    let request = Request::RebuildShard(RebuildShardRequest {
        shard: "shard_0".into(),
        from: "node1".into(),
        force: true,
    });
    let id = harness.begin(request);
    (harness, id)
}

#[test]
fn a_shard_without_a_majority_is_rebuilt_once_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(
        || begin(&["node2", "node3"]),
        |cluster, operation, fault| {
            assert_eq!(cluster.shards(), ["shard_0"]);
            assert!(cluster.meta.unowned().is_empty());
            let shard = cluster.named("shard_0");
            assert!(shard.has_data);
            assert_eq!(shard.record.rebuilt_from, is_done(operation).then_some(OLD));
            assert_eq!(cluster.meta.has_ended(OLD), is_done(operation));
            assert_eq!(cluster.leader(shard.record.group).is_ok(), is_done(operation));
            if shard.voters() != ["node1", "node2", "node3"] {
                assert!(matches!(fault, Some(Fault::NodeDead | Fault::Cancelled)));
                assert!(
                    operation.message.contains("the balancer adds the others"),
                    "{operation:?}"
                );
            }
        },
    );
}

#[test]
fn a_shard_with_a_majority_is_not_rebuilt() {
    let (mut harness, id) = begin(&["node3"]);
    harness.end_as(id, Outcome::RolledBack);
    assert!(harness.cluster().leader(OLD).is_ok());
}

#[test]
fn a_late_order_adds_no_learner_to_a_rebuilt_shard_after_a_cancellation() {
    let (mut harness, id) = with_late_call(|| begin(&["node2", "node3"]), ": Move(");
    harness.cancel(id);
    assert_eq!(harness.finish(id).outcome, Outcome::Done);
    harness.run_for(1);
    assert_eq!(harness.cluster().named("shard_0").record.nodes.len(), 1);
}
