use std::ops::Range;

use raft_kv_sandbox::Event;
use raft_kv_storage::{Frozen, MergeId, Slot};
use raft_kv_topology::EventMode;

use super::*;

const SLOTS: SlotRange = SlotRange { start: Slot(0), end: Slot(4) };

/// Records entries of three commands, each with two events of `bytes`.
fn record(store: &EventStore, keyspace: u64, indexes: Range<u64>, bytes: usize) {
    for index in indexes {
        let mut events = Events::default();
        for position in [0, 0, 1, 1, 2, 2] {
            events.push(Event {
                index,
                position,
                slot: position,
                topic: b"t",
                data: &vec![7; bytes],
            });
        }
        let [from, to] = [index, index + 1].map(Position::before_entry);
        let (keyspace, slots) = (KeyspaceId(keyspace), &[SLOTS]);
        let stretch =
            Stretch { keyspace, slots, from, to, is_kv: true, has_data: true, is_copy: false };
        store.record(stretch, &events);
    }
}

fn from(keyspace: u64, index: u64) -> EventRead {
    let (keyspace, from) = (KeyspaceId(keyspace), Position::before_entry(index));
    EventRead { keyspace, slots: SLOTS, from, filter: EventFilter::all(), with_data: true }
}

/// The number of events in each page up to the first gap.
fn pages(store: &EventStore, mut read: EventRead) -> Vec<usize> {
    let next = || {
        let page = store.read(&read)?;
        read.from = page.to;
        Some(page.events.iter().count())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_reader_stops_at_a_gap() {
    let store = EventStore::default();
    record(&store, 0, 5..7, 1);
    record(&store, 0, 8..9, 1);
    let found = [4, 5, 6, 7, 8, 9].map(|index| pages(&store, from(0, index)).pop());
    assert_eq!(found, [None, Some(12), Some(6), None, Some(6), None]);
}

#[test]
fn pages_end_between_commands() {
    let store = EventStore::default();
    record(&store, 0, 1..3, EventPage::FULL_BYTES);
    assert_eq!(pages(&store, from(0, 1)), [2; 6]);
}

#[test]
fn a_page_covers_only_the_slots_that_were_recorded() {
    let store = EventStore::default();
    record(&store, 0, 1..2, 1);
    let slots = SlotRange { start: Slot(2), end: Slot(9) };
    let page = store.read(&EventRead { slots, ..from(0, 1) }).unwrap();
    assert_eq!((page.slots.end, page.events.iter().count()), (Slot(4), 2));
}

#[test]
fn a_busy_keyspace_loses_its_own_oldest_events() {
    let store = EventStore::default();
    store.set_budget(100_000);
    record(&store, 1, 1..3, 1000);
    record(&store, 2, 1..100, 1000);
    assert!(store.bytes() <= 100_000);
    assert_eq!(pages(&store, from(1, 1)), [12]);
    for index in 1..100 {
        let events: usize = pages(&store, from(2, index)).iter().sum();
        assert_eq!(events as u64, if index < 86 { 0 } else { 6 * (100 - index) }, "{index}");
    }
}

#[test]
fn shortened_events_never_pass_for_whole_ones() {
    let store = EventStore::default();
    record(&store, 1, 1..2, 9);
    store.set_modes([(KeyspaceId(1), EventMode::Keys)].into());
    record(&store, 1, 2..3, 9);
    assert_eq!(pages(&store, from(1, 1)), [6]);
    assert_eq!(pages(&store, EventRead { with_data: false, ..from(1, 1) }), [6, 6]);
    store.set_modes([].into());
    assert_eq!(store.bytes(), 0);
}

#[test]
fn the_head_of_a_frozen_shard_stays_at_its_freeze() {
    let frozen = Frozen {
        merge: MergeId(1),
        target: GroupId(2),
        epoch: raft_lite::Epoch(1),
        index: Index(10),
        time_ms: 0,
        state_hash: 0,
    };
    let shard = ShardDescriptor { phase: Phase::Frozen(frozen), ..ShardDescriptor::default() };
    assert_eq!(head_of(&shard, Index(50)), Some(Position::before_entry(11)));
}

#[test]
fn deferred_events_keep_their_commands_and_a_page_can_end_between_these() {
    let data = vec![7; EventPage::FULL_BYTES];
    let emitted =
        [4, 4, 9].map(|position| Event { index: 2, position, slot: 1, topic: b"t", data: &data });
    let (store, mut held, mut events) =
        (EventStore::default(), Events::default(), Events::default());
    emitted.into_iter().for_each(|event| held.push(event));
    assert_eq!(events.push_deferred(held.as_bytes(), 5, 1), 2);
    let (read, to) = (from(1, 5), Position::before_entry(6));
    let (keyspace, from, slots) = (read.keyspace, read.from, &[SLOTS]);
    let stretch =
        Stretch { keyspace, slots, from, to, is_kv: true, has_data: true, is_copy: false };
    store.record(stretch, &events);

    assert_eq!(pages(&store, read.clone()), [2, 1]);
    let page = store.read(&EventRead { with_data: false, ..read }).unwrap();
    let shown = Vec::from_iter(page.events.iter().map(|event| event.as_emitted()));
    assert_eq!(shown, emitted.map(|event| Event { data: &[7], ..event }));
}

#[test]
fn a_nearly_full_buffer_is_kept_and_a_roomy_one_is_given_back() {
    for (used, kept) in [(1000, 1024), (600, 600)] {
        let mut packed = vec![7; 1024];
        packed.truncate(used);
        let fitted = store::fitted(packed);
        assert_eq!((fitted.capacity(), fitted), (kept, vec![7; used]));
    }
}
