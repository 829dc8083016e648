//! The events of writes and of expiry.

use std::collections::BTreeMap;

use crate::common::{Store, delete, get, keys, put, put_expecting, put_for, run_for};
use raft_kv_plugin_kv::protocol::{Command, EventKind, decode_event};
use raft_kv_sdk::Random;

fn take(store: &mut Store) -> Vec<String> {
    let events = store.take_events().into_iter().map(|event| {
        let (kind, value) = decode_event(&event.data).expect("it is well-formed");
        format!("{kind:?} {}={}", event.topic.escape_ascii(), value.escape_ascii())
    });
    events.collect()
}

#[test]
fn each_change_has_one_event_and_other_commands_have_none() {
    let mut store = Store::new();
    put(&mut store, b"k", b"");
    put_for(&mut store, b"n", b"4", 1000);
    store.apply(&Command::Increment { key: b"n", delta: 1 }.encode()).expect("it is a number");
    assert!(put_expecting(&mut store, (b"k", b"refused"), Some(7)).is_err());
    assert!(delete(&mut store, b"k") && !delete(&mut store, b"k"));
    assert_eq!(take(&mut store), ["Put k=", "Put n=4", "Put n=5", "Delete k="]);

    put_for(&mut store, b"deleted", b"v", 1000);
    put_for(&mut store, b"replaced", b"v", 1000);
    store.take_events();
    store.advance_ms(1000);
    assert!(!delete(&mut store, b"deleted"));
    put(&mut store, b"replaced", b"w");
    run_for(&mut store, 100_000);
    let events = ["Expire deleted=", "Expire replaced=", "Put replaced=w", "Expire n="];
    assert_eq!(take(&mut store), events);
}

#[test]
fn a_write_that_fails_leaves_the_expiry_to_the_wake() {
    let mut store = Store::new();
    let version = put_for(&mut store, b"k", b"v", 1000);
    store.advance_ms(1000);
    assert!(put_expecting(&mut store, (b"k", b"refused"), Some(version)).is_err());
    assert_eq!(take(&mut store), ["Put k=v"]);
    run_for(&mut store, 0);
    assert_eq!(take(&mut store), ["Expire k="]);
}

#[test]
fn the_empty_key_has_its_expiry_although_it_has_no_pointer() {
    let mut store = Store::new();
    put_for(&mut store, b"", b"v", 1000);
    store.advance_ms(1000);
    put(&mut store, b"", b"w");
    run_for(&mut store, 100_000);
    assert_eq!(take(&mut store), ["Put =v", "Expire =", "Put =w"]);
}

#[test]
fn other_data_is_no_event() {
    for data in [&[][..], &[0], &[2, 0], &[3, 0], &[4]] {
        assert_eq!(decode_event(data), None);
    }
}

#[test]
fn a_copy_that_follows_the_events_equals_the_store() {
    for seed in 0..20 {
        let (mut store, mut random) = (Store::new(), Random::from_seed([seed; 32]));
        store.set_fuel_limit(50_000);
        let mut copy = BTreeMap::new();
        for step in 0..1000_u16 {
            let (key, value) = ([random.below(12) as u8], step.to_be_bytes());
            let longest_ms = [300, 5_000, 200_000][random.below(3) as usize];
            match random.below(5) {
                0 => _ = delete(&mut store, &key),
                1 => _ = put(&mut store, &key, &value),
                _ => _ = put_for(&mut store, &key, &value, 1 + random.below(longest_ms)),
            }
            let longest_pause = if step % 50 == 0 { 800 } else { 3 };
            run_for(&mut store, 250 * random.below(longest_pause));
            for event in store.take_events() {
                match decode_event(&event.data).expect("it is well-formed") {
                    (EventKind::Put, value) => _ = copy.insert(event.topic, value.to_vec()),
                    _ => assert!(copy.remove(&event.topic).is_some(), "seed {seed}, step {step}"),
                }
            }
            assert!(keys(&mut store).iter().eq(copy.keys()), "seed {seed}, step {step}");
            assert_eq!(get(&mut store, &key).map(|found| found.1).as_ref(), copy.get(&key[..]));
        }
    }
}
