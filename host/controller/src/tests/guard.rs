//! The guard, without faults.

use raft_lite::{Index, ReplicaId};

use super::harness::Harness;

/// Has a node's replica report another state; gives the replica.
fn diverge(harness: &mut Harness, node: &str, state_hash: u64) -> ReplicaId {
    let cluster = harness.cluster();
    let shard = cluster.named_mut("shard_0");
    let replica = shard.replica_on(node).unwrap();
    shard.hashes.insert(replica, state_hash);
    replica
}

#[test]
fn a_replica_that_differs_is_taken_out_of_service_and_rebuilt_once() {
    // The leader, and a follower.
    for node in ["node1", "node3"] {
        let mut harness = Harness::new(3, 1);
        let differing = diverge(&mut harness, node, 7);
        harness.run_for(30);
        harness.settle();
        let cluster = harness.cluster();
        let shard = cluster.named("shard_0");
        assert!(shard.halted.keys().eq([&differing]), "{:?}", shard.halted);
        assert!(shard.record.membership.was_removed(differing));
        assert_eq!(shard.voters(), ["node1", "node2", "node3"]);
        assert_eq!(cluster.meta.operations.len(), 1);
        assert_eq!(shard.differed.get(&differing), Some(&1));
        let origin = &cluster.meta.operations.values().next().unwrap().origin;
        assert_eq!(origin.differed_at(), Some(Index(1)));
        let shown = "guard: its state at index 1 is not that of the other replicas: kv 1 \
                     may not be deterministic, a node may have run with an older copy of its data \
                     folder, or the host has a defect. Its answers may have been wrong, and writes \
                     that it acknowledged may be lost";
        assert_eq!(origin.to_string(), shown);
        assert!(cluster.has_kept_voters(2));
    }
}

#[test]
fn replicas_that_all_differ_are_taken_out_of_service_and_none_is_removed() {
    let mut harness = Harness::new(3, 1);
    diverge(&mut harness, "node2", 7);
    diverge(&mut harness, "node3", 8);
    harness.run_for(30);
    let cluster = harness.cluster();
    assert_eq!(cluster.named("shard_0").halted.len(), 3);
    assert!(cluster.meta.operations.is_empty());
}

#[test]
fn two_replicas_that_differ_are_taken_out_of_service_while_the_third_is_down() {
    let mut harness = Harness::new(3, 1);
    harness.cluster().dead.insert("node3".to_owned());
    diverge(&mut harness, "node2", 7);
    harness.run_for(30);
    let cluster = harness.cluster();
    assert_eq!(cluster.named("shard_0").halted.len(), 2);
    assert!(cluster.meta.operations.is_empty());
}
