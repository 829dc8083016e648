//! Puts with a TTL remove expired values when wakes fall behind.

use crate::common::{Store, entry, put, put_for};
use raft_kv_plugin_kv::protocol::{Atomic, AtomicOperation, Command, EventKind, Put};

const SECOND: u64 = 1_000;

fn take_expired(store: &mut Store) -> Vec<Vec<u8>> {
    let events = store.take_events().into_iter();
    events
        .filter(|event| event.data == [EventKind::Expire as u8])
        .map(|event| event.topic)
        .collect()
}

#[test]
fn puts_remove_what_is_over_a_few_at_a_time() {
    let mut store = Store::new();
    for number in 0..20_u8 {
        put_for(&mut store, &[b'k', number], b"v", SECOND + u64::from(number));
    }
    store.set_time_ms(2 * SECOND);
    put_for(&mut store, b"x", b"", SECOND);
    assert_eq!(store.stored().len(), 64, "a wake may still come");
    store.set_time_ms(4 * SECOND);
    put_for(&mut store, b"x", b"", SECOND);
    assert_eq!(store.stored().len(), 64 - 6);
    assert_eq!(take_expired(&mut store), [&b"x"[..], b"k\x00", b"k\x01"]);
    put(&mut store, b"y", b"");
    assert_eq!(store.stored().len(), 64 - 6 + 1, "a put without a TTL does not pay");
    for _ in 0..9 {
        put_for(&mut store, b"x", b"", SECOND);
    }
    let left: Vec<Vec<u8>> = store.stored().keys().cloned().collect();
    let (head, pointer) = (entry(u64::MAX, b""), entry(u64::MAX, b"x"));
    assert_eq!(left, [b"x".to_vec(), b"y".to_vec(), entry(5 * SECOND, b"x"), head, pointer]);
}

#[test]
fn rows_stay_bounded_if_the_only_wake_begins_a_census() {
    let mut store = Store::new();
    for number in 0..2000_u16 {
        store.advance_ms(100);
        put_for(&mut store, &number.to_be_bytes(), b"v", SECOND);
        if number == 700 {
            store.set_fuel_limit(1);
            store.wake().expect("a wake succeeds");
            store.set_fuel_limit(100_000_000);
        }
        assert!(store.stored().len() < 300, "after {number} puts");
    }
}

#[test]
fn a_command_removes_only_what_its_fuel_and_events_have_room_for() {
    for (fuel, key_len, puts, value_len, removed) in [
        (100_000_000, 1, 50, 1, 100),
        (100_000_000, 1, 1, 8 << 20, 2),
        (100_000_000, 1, 16_000, 1, 0),
        (1_000_000, 1, 1, 1, 0),
        (u64::MAX, 1 << 16, 64, 128 << 10, 8),
    ] {
        let mut store = Store::new();
        store.set_fuel_limit(fuel);
        (0..128).for_each(|key| _ = put_for(&mut store, &vec![key; key_len], b"v", SECOND));
        store.advance_ms(9 * SECOND);
        let (mut operations, value) = (Vec::new(), vec![0; value_len]);
        for _ in 0..puts {
            let put = Put { key: b"new", value: &value, expected: None, ttl_ms: Some(SECOND) };
            Atomic::push_operation(&mut operations, &AtomicOperation::Write(Command::Put(put)));
        }
        let atomic = Atomic::new(&[], &operations).expect("it is well-formed");
        store.apply(&Command::Atomic(atomic).encode()).expect("it succeeds");
        assert_eq!(take_expired(&mut store).len(), removed, "{puts} puts with {fuel} fuel");
    }
}
