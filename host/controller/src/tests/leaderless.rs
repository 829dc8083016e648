//! Operations whose shard is lost just after their last change.

use raft_kv_topology::{
    Phase,
    meta::{
        CreateRequest, DeleteRequest, FeatureLevel, MergeRequest, Movement, Outcome, Request,
        SplitRequest,
    },
};

use super::{
    cluster::Group,
    harness::{Harness, moving},
};

/// Halts the replicas of a shard, and of its child `half`, as soon as it shows the change.
fn is_done_although_lost(request: Request, shard: &str, has_changed: impl Fn(&Group) -> bool) {
    let mut harness = Harness::new(4, 2);
    let id = harness.begin(request);
    harness.run_until("the change", |cluster| {
        cluster.meta.shard_named(shard).is_ok() && has_changed(cluster.named(shard))
    });
    assert!(harness.cluster().meta.operations[&id].is_running());
    for group in harness.cluster().groups.values_mut() {
        if [shard, "half"].contains(&group.record.name.as_str()) {
            let voters = group.record.membership.voters.keys();
            group.halted.extend(voters.map(|replica| (*replica, "a disk failed".to_owned())));
        }
    }
    let operation = harness.finish(id);
    assert_eq!(operation.outcome, Outcome::Done, "{operation:?}");
}

#[test]
fn a_completed_move_is_done() {
    let [from, to] = ["node3", "node4"].map(str::to_owned);
    let request = moving(Movement::Migrate { from, to });
    is_done_although_lost(request, "shard_0", |shard| {
        shard.voters() == ["node1", "node2", "node4"]
    });
}

#[test]
fn a_completed_split_is_done() {
    let request =
        Request::Split(SplitRequest { shard: "shard_0".into(), new_shard: "half".into() });
    is_done_although_lost(request, "shard_0", |shard| shard.record.last_group.0 > 2);
}

#[test]
fn a_completed_merge_is_done() {
    let merge = MergeRequest { shard: "shard_0".into(), sources: vec!["shard_1".into()] };
    is_done_although_lost(Request::Merge(merge), "shard_0", |shard| {
        !shard.record.absorbed.is_empty()
    });
}

#[test]
fn a_completed_creation_is_done() {
    let nodes = ["node1", "node2", "node4"].map(str::to_owned);
    let create = CreateRequest { shard: "new".into(), nodes: nodes.to_vec(), ..Default::default() };
    is_done_although_lost(Request::Create(create), "new", |shard| shard.voters() == nodes);
}

#[test]
fn a_completed_deletion_is_done() {
    let request = Request::Delete(DeleteRequest { shard: "shard_0".into(), force: false });
    is_done_although_lost(request, "shard_0", |shard| shard.record.phase == Phase::Retired);
}

#[test]
fn a_move_that_unreachable_replicas_may_have_committed_has_an_unknown_outcome() {
    for (level, is_reachable) in [
        (FeatureLevel::SAFETY, false),
        (FeatureLevel::APPLICATIONS, false),
        (FeatureLevel::SAFETY, true),
    ] {
        let mut harness = Harness::new(5, 1);
        harness.cluster().meta.level = level;
        let migrate =
            |from: &str, to: &str| moving(Movement::Migrate { from: from.into(), to: to.into() });
        // Meta keeps its majority when the shard loses its own.
        let id = harness.begin(migrate("node2", "node4"));
        harness.end_as(id, Outcome::Done);
        let id = harness.begin(migrate("node1", "node5"));
        harness.run_until("the learner", |cluster| {
            cluster.named("shard_0").replica_on("node5").is_some()
        });
        for node in ["node3", "node4"] {
            if is_reachable {
                let shard = harness.cluster().named_mut("shard_0");
                shard.halted.insert(shard.replica_on(node).unwrap(), "a disk failed".into());
            } else {
                harness.cluster().dead.insert(node.into());
            }
        }
        harness.cancel(id);
        let operation = harness.finish(id);
        assert_eq!(operation.outcome, Outcome::RolledBack, "{operation:?}");
        let is_unknown = operation.message.starts_with("outcome unknown: node3, node4 may");
        assert_eq!(is_unknown, !is_reachable, "{operation:?}");
        let listed = harness.cluster().meta.report_of(id).map(|one| one.partly_undone.concat());
        assert_eq!(
            listed.as_deref(),
            (is_unknown && level == FeatureLevel::SAFETY).then_some("shard_0")
        );
    }
}
