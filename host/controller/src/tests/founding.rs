//! Creations that lose nodes.

use raft_kv_topology::{
    ShardDescriptor,
    meta::{
        Change, CreateKeyspaceRequest, CreateRequest, DeleteRequest, FeatureLevel, META_GROUP,
        Observe, OperationId, Outcome, Request,
    },
    node_number,
};

use super::harness::{Harness, is_done, sweep};

#[derive(Clone, Copy, Debug, PartialEq)]
enum New {
    Keyspace,
    ShardInGap,
    ShardSplitOff,
}

const ALL: [New; 3] = [New::Keyspace, New::ShardInGap, New::ShardSplitOff];

/// Begins a creation on the last three nodes. Its first shard is `new.0`.
fn begin_at(level: FeatureLevel, new: New, size: u64) -> (Harness, OperationId) {
    let mut harness = Harness::new(size, 2);
    harness.cluster().meta.level = level;
    if new == New::ShardInGap {
        let id =
            harness.begin(Request::Delete(DeleteRequest { shard: "shard_1".into(), force: false }));
        harness.end_as(id, Outcome::Done);
    }
    let nodes = (size - 2..=size).map(|number| format!("node{number}")).collect();
    let id = harness.begin(match new {
        New::Keyspace => Request::CreateKeyspace(CreateKeyspaceRequest {
            name: "new".into(),
            plugin: "kv".into(),
            version: "1".into(),
            slots: 4,
            shards: 2,
            nodes,
            ..Default::default()
        }),
        _ => Request::Create(CreateRequest { shard: "new.0".into(), nodes, ..Default::default() }),
    });
    (harness, id)
}

fn begin(new: New, size: u64) -> (Harness, OperationId) {
    begin_at(FeatureLevel::SAFETY, new, size)
}

/// Returns false if the creation has fewer steps.
fn survives(new: New, size: u64, victim: &str, steps: usize) -> bool {
    println!("{new:?} on {size} nodes: {victim} dies after {steps} steps");
    let (mut harness, id) = begin(new, size);
    for _ in 0..steps {
        harness.run_until_call("");
        if !harness.cluster().meta.operations[&id].is_running() {
            return false;
        }
    }
    if harness.cluster().leader(META_GROUP).unwrap() == victim {
        harness.restart_controller();
    }
    harness.cluster().dead.insert(victim.to_owned());
    harness.end_as(id, Outcome::Done);
    let cluster = harness.cluster();
    let operation = &cluster.meta.operations[&id];
    assert!(operation.ended_ms - operation.started_ms < 3000, "{operation:?}");
    assert!(cluster.meta.shard_named("new.0").is_ok());
    for (group, state) in &cluster.groups {
        assert!(state.voters().len() == 3 && cluster.leader(*group).is_ok(), "{:?}", state.record);
    }
    true
}

#[test]
fn a_creation_survives_the_death_of_any_node_at_any_step() {
    for (new, size) in ALL.into_iter().flat_map(|new| [(new, 3), (new, 4)]) {
        for victim in (1..=size).map(|number| format!("node{number}")) {
            let steps = (0..).take_while(|steps| survives(new, size, &victim, *steps)).count();
            assert!(steps > 5, "{steps}");
        }
    }
}

#[test]
fn a_new_shard_has_three_voters_whatever_fault_any_call_meets() {
    for new in ALL {
        sweep(
            || begin(new, 4),
            |cluster, operation, _| {
                let exists = is_done(operation) || operation.message.contains("new.0 stays");
                assert_eq!(cluster.meta.shard_named("new.0").is_ok(), exists);
                assert!(!exists || cluster.named("new.0").voters().len() == 3);
            },
        );
    }
}

#[test]
fn a_creation_without_a_node_says_where_its_replicas_are() {
    for (new, words) in [
        (New::Keyspace, "keyspace new has only 2 of 3 replicas, on node2, node3;"),
        (New::ShardSplitOff, "node node4 is out of reach, so new.0 is on node2, node3, node1"),
    ] {
        let (mut harness, id) = begin(new, 4);
        harness.cluster().dead.insert("node4".into());
        let message = harness.finish(id).message;
        assert!(message.starts_with(words), "{message}");
    }
}

#[test]
fn a_creation_without_a_majority_names_the_nodes_and_is_rolled_back() {
    for new in [New::Keyspace, New::ShardInGap] {
        let (mut harness, id) = begin(new, 5);
        harness.cluster().dead.extend(["node4".into(), "node5".into()]);
        harness.run_for(5);
        let message = &harness.cluster().meta.operations[&id].message;
        assert!(message.contains("node4 is out of reach; node node5 is"), "{message}");
        assert_eq!(harness.finish(id).outcome, Outcome::RolledBack);
        assert!(harness.cluster().meta.shard_named("new.0").is_err());
    }
}

#[test]
fn a_voter_is_not_founded_in_a_later_data_folder() {
    let (mut harness, id) = begin(New::Keyspace, 4);
    let meta = &mut harness.cluster().meta;
    meta.nodes.get_mut("node4").unwrap().fresh_from = meta.next_group;
    harness.end_as(id, Outcome::Done);
    let was_asked = |node| {
        let order = format!("Node({:?}): Found", node_number(node));
        harness.calls().iter().any(|call| call.starts_with(&order))
    };
    assert_eq!(["node2", "node3", "node4"].map(was_asked), [true, true, false]);
}

#[test]
fn a_second_controller_does_not_replace_the_first_record() {
    let (mut harness, _) = begin(New::Keyspace, 3);
    harness.run_until("the record", |cluster| cluster.meta.shard_named("new.0").is_ok());
    let first = harness.cluster().meta.shard_named("new.0").unwrap().clone();
    let second = ShardDescriptor { epoch: first.epoch.after(9), ..first.clone() };
    let records = vec![second.encode().into()];
    harness.cluster().tell_meta(Change::Observe(Observe { records })).unwrap();
    assert_eq!(harness.cluster().meta.shards[&first.group], first);
}

#[test]
fn a_creation_from_before_level_5_begins_with_one_replica() {
    let (mut harness, id) = begin_at(FeatureLevel::APPLICATIONS, New::Keyspace, 3);
    harness.cluster().meta.level = FeatureLevel::SAFETY;
    harness.run_until("the record", |cluster| cluster.meta.shard_named("new.0").is_ok());
    assert_eq!(harness.cluster().named("new.0").voters(), ["node1"]);
    harness.end_as(id, Outcome::Done);
}
