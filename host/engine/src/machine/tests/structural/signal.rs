//! The change signal, through writes and changes of the shard.

use std::{
    pin::{Pin, pin},
    task::{Context, Waker},
};

use super::*;

fn is_ready(waiter: Pin<&mut impl Future>) -> bool {
    waiter.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn only_a_write_to_its_slot_or_a_new_record_wakes_a_waiter() {
    let fixture = fixture();
    let shard = fixture.machine.shard(GROUP).unwrap();
    let mut waiter = pin!(shard.slot_changed(Slot(3), 5));
    assert!(!is_ready(waiter.as_mut()));
    let failing = Command { slot: 3, payload: vec![255].into(), ..Command::default() };
    fixture.apply(vec![entry(6, 1, vec![put(4, "b", "2"), failing]), entry(7, 2, Vec::new())]);
    assert!(!is_ready(waiter.as_mut()));
    assert_eq!(shard.slot_indexes(Slot(3)).unwrap(), (5, 7));
    fixture.apply(vec![entry(8, 3, vec![put(3, "a", "1")])]);
    assert!(is_ready(waiter));

    let mut waiter = pin!(shard.slot_changed(Slot(9), 8));
    assert!(!is_ready(waiter.as_mut()));
    fixture.split();
    assert!(is_ready(waiter) && shard.slot_indexes(Slot(9)).is_err());
}

#[test]
fn no_index_given_before_a_merge_hides_a_write_after_it() {
    let fixture = fixture();
    fixture.split();
    let indexes = |group| fixture.machine.shard(group).unwrap().slot_indexes(Slot(9));
    let (_, given) = indexes(CHILD).unwrap();
    fixture.change(GROUP, 2, &ShardChange::Prepare { merge: MERGE, nodes: node1() });
    fixture.change(CHILD, 2, &ShardChange::Freeze { merge: MERGE, target: GROUP, nodes: node1() });
    assert!(matches!(indexes(CHILD), Err(QueryError::Frozen)));
    fixture.change(
        GROUP,
        3,
        &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at: Index(6) },
    );
    let (_, merged) = indexes(GROUP).unwrap();
    fixture.apply(vec![entry(9, 3, vec![put(9, "a", "1")])]);
    assert!(given <= merged && merged < indexes(GROUP).unwrap().0);
}
