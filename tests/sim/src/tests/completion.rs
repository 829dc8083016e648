//! As soon as an operation has given a shard its voters, any majority of them can elect a leader.

use raft_kv_topology::meta::{CreateKeyspaceRequest, MoveRequest, Movement, Request};

use super::*;

/// All nodes crash in the step in which the operation ends, and only two of the three voters return.
fn survives_a_loss_after(founders: u64, nodes: u64, request: &Request) {
    for seed in 0..60 {
        let mut sim = Sim::new(seed, Climate { founders, ..CALM }, nodes, 1);
        sim.allow_keyspaces();
        sim.settle();
        sim.begin(request.clone());
        sim.await_steps("saw the operation end", |sim| {
            sim.meta.operations.values().any(|operation| !operation.is_running())
        });
        let shard = sim.meta.user_shards().max_by_key(|shard| shard.group).unwrap().clone();
        assert_eq!(shard.membership.voters.len(), 3, "seed {seed}");
        sim.node_ids().into_iter().for_each(|id| sim.crash(id));
        for (place, id) in (0..).zip(shard.membership.voters.values()) {
            if place != seed % 3 {
                sim.start(*id);
            }
        }
        sim.await_steps(&format!("had a leader with seed {seed}"), |sim| {
            sim.nodes.values().any(|node| node.leads_settled(shard.group))
        });
    }
}

fn move_of(movement: Movement) -> Request {
    let shard = crate::first_record(1, 1, 1, 1).name;
    Request::Move(MoveRequest { shard, movement })
}

#[test]
fn a_new_keyspace_needs_no_particular_node() {
    for shards in [1, 2] {
        let request = CreateKeyspaceRequest {
            name: "a".to_owned(),
            plugin: "first".to_owned(),
            slots: 2,
            shards,
            nodes: (1..=3).map(name_of).collect(),
            ..CreateKeyspaceRequest::default()
        };
        survives_a_loss_after(3, 3, &Request::CreateKeyspace(request));
    }
}

#[test]
fn a_shard_with_an_added_replica_needs_no_particular_node() {
    survives_a_loss_after(2, 3, &move_of(Movement::Add { to: name_of(3) }));
}

#[test]
fn a_shard_does_not_need_the_node_that_a_replica_moved_from() {
    survives_a_loss_after(3, 4, &move_of(Movement::Migrate { from: name_of(1), to: name_of(4) }));
}

#[test]
fn a_shard_does_not_need_a_removed_replica() {
    survives_a_loss_after(4, 4, &move_of(Movement::Remove { from: name_of(1) }));
}
