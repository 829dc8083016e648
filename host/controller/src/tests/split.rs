//! Splits under faults.

use std::mem;

use raft_kv_topology::{
    count,
    meta::{
        Begin, Change, CreateRequest, DeleteRequest, MergeRequest, MetaError, Movement,
        OperationId, Origin, Outcome, RemoveNodeRequest, Request, SplitRequest,
    },
};

use super::{
    cluster::SHARD_SLOTS,
    harness::{Harness, is_done, moving, sweep, with_late_call},
};

fn begin() -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 1);
    let id = harness
        .begin(Request::Split(SplitRequest { shard: "shard_0".into(), new_shard: "half".into() }));
    (harness, id)
}

#[test]
fn a_split_happens_once_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(begin, |cluster, operation, _| {
        let is_done = is_done(operation);
        let slots: Vec<u32> = cluster.meta.user_shards().map(|shard| count(&shard.slots)).collect();
        let expected = if is_done { vec![SHARD_SLOTS / 2; 2] } else { vec![SHARD_SLOTS] };
        assert_eq!(slots, expected);
        assert!(cluster.meta.unowned().is_empty());
        if is_done {
            assert_eq!(cluster.named("half").voters(), cluster.named("shard_0").voters());
        }
    });
}

#[test]
fn a_cancelled_split_does_not_take_effect_when_its_entry_arrives_late() {
    let (mut harness, id) = with_late_call(begin, ": Split {");
    harness.cancel(id);
    harness.end_as(id, Outcome::RolledBack);
    assert_eq!(harness.cluster().shards(), ["shard_0"]);
}

#[test]
fn a_split_waits_for_a_majority_of_its_child_until_it_is_cancelled() {
    let split = SplitRequest { shard: "shard_0".into(), new_shard: "half".into() };
    let nodes = ["node1", "node2", "node3"].map(str::to_owned).to_vec();
    let create = CreateRequest { shard: "half".into(), nodes, ..Default::default() };
    for (request, outcome) in
        [(Request::Split(split), Outcome::Done), (Request::Create(create), Outcome::RolledBack)]
    {
        let mut harness = Harness::new(3, 1);
        let id = harness.begin(request);
        harness.run_until("the child", |cluster| cluster.meta.shard_named("half").is_ok());
        let child = harness.cluster().named("half").record.group;
        harness.cluster().groups.remove(&child);
        harness.run_for(60);
        let operation = &harness.cluster().meta.operations[&id];
        assert!(operation.is_running() && operation.message.contains("no group"), "{operation:?}");

        harness.cancel(id);
        let operation = harness.finish(id);
        assert_eq!(operation.outcome, outcome, "{operation:?}");
        assert!(operation.message.contains("half stays, but"), "{operation:?}");
        assert!(harness.cluster().meta.shard_named("half").is_ok());
    }
}

#[test]
fn a_cancelled_split_holds_its_parent_while_an_absent_replica_may_be_a_copy_of_the_child() {
    for is_gone_for_good in [false, true] {
        let mut harness = Harness::new(5, 1);
        harness.cluster().place("shard_0", &["node1", "node4", "node5"]);
        let split = SplitRequest { shard: "shard_0".into(), new_shard: "half".into() };
        let id = harness.begin(Request::Split(split));
        harness.run_until("the child", |cluster| cluster.meta.shard_named("half").is_ok());
        let absent = ["node4", "node5"].map(str::to_owned);
        harness.cluster().dead.extend(absent.clone());
        harness.cancel(id);
        harness.run_for(60);
        let operation = &harness.cluster().meta.operations[&id];
        assert!(
            operation.is_running() && operation.message.contains("start that"),
            "{operation:?}"
        );
        let delete = Request::Delete(DeleteRequest { shard: "shard_0".into(), force: true });
        let migrate = moving(Movement::Migrate { from: "node4".into(), to: "node2".into() });
        for request in [delete, migrate] {
            let begin = Change::Begin(Begin::new(request, 0, &Origin::Operator));
            assert!(matches!(harness.cluster().tell_meta(begin), Err(MetaError::Conflict(_))));
        }

        if is_gone_for_good {
            for node in absent {
                harness.begin(Request::RemoveNode(RemoveNodeRequest { node, replicas: None }));
            }
        } else {
            harness.cluster().dead.clear();
        }
        assert_eq!(harness.finish(id).outcome, Outcome::Done);
    }
}

#[test]
fn a_split_removes_a_leftover_learner() {
    let mut harness = Harness::new(4, 1);
    harness.cluster().order_move("shard_0", "", "node4");
    assert!(harness.cluster().named("shard_0").replica_on("node4").is_some());
    let id = harness
        .begin(Request::Split(SplitRequest { shard: "shard_0".into(), new_shard: "half".into() }));
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().named("half").voters(), ["node1", "node2", "node3"]);
}

/// An earlier split took effect late and took the slots, and the shard that it made was deleted.
#[test]
fn a_split_is_rolled_back_if_its_slots_went_to_a_shard_that_is_no_more() {
    let (mut harness, id) = begin();
    let parent = &mut harness.cluster().named_mut("shard_0").record;
    parent.slots[0].end.0 = SHARD_SLOTS / 2;
    parent.epoch = parent.epoch.next();
    harness.end_as(id, Outcome::RolledBack);
    assert_eq!(harness.cluster().shards(), ["shard_0"]);
}

/// A deposed leader has not heard of the merge that brought the slots.
#[test]
fn a_split_is_not_rolled_back_because_of_a_record_that_is_older_than_metas() {
    let (mut harness, shard) = (Harness::new(3, 2), "shard_0");
    let old = harness.cluster().named(shard).record.clone();
    let merge = MergeRequest { shard: shard.into(), sources: vec!["shard_1".into()] };
    let id = harness.begin(Request::Merge(merge));
    harness.end_as(id, Outcome::Done);

    let split = SplitRequest { shard: shard.into(), new_shard: "half".into() };
    let id = harness.begin(Request::Split(split));
    let present = mem::replace(&mut harness.cluster().named_mut(shard).record, old);
    harness.run_until_call("Look");
    harness.cluster().named_mut(shard).record = present;
    harness.end_as(id, Outcome::Done);
    assert_eq!(harness.cluster().shards(), [shard, "half"]);
}
