//! As soon as an operation has given a shard its voters, any majority of them serves.

use raft_kv_topology::meta::{
    CreateKeyspaceRequest, DeleteRequest, MoveRequest, Movement, Outcome, Request, SplitRequest,
};

use super::*;

/// All nodes crash in the step in which the operation ends, and only a majority returns.
fn survives_a_loss_after(founders: u64, nodes: u64, request: &Request) {
    for seed in 0..60 {
        let level = if seed % 2 == 0 { FeatureLevel::APPLICATIONS } else { FeatureLevel::SAFETY };
        let mut sim =
            begin(seed, Climate { founders, level, blackout: true, ..CALM }, nodes, request);
        await_three_voters(&mut sim);
        sim.outage();
        assert!(sim.summary.lasting_faults > 0, "seed {seed}");
    }
}

fn begin(seed: u64, climate: Climate, nodes: u64, request: &Request) -> Sim {
    let mut sim = Sim::new(seed, climate, nodes, 1);
    sim.allow_keyspaces();
    sim.settle();
    sim.begin(request.clone());
    sim
}

fn await_three_voters(sim: &mut Sim) {
    sim.await_steps("saw the operation done", |sim| {
        sim.meta.operations.values().any(|operation| operation.outcome == Outcome::Done)
    });
    let shard = sim.meta.user_shards().max_by_key(|shard| shard.group).unwrap();
    assert_eq!(shard.membership.voters.len(), 3, "seed {}", sim.seed);
}

fn creation(shards: u32) -> Request {
    Request::CreateKeyspace(CreateKeyspaceRequest {
        name: "a".to_owned(),
        plugin: "first".to_owned(),
        slots: 2,
        shards,
        nodes: (1..=3).map(name_of).collect(),
        ..CreateKeyspaceRequest::default()
    })
}

fn move_of(movement: Movement) -> Request {
    let shard = crate::first_record(1, 1, 1, 1).name;
    Request::Move(MoveRequest::new(shard, movement))
}

#[test]
fn a_new_keyspace_needs_no_particular_node() {
    for shards in [1, 2] {
        survives_a_loss_after(3, 3, &creation(shards));
    }
}

/// When the dead node returns, it may have to stand in for another before it has any replica.
#[test]
fn a_creation_survives_the_death_of_any_node_at_any_step() {
    for seed in 0..share(720) {
        let mut sim =
            begin(seed, Climate { blackout: true, ..CALM }, 3 + seed / 180 % 2, &creation(2));
        (0..seed / 3 % 60).for_each(|_| sim.step());
        sim.crash(node(1 + seed % 3));
        await_three_voters(&mut sim);
        sim.outage();
        sim.settle();
        sim.check_history();
        sim.check_slots();
    }
}

#[test]
fn a_shard_with_an_added_replica_needs_no_particular_node() {
    survives_a_loss_after(2, 3, &move_of(Movement::Add { to: name_of(3) }));
}

#[test]
fn a_shard_does_not_need_the_node_that_a_replica_moved_from() {
    survives_a_loss_after(3, 5, &move_of(Movement::Migrate { from: name_of(1), to: name_of(4) }));
}

#[test]
fn a_shard_does_not_need_a_removed_replica() {
    survives_a_loss_after(4, 5, &move_of(Movement::Remove { from: name_of(1) }));
}

/// Only the parent's leader applies the split for a while. The parent is deleted as soon as possible, and
/// the others remove their replicas of it, which may not have come to the split.
fn child_outlives_its_parent(request: &Request, shards_before: usize) {
    for seed in 0..10 {
        let mut sim = begin(seed, Climate { control: 1.0, ..CALM }, 3, request);
        let newest = |sim: &Sim| sim.meta.user_shards().max_by_key(|it| it.group).unwrap().clone();
        sim.await_steps("had a parent", |sim| {
            let parent = newest(sim);
            sim.meta.user_shards().count() == shards_before
                && !parent.is_closed()
                && sim.nodes.values().any(|node| node.leads_settled(parent.group))
        });
        let parent = newest(&sim);
        let (leader, _) = sim.leader(parent.group).unwrap();
        let until = sim.now + Duration::from_secs(2);
        let followers = sim.nodes.values_mut().filter(|node| node.id != leader);
        followers.for_each(|node| node.rest_applier_until(until));
        await_three_voters(&mut sim);

        let child = newest(&sim).group;
        assert_ne!(child, parent.group);
        sim.begin(Request::Delete(DeleteRequest { shard: parent.name, force: true }));
        sim.await_steps("deleted the parent", |sim| sim.meta.has_ended(parent.group));
        let copies = sim.nodes.values().filter_map(|node| node.machine.replica(child)).count();
        assert!(copies >= 2, "seed {seed}: the parent is gone, and the child has {copies} replica");

        sim.crash(leader);
        sim.await_steps("elected a leader of the child", |sim| sim.leader(child).is_some());
    }
}

#[test]
fn a_shard_that_was_split_off_does_not_need_its_parent() {
    let shard = crate::first_record(1, 1, 1, 1).name;
    child_outlives_its_parent(&Request::Split(SplitRequest { shard, new_shard: "half".into() }), 1);
}

#[test]
fn the_shards_of_a_new_keyspace_do_not_need_its_first() {
    child_outlives_its_parent(&creation(2), 2);
}
