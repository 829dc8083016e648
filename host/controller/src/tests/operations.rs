//! Each kind of operation, without faults.

use raft_kv_topology::meta::{Outcome, Task, TaskKind};

use super::harness::{Harness, on};

fn complete(harness: &mut Harness, kind: TaskKind, task: Task) {
    let id = harness.begin(kind, task);
    let operation = harness.finish(id);
    assert_eq!(operation.outcome(), Outcome::Done, "{}", operation.message);
    harness.settle();
}

#[test]
fn a_merge_first_moves_the_source_to_the_nodes_of_the_target() {
    let mut harness = Harness::new(4, 2);
    let moved = Task { from: "node1".into(), to: "node4".into(), ..on("shard_1") };
    complete(&mut harness, TaskKind::Migrate, moved);
    complete(
        &mut harness,
        TaskKind::Merge,
        Task { sources: vec!["shard_0".into()], ..on("shard_1") },
    );
    let cluster = harness.cluster();
    assert_eq!(cluster.meta.user_shards().count(), 1);
    assert!(cluster.meta.unowned().is_empty());
    assert_eq!(cluster.named("shard_1").voters(), ["node2", "node3", "node4"]);
}

#[test]
fn a_new_shard_takes_the_slots_of_a_deleted_one() {
    let mut harness = Harness::new(4, 2);
    complete(&mut harness, TaskKind::Delete, on("shard_1"));
    assert!(!harness.cluster().meta.unowned().is_empty());
    let nodes = vec!["node3".to_owned(), "node4".to_owned()];
    let new = Task { new_shard: "new".into(), nodes: nodes.clone(), ..Task::default() };
    complete(&mut harness, TaskKind::Create, new);
    let cluster = harness.cluster();
    assert!(cluster.meta.unowned().is_empty());
    assert_eq!(cluster.named("new").voters(), nodes);
}

#[test]
fn an_activation_switches_every_shard() {
    let mut harness = Harness::new(3, 2);
    harness.cluster().add_plugin([2; 32], "2");
    let task = Task { plugin: "kv".into(), version: "2".into(), ..Task::default() };
    complete(&mut harness, TaskKind::ActivatePlugin, task);
    assert!(harness.cluster().meta.user_shards().all(|shard| shard.plugin == [2; 32]));
}

#[test]
fn a_node_is_drained_before_it_is_removed() {
    let mut harness = Harness::new(4, 2);
    complete(&mut harness, TaskKind::RemoveNode, Task { from: "node1".into(), ..Task::default() });
    let cluster = harness.cluster();
    assert!(!cluster.meta.nodes.contains_key("node1"));
    for group in cluster.groups.values() {
        assert_eq!(group.voters(), ["node2", "node3", "node4"]);
    }
}

#[test]
fn a_halted_replica_is_rebuilt_without_being_asked_for() {
    let mut harness = Harness::new(3, 1);
    harness.cluster().halt("shard_0", "node3", "its log is gone");
    harness.run_until("a rebuild", |cluster| !cluster.meta.operations.is_empty());
    harness.settle();
    let cluster = harness.cluster();
    let shard = cluster.named("shard_0");
    assert_eq!(shard.voters(), ["node1", "node2", "node3"]);
    assert!(shard.record.membership.voters.keys().all(|voter| !shard.halted.contains_key(voter)));
}

#[test]
fn a_shard_without_a_majority_is_rebuilt_from_one_replica() {
    let mut harness = Harness::new(3, 1);
    let old = harness.cluster().named("shard_0").record.group;
    for node in ["node2", "node3"] {
        harness.cluster().halt("shard_0", node, "its disk broke");
    }
    complete(&mut harness, TaskKind::RebuildShard, Task { from: "node1".into(), ..on("shard_0") });
    let cluster = harness.cluster();
    assert!(cluster.meta.has_ended(old));
    assert_eq!(cluster.named("shard_0").voters(), ["node1", "node2", "node3"]);
}
