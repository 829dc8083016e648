//! No removal, cancellation or rebalancing weakens a group unasked. The invariants hold in every test.

use std::num::NonZeroU32;

use raft_kv_topology::meta::{
    Begin, Change, FeatureLevel, MetaError, MoveReplica, Movement, Operation, OperationId,
    OperationKind, Origin, Outcome, REPLICAS, RemoveNodeRequest, Request,
};

use super::{
    cluster::Cluster,
    harness::{Harness, moving},
};

impl Cluster {
    /// Panics if the controller has begun a move that weakens its group.
    pub(super) fn check_begun(&self, id: OperationId) {
        let Some(operation) = self.meta.operations.get(&id) else { return };
        let OperationKind::Move(MoveReplica { group, movement, .. }) = &operation.kind else {
            return;
        };
        let shard = &self.meta.shards[group];
        let voters = shard.node_ids(&shard.membership.voters);
        match (&operation.origin, movement) {
            (Origin::Balancer(_), Movement::Migrate { from, .. }) if !self.dead.contains(from) => {
                let are_up = voters.iter().all(|node| !self.dead.contains(node));
                assert!(are_up && voters.len() >= REPLICAS, "{operation:?} precedes a repair");
            }
            (Origin::Removal(_), Movement::Remove { from }) if voters.contains(from) => {
                assert!(voters.len() > self.meta.replicas_kept(), "{operation:?} leaves too few");
            }
            _ => {}
        }
    }

    /// Panics if an operation was rolled back before one that it began had ended.
    pub(super) fn check_children(&self) {
        let listed = || self.meta.operations.values();
        for child in listed().filter(|one| one.is_running() && one.origin.is_operation()) {
            let parent = listed().rfind(|other| other.is_parent_of(child)).unwrap();
            // A deposed controller may begin a child while the parent ends.
            let is_late = child.steps == 0 && child.started_ms + 100 > parent.ended_ms;
            let is_orphan = parent.outcome == Outcome::RolledBack && !child.cancelled && !is_late;
            assert!(!is_orphan, "{child:?} outlives {parent:?}");
        }
    }
}

fn at_level_6(nodes: u64, shards: u32) -> Harness {
    let mut harness = Harness::new(nodes, shards);
    harness.cluster().meta.level = FeatureLevel::DEFAULTS;
    harness
}

fn remove(harness: &mut Harness, node: &str, replicas: u32) -> Result<OperationId, MetaError> {
    let removal = RemoveNodeRequest { node: node.to_owned(), replicas: NonZeroU32::new(replicas) };
    let begin = Begin::new(Request::RemoveNode(removal), 0, &Origin::Operator);
    Ok(harness.cluster().tell_meta(Change::Begin(begin))?.begun())
}

fn running(cluster: &Cluster) -> Vec<&Operation> {
    cluster.meta.operations.values().filter(|operation| operation.is_running()).collect()
}

#[test]
fn overlapping_removals_are_refused_below_the_number_asked_for() {
    let mut harness = at_level_6(5, 1);
    for (node, replicas, is_begun) in [
        ("node1", 0, true),
        ("node2", 0, true),
        ("node3", 0, false),
        ("node3", 3, false),
        ("node3", 2, true),
        ("node4", 2, false),
    ] {
        assert_eq!(remove(&mut harness, node, replicas).is_ok(), is_begun, "{node}, {replicas}");
    }
    harness.settle();
    let cluster = harness.cluster();
    assert!(cluster.groups.values().all(|group| group.voters() == ["node4", "node5"]));
    assert_eq!(cluster.meta.replicas_wanted(), 3);
}

#[test]
fn a_removal_waits_for_a_spare_node_that_is_down() {
    let mut harness = at_level_6(4, 1);
    harness.cluster().dead.insert("node4".to_owned());
    let id = remove(&mut harness, "node3", 0).unwrap();
    harness.run_for(30);
    let message = &harness.cluster().meta.operations[&id].message;
    assert!(message.contains("shard_0 must keep 3 replicas"), "{message}");

    harness.cluster().dead.clear();
    harness.end_as(id, Outcome::Done);
    assert!(harness.cluster().has_kept_voters(3));
}

#[test]
fn a_cancelled_removal_takes_its_operations_with_it() {
    let mut harness = at_level_6(3, 2);
    harness.cluster().dead.insert("node3".to_owned());
    let id = remove(&mut harness, "node2", 2).unwrap();
    harness.run_until("its operations", |cluster| running(cluster).len() == 4);
    harness.cancel(id);
    assert_eq!(harness.finish(id).outcome, Outcome::RolledBack);
    assert_eq!(running(harness.cluster()), [] as [&Operation; 0]);

    // A deposed controller begins one more.
    harness.cluster().dead.clear();
    let late = moving(Movement::Remove { from: "node2".into() });
    let begin = Begin::new(late, 0, &Origin::Removal("node2".into()));
    let late = harness.cluster().tell_meta(Change::Begin(begin)).unwrap().begun();
    harness.end_as(late, Outcome::RolledBack);
    assert!(harness.cluster().has_kept_voters(3));
}

#[test]
fn the_balancer_repairs_shards_before_it_moves_their_working_replicas() {
    let mut harness = at_level_6(4, 4);
    harness.cluster().meta.balancer = true;
    harness.cluster().dead.insert("node3".to_owned());
    harness.run_for(290);
    assert!(harness.cluster().meta.operations.is_empty());

    harness.run_until("the repair", |cluster| cluster.meta.shards_on("node3").count() == 0);
    harness.settle();
    assert_eq!(harness.cluster().meta.operations.len(), 5, "one copy of each group");
}

#[test]
fn no_sequence_of_removals_cancellations_and_deaths_leaves_fewer_replicas_than_asked_for() {
    for seed in 0..16_u64 {
        println!("seed {seed}");
        let mut state = seed;
        let mut draw = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        let (nodes, least) = (4 + seed % 3, 2 + seed as u32 / 8);
        let mut harness = at_level_6(nodes, 3);
        harness.cluster().meta.balancer = true;
        for _ in 0..12 {
            let node = format!("node{}", 1 + draw(nodes));
            let cluster = harness.cluster();
            match draw(6) {
                0 | 1 => _ = remove(&mut harness, &node, least),
                2 => {
                    let asked = running(cluster).into_iter().find(|o| o.origin == Origin::Operator);
                    if let Some(id) = asked.map(|operation| operation.id) {
                        harness.cancel(id);
                    }
                }
                3 => cluster.dead = [node].into(),
                4 => cluster.dead.clear(),
                _ => harness.restart_controller(),
            }
            let until_ms = harness.cluster().now_ms + [7, 130, 900, 15_000][draw(4) as usize];
            harness.run_until("the next step", |cluster| cluster.now_ms >= until_ms);
        }
        harness.cluster().dead.clear();
        harness.settle();
        let cluster = harness.cluster();
        assert!(cluster.has_kept_voters(least as usize));
        assert!(cluster.meta.nodes.len() >= least as usize);
    }
}
