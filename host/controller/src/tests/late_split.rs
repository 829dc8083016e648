//! A cancelled split that takes effect anyway, and whose child meta hears of last.

use raft_kv_topology::{
    ShardChange,
    meta::{CreateRequest, DeleteRequest, MergeRequest, Outcome, Request, SplitRequest},
};

use super::harness::Harness;

fn split_off(name: &str) -> Request {
    Request::Split(SplitRequest { shard: "shard_0".into(), new_shard: name.into() })
}

/// Begins an operation while the child has no leader, and expects it to wait for one.
fn waits_for_the_child(request: Request, outcome: Outcome) {
    let mut harness = Harness::new(3, 2);
    let id = harness.begin(split_off("late"));
    harness.cancel(id);
    let kind = harness.finish(id).kind;
    harness.settle();

    let cluster = harness.cluster();
    let parent = cluster.named("shard_0").record.clone();
    let (child, slots) = (kind.child().unwrap(), kind.new_shard().unwrap().1.to_vec());
    let split = ShardChange::Split { child, name: "late".into(), slots: slots.clone() };
    cluster.change(parent.group, parent.epoch, &split).unwrap();
    let hidden = cluster.groups.remove(&child).unwrap();
    harness.run_until("the parent's record", |cluster| cluster.meta.unowned() == slots);

    let id = harness.begin(request);
    harness.run_for(10);
    let operation = &harness.cluster().meta.operations[&id];
    assert!(operation.is_running(), "{operation:?}");
    assert!(operation.message.contains("split off shard_0"), "{operation:?}");

    harness.cluster().groups.insert(child, hidden);
    harness.end_as(id, outcome);
    assert_eq!(harness.cluster().meta.shards[&child].slots, slots);
}

#[test]
fn a_new_shard_does_not_take_its_slots() {
    let nodes = vec!["node1".into()];
    let create = CreateRequest { shard: "new".into(), nodes, ..CreateRequest::default() };
    waits_for_the_child(Request::Create(create), Outcome::RolledBack);
}

#[test]
fn the_parent_is_not_split_merged_or_deleted_before_meta_knows_the_child() {
    let merge = |shard: &str, source: &str| {
        Request::Merge(MergeRequest { shard: shard.into(), sources: vec![source.into()] })
    };
    let delete = Request::Delete(DeleteRequest { shard: "shard_0".into(), force: true });
    let merges = [merge("shard_0", "shard_1"), merge("shard_1", "shard_0")];
    for request in [split_off("next"), delete].into_iter().chain(merges) {
        waits_for_the_child(request, Outcome::Done);
    }
}
