//! Rows grow with keys, not with writes, and none is left when the keys are gone.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Store, activate, delete, entry, get, keys, put, put_for, run_for};
use raft_kv_plugin_kv::protocol::{Atomic, AtomicOperation, Command, EventKind, Put, decode_event};

const MONTH: u64 = 30 * 24 * 3_600_000;

/// A value with a deadline, as it is stored.
fn ending(version: u64, ends_ms: u64, bytes: &[u8]) -> Vec<u8> {
    [&(version | 1 << 63).to_le_bytes()[..], &ends_ms.to_le_bytes(), bytes].concat()
}

/// A put with a TTL by an earlier version, which adds an entry and removes none.
fn old_put(store: &mut Store, key: &[u8], ends_ms: u64) {
    store.stored().insert(key.to_vec(), ending(9 << 20, ends_ms, b"1"));
    store.stored().insert(entry(ends_ms, key), vec![0; 8]);
}

/// The row in which version 0.3 keeps its progress.
fn old_progress(store: &mut Store) {
    store.stored().insert(entry(u64::MAX, b""), ending(1, 0, b""));
}

#[test]
fn refreshes_add_no_rows_even_between_puts_without_a_ttl() {
    let mut store = Store::new();
    for round in 0..1000 {
        store.advance_ms(100);
        put_for(&mut store, b"k", b"v", MONTH);
        if round % 3 == 0 {
            put(&mut store, b"k", b"v");
        }
        assert_eq!(store.stored().len(), 4, "the value, its entry, its pointer and the head");
    }
    assert!(delete(&mut store, b"k"));
    assert!(store.stored().is_empty());
}

#[test]
fn the_surplus_entries_of_version_0_3_go_before_their_deadlines() {
    let mut store = Store::new();
    (0..320).for_each(|refresh| old_put(&mut store, b"k", MONTH + refresh));
    old_progress(&mut store);
    activate(&mut store);
    assert_eq!(store.stored().len(), 4);
    assert_eq!(get(&mut store, b"k"), Some((9 << 20, b"1".to_vec())));
    assert!(delete(&mut store, b"k"));
    assert!(store.stored().is_empty());
}

#[test]
fn an_index_from_before_version_0_3_is_found_on_the_minute_or_a_minute_after_a_put_that_came_first()
{
    for is_overtaken in [true, false] {
        let mut store = Store::new();
        (1..9).for_each(|ends_ms| old_put(&mut store, b"old", ends_ms));
        old_put(&mut store, b"later", MONTH);
        store.advance_ms(10);
        if is_overtaken {
            put_for(&mut store, b"new", b"v", 1000);
        }
        activate(&mut store);
        run_for(&mut store, if is_overtaken { 60_250 } else { 0 });
        assert_eq!(store.stored().len(), 4);
        run_for(&mut store, MONTH);
        assert!(store.stored().is_empty());
    }
}

/// A search would find the old entry. In a real store it passes the tombstones of all the deleted ones.
#[test]
fn the_wakes_of_deleted_keys_search_the_index_only_on_the_minute() {
    let mut store = Store::new();
    old_put(&mut store, b"old", 1);
    store.set_time_ms(1000);
    for _ in 0..200 {
        put_for(&mut store, b"k", b"v", 100);
        assert!(delete(&mut store, b"k"));
        run_for(&mut store, 250);
        assert_eq!(store.stored().len(), 2);
    }
    run_for(&mut store, 9000);
    assert_eq!((store.stored().len(), store.wake_time_ms()), (0, None));
}

#[test]
fn what_version_0_3_leaves_after_a_rollback_is_reclaimed() {
    let mut store = Store::new();
    put_for(&mut store, b"deleted", b"v", MONTH);
    put_for(&mut store, b"refreshed", b"v", MONTH);
    store.stored().retain(|key, _| key != b"deleted" && *key != entry(MONTH, b"deleted"));
    old_put(&mut store, b"refreshed", 2 * MONTH);
    old_progress(&mut store);
    activate(&mut store);
    assert!(delete(&mut store, b"refreshed"));
    assert!(store.stored().is_empty());
}

/// A model of the deadlines and the events.
#[derive(Default)]
struct Model {
    live: BTreeMap<Vec<u8>, u64>,
    /// The keys whose value has expired, and has had no event yet.
    unannounced: BTreeSet<Vec<u8>>,
    /// The events that the writes since the last check owe, in order.
    owed: Vec<(EventKind, Vec<u8>)>,
}

impl Model {
    fn pass_to(&mut self, now_ms: u64) {
        let over = self.live.extract_if(.., |_, ends_ms| *ends_ms <= now_ms);
        self.unannounced.extend(over.map(|(key, _)| key));
    }

    fn write(&mut self, command: &Command<'_>, now_ms: u64) {
        let key = command.key().expect("it has one key").to_vec();
        if self.unannounced.remove(&key) {
            self.owed.push((EventKind::Expire, key.clone()));
        }
        let before = self.live.remove(&key);
        let ends_ms = match *command {
            Command::Delete { .. } => {
                self.owed.extend(before.map(|_| (EventKind::Delete, key)));
                return;
            }
            Command::Put(put) => now_ms.saturating_add(put.ttl_ms.unwrap_or(u64::MAX)),
            Command::IncrementWithTtl { ttl_ms, .. } => {
                before.unwrap_or(now_ms.saturating_add(ttl_ms))
            }
            _ => before.unwrap_or(u64::MAX),
        };
        self.live.insert(key.clone(), ends_ms);
        self.owed.push((EventKind::Put, key));
    }

    /// Whether the store emitted the owed events, and after them only first expiries of other values.
    fn accepts_events(&mut self, store: &mut Store) -> bool {
        let mut events = store.take_events().into_iter().map(|event| {
            let (kind, _) = decode_event(&event.data).expect("it is well-formed");
            (kind, event.topic)
        });
        std::mem::take(&mut self.owed).into_iter().all(|owed| events.next() == Some(owed))
            && events.all(|(kind, key)| kind == EventKind::Expire && self.unannounced.remove(&key))
    }
}

/// Runs random writes of all kinds, alone and in atomic commands, against the model. Then deletes all keys.
fn write_at_random(store: &mut Store, all: &[Vec<u8>], seed: u64, check: impl Fn(&mut Store)) {
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    // A user's value in a row of the index can hide an expiry from a put.
    let keeps_out_of_index = all.iter().all(|key| key[0] != 0xff);
    let live = keys(store).into_iter().map(|key| (key, MONTH)).collect();
    let mut model = Model { live, ..Model::default() };
    for now_ms in (0..400).map(|step| step * 200) {
        store.set_time_ms(now_ms);
        model.pass_to(now_ms);
        let (mut operations, mut last, count) = (Vec::new(), Vec::new(), 1 + below(3));
        for _ in 0..count {
            let key = &all[below(all.len())];
            let ttl_ms = [None, Some(200), Some(3000), Some(MONTH), Some(u64::MAX)][below(5)];
            let if_absent = !model.live.contains_key(key) && below(3) == 0;
            let expected = if_absent.then_some(0);
            let command = match (below(6), ttl_ms) {
                (0, _) => Command::Delete { key, expected },
                (1, None) => Command::Increment { key, delta: 1 },
                (1, Some(ttl_ms)) => Command::IncrementWithTtl { key, delta: 1, ttl_ms },
                (2, _) => Command::PutKeepingTtl { key, value: b"1", expected },
                _ => Command::Put(Put { key, value: b"1", expected, ttl_ms }),
            };
            model.write(&command, now_ms);
            last = command.encode();
            Atomic::push_operation(&mut operations, &AtomicOperation::Write(command));
        }
        let atomic = Command::Atomic(Atomic::new(&[], &operations).expect("it is well-formed"));
        // With the higher limit, puts do some of the wakes' work.
        store.set_fuel_limit(if seed.is_multiple_of(2) { 200_000 } else { 100_000_000 });
        store.apply(&if count == 1 { last } else { atomic.encode() }).expect("it succeeds");
        if below(2) == 0 {
            store.set_fuel_limit(200_000);
            store.wake().expect("a wake succeeds, early or late");
        }
        assert!(keys(store).iter().eq(model.live.keys()), "seed {seed} at {now_ms} ms");
        assert!(model.accepts_events(store) || !keeps_out_of_index, "seed {seed} at {now_ms} ms");
        check(store);
    }
    for key in all {
        assert_eq!(delete(store, key), model.live.contains_key(key), "seed {seed}");
        model.write(&Command::Delete { key, expected: None }, store.time_ms());
    }
    assert!(model.accepts_events(store) || !keeps_out_of_index, "seed {seed}");
}

#[test]
fn any_writes_announce_each_expiry_once_keep_to_three_rows_a_key_and_leave_none() {
    let all: Vec<Vec<u8>> = (0..5).map(|key| vec![key]).collect();
    for seed in 0..20 {
        let mut store = Store::new();
        write_at_random(&mut store, &all, seed, |store| {
            let values = all.iter().filter(|key| store.stored().contains_key(*key)).count();
            assert!(store.stored().len() <= 3 * values + 1, "seed {seed}");
        });
        assert!(store.stored().is_empty(), "seed {seed}: {:?}", store.stored());
    }
}

#[test]
fn any_writes_during_a_census_leave_no_row() {
    let all: Vec<Vec<u8>> = (0..60).map(|key| vec![key]).collect();
    for seed in 0..10 {
        let mut store = Store::new();
        for (key, place) in all.iter().zip(0..) {
            (0..10).for_each(|refresh| old_put(&mut store, key, MONTH + place * 10 + refresh));
        }
        old_progress(&mut store);
        write_at_random(&mut store, &all, seed, |_| {});
        assert!(store.stored().is_empty(), "seed {seed}: {:?}", store.stored());
    }
}

#[test]
fn users_may_have_the_keys_of_pointers_and_of_the_head() {
    let pointer = entry(u64::MAX, b"k");
    let all = [b"k".to_vec(), entry(u64::MAX, &pointer), pointer, entry(u64::MAX, b"")];
    for seed in 0..20 {
        write_at_random(&mut Store::new(), &all, seed, |_| {});
    }
}

/// A restore wakes every slot, and its rows must still match the backup afterwards.
#[test]
fn wakes_write_nothing_before_the_first_deadline() {
    let mut store = Store::new();
    put_for(&mut store, b"key", b"value", 3_600_000);
    let before = store.stored().clone();
    for _ in 0..3 {
        store.wake().unwrap();
        run_for(&mut store, 1_000_000);
        assert_eq!(*store.stored(), before);
    }
    run_for(&mut store, 1_000_000);
    assert!(store.stored().is_empty());
}
