//! Splits under faults.

use raft_kv_topology::{
    count,
    meta::{Outcome, Task, TaskKind},
};

use super::{
    cluster::SHARD_SLOTS,
    harness::{Harness, on, sweep},
    port::Fault,
};

fn begin() -> (Harness, u64) {
    let mut harness = Harness::new(3, 1);
    let id = harness.begin(TaskKind::Split, Task { new_shard: "half".into(), ..on("shard_0") });
    (harness, id)
}

#[test]
fn a_split_happens_once_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(begin, |cluster, operation, fault| {
        let is_done = operation.outcome() == Outcome::Done;
        assert!(is_done || fault == Some(Fault::Cancelled), "{operation:?}");
        let slots: Vec<u32> = cluster.meta.user_shards().map(|shard| count(&shard.slots)).collect();
        let expected = if is_done { vec![SHARD_SLOTS / 2; 2] } else { vec![SHARD_SLOTS] };
        assert_eq!(slots, expected);
        assert!(cluster.meta.unowned().is_empty());
        assert!(cluster.groups.keys().eq(cluster.meta.shards.keys()));
        if is_done {
            assert_eq!(cluster.named("half").voters(), cluster.named("shard_0").voters());
        }
    });
}

#[test]
fn a_cancelled_split_does_not_take_effect_when_its_entry_arrives_late() {
    let (mut rehearsal, id) = begin();
    rehearsal.finish(id);
    let place = rehearsal.calls().iter().position(|call| call.contains(": Split {")).unwrap();

    let (mut harness, id) = begin();
    harness.inject(place, Fault::Late);
    // The first call after a failed attempt asks whether the shard can still have a leader.
    harness.inject(place + 1, Fault::Cancelled);
    assert_eq!(harness.finish(id).outcome(), Outcome::RolledBack);
    harness.settle();
    assert_eq!(harness.cluster().meta.user_shards().count(), 1);
}
