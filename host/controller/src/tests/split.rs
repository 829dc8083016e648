//! Splits under faults.

use raft_kv_topology::{
    count,
    meta::{OperationId, Outcome, Request, SplitRequest},
};

use super::{
    cluster::SHARD_SLOTS,
    harness::{Harness, is_done, sweep, with_late_call},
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
