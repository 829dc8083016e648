//! Values with a TTL: their expiry and removal.

use std::collections::BTreeSet;

use crate::common::{
    ALL, Store, activate, delete, entry, get, keys, put, put_command, put_expecting, put_for,
    run_for, scan_page,
};
use raft_kv_plugin_kv::protocol::{
    Command, Put, Query, Scan, ScanPage, decode_expiring, decode_get, failure, version,
};
use raft_kv_sdk::MAX_KEY_LEN;

const SECOND: u64 = 1_000;

fn ttl_of(store: &mut Store, key: &[u8]) -> Option<u64> {
    let response = store.query(&Query::Get { key }.encode()).expect("a get succeeds");
    decode_get(&response).expect("it is well-formed").expect("the key is there").ttl_ms
}

fn is_expiring(store: &mut Store, until_ms: u64) -> bool {
    let response = store.query(&Query::Expiring { until_ms }.encode()).expect("it succeeds");
    decode_expiring(&response).expect("it is well-formed")
}

#[test]
fn a_value_is_there_until_its_time_is_over_and_not_a_millisecond_longer() {
    let mut store = Store::new();
    store.set_time_ms(5 * SECOND);
    let version = put_for(&mut store, b"k", b"v", SECOND);
    assert_eq!(version & (1 << 63), 0);
    assert_eq!(get(&mut store, b"k"), Some((version, b"v".to_vec())));
    assert_eq!(ttl_of(&mut store, b"k"), Some(SECOND));
    store.advance_ms(SECOND - 1);
    assert_eq!(get(&mut store, b"k"), Some((version, b"v".to_vec())));
    assert_eq!(ttl_of(&mut store, b"k"), Some(1));
    assert_eq!(keys(&mut store), [b"k"]);
    store.advance_ms(1);
    assert_eq!(get(&mut store, b"k"), None);
    assert!(keys(&mut store).is_empty());
    assert!(!delete(&mut store, b"k"), "it did not exist any more");
}

#[test]
fn a_scan_has_the_ttls_of_its_rows_only_on_request() {
    let mut store = Store::new();
    let versions = [put_for(&mut store, b"a", b"1", 5 * SECOND), put(&mut store, b"b", b"2")];
    put_for(&mut store, b"c", b"3", SECOND);
    store.advance_ms(2 * SECOND);
    for (query, ttl_ms) in [(Query::ScanWithTtls(ALL), Some(3 * SECOND)), (Query::Scan(ALL), None)]
    {
        let response = store.query(&query.encode()).expect("a scan succeeds");
        let rows = ScanPage::decode(&response).expect("it is well-formed").rows();
        let rows =
            rows.map(|row| (&response[row.key], &response[row.value], row.version, row.ttl_ms));
        assert_eq!(
            Vec::from_iter(rows),
            [
                (&b"a"[..], &b"1"[..], versions[0], ttl_ms),
                (&b"b"[..], &b"2"[..], versions[1], None)
            ]
        );
    }
}

#[test]
fn a_value_that_is_over_counts_as_absent_for_comparisons() {
    let mut store = Store::new();
    let old = put_for(&mut store, b"k", b"v", SECOND);
    store.advance_ms(SECOND);
    let stale = put_expecting(&mut store, (b"k", b"w"), Some(old));
    assert_eq!(stale.map_err(|failure| failure.code), Err(failure::VERSION_MISMATCH));
    let fresh = put_expecting(&mut store, (b"k", b"w"), Some(version::NONE)).expect("it is absent");
    assert_eq!(get(&mut store, b"k"), Some((fresh, b"w".to_vec())));
}

#[test]
fn the_last_put_alone_decides_how_long_a_value_lives() {
    let mut store = Store::new();
    put_for(&mut store, b"k", b"short", SECOND);
    put(&mut store, b"k", b"for ever");
    assert_eq!(ttl_of(&mut store, b"k"), None);
    put_for(&mut store, b"l", b"short", SECOND);
    put_for(&mut store, b"l", b"long", 10 * SECOND);
    // A wake finds the entry of the value that was replaced.
    run_for(&mut store, 5 * SECOND);
    put_for(&mut store, b"m", b"", SECOND);
    assert_eq!(keys(&mut store), [b"k", b"l", b"m"]);
    store.advance_ms(5 * SECOND);
    assert_eq!(keys(&mut store), [b"k"]);
}

#[test]
fn a_put_can_keep_the_deadline_of_a_live_key_and_of_no_other() {
    let keep = |store: &mut Store, key: &[u8], expected: Option<u64>| {
        let put = Command::PutKeepingTtl { key, value: b"kept", expected };
        store.apply(&put.encode()).map(drop).map_err(|failure| failure.code)
    };
    let mut store = Store::new();
    let version = put_for(&mut store, b"live", b"v", SECOND);
    put_for(&mut store, b"over", b"v", 400);
    store.advance_ms(400);
    assert_eq!(keep(&mut store, b"live", Some(version)), Ok(()));
    assert_eq!(keep(&mut store, b"live", Some(version)), Err(failure::VERSION_MISMATCH));
    assert_eq!(ttl_of(&mut store, b"live"), Some(600));
    for key in [&b"over"[..], b"new"] {
        assert_eq!(keep(&mut store, key, None), Ok(()));
        assert_eq!(ttl_of(&mut store, key), None);
    }
    run_for(&mut store, 600);
    assert_eq!(Vec::from_iter(store.stored().keys().cloned()), [&b"new"[..], b"over"]);
}

#[test]
fn an_increment_sets_its_time_to_live_only_when_it_creates_the_key() {
    let count = |store: &mut Store, key: &[u8]| {
        let increment = Command::IncrementWithTtl { key, delta: 1, ttl_ms: SECOND };
        store.apply(&increment.encode()).expect("it is a number");
        (get(store, key).expect("it is there").1, ttl_of(store, key))
    };
    let mut store = Store::new();
    for _ in 0..2 {
        assert_eq!(count(&mut store, b"window"), (b"1".to_vec(), Some(SECOND)));
        store.advance_ms(SECOND - 1);
        assert_eq!(count(&mut store, b"window"), (b"2".to_vec(), Some(1)));
        store.advance_ms(1);
    }
    run_for(&mut store, 0);
    assert!(store.stored().is_empty());
    put(&mut store, b"lasting", b"5");
    assert_eq!(count(&mut store, b"lasting"), (b"6".to_vec(), None));
}

#[test]
fn a_time_to_live_without_end_is_no_overflow() {
    let mut store = Store::new();
    store.set_time_ms(SECOND);
    put_for(&mut store, b"k", b"v", u64::MAX);
    store.advance_ms(1_000_000 * SECOND);
    assert!(get(&mut store, b"k").is_some());
    assert!(is_expiring(&mut store, u64::MAX));
    put_for(&mut store, b"l", b"v", 1);
    assert!(get(&mut store, b"k").is_some());
}

#[test]
fn close_deadlines_share_a_wake_and_a_distant_one_costs_few() {
    let mut store = Store::new();
    for number in 1..=20_u8 {
        put_for(&mut store, &[b'k', number], b"v", SECOND + u64::from(number));
    }
    put_for(&mut store, b"distant", b"v", 9_999 * SECOND);
    put_for(&mut store, b"never", b"v", u64::MAX);
    let mut wakes = Vec::new();
    while let Some(time_ms) = store.wake_time_ms() {
        let ahead_ms = time_ms - store.time_ms();
        run_for(&mut store, ahead_ms);
        wakes.push((time_ms, store.stored().len()));
    }
    assert_eq!(wakes, [(1_250, 6), (60 * SECOND, 6), (9_999 * SECOND, 3), (10_020 * SECOND, 3)]);
}

#[test]
fn a_wake_is_bounded_by_rows_bytes_and_fuel_and_removes_at_least_one_value() {
    for (key_len, value_len, fuel, removed) in [
        (2, 1, 100_000_000, 493),
        (2, 1, 100_000, 4),
        (2, 1, 1, 1),
        (1 << 16, 1, 100_000_000, 1),
        (2, 8 << 20, 100_000_000, 1),
    ] {
        let mut store = Store::new();
        store.set_fuel_limit(fuel);
        for number in 0..removed + 2_u16 {
            let key = number.to_be_bytes().repeat(key_len / 2);
            put_for(&mut store, &key, &vec![0; value_len], SECOND);
        }
        store.advance_ms(SECOND);
        store.wake().expect("a wake succeeds");
        assert_eq!(store.stored().len(), 7, "{key_len} and {value_len} bytes, {fuel} fuel");
        run_for(&mut store, 0);
        assert!(store.stored().is_empty());
    }
}

/// In a real store, removals leave tombstones, which scans must skip until compaction.
#[test]
fn no_wake_passes_what_those_before_it_removed_however_many_end_at_once() {
    let mut store = Store::new();
    for number in 0..400_u16 {
        put_for(&mut store, &number.to_be_bytes(), b"v", SECOND);
    }
    store.advance_ms(2 * SECOND);
    let (mut marks, mut passed) = (BTreeSet::<Vec<u8>>::new(), 0);
    store.set_fuel_limit(100_000);
    for _ in 0..100 {
        let next = match store.stored().get(&entry(u64::MAX, b"")) {
            Some(stored) => {
                let (time, key) = stored[16..].split_first_chunk().expect("a time");
                entry(u64::from_le_bytes(*time), &key[16..])
            }
            None => entry(0, b""),
        };
        passed += marks.range(next..entry(2 * SECOND + 1, b"")).count();
        let before: Vec<Vec<u8>> = store.stored().keys().cloned().collect();
        store.wake().expect("a wake succeeds");
        marks.extend(before.into_iter().filter(|key| !store.stored().contains_key(key)));
    }
    assert!(store.stored().is_empty());
    assert_eq!(passed, 0);
}

#[test]
fn any_number_of_users_values_in_the_index_does_not_hold_it_up() {
    let mut store = Store::new();
    store.set_fuel_limit(1);
    // More rows than one wake checks, then a key too short for an entry, then many with one
    // deadline.
    for number in 0..64 {
        put(&mut store, &entry(0, &[number]), b"mine");
    }
    put(&mut store, &[&[0xff; 8][..], &[0, 0, 0, 0, 0, 0, 1]].concat(), b"mine");
    for number in 0..200 {
        put(&mut store, &entry(SECOND, &[number]), b"mine");
    }
    put_for(&mut store, b"k", b"v", 2 * SECOND);
    activate(&mut store);
    run_for(&mut store, 100 * SECOND);
    assert!(!store.stored().contains_key(&b"k"[..]));
    assert_eq!(keys(&mut store).len(), 265, "all of the user's are there");
}

#[test]
fn progress_of_a_time_that_was_set_back_does_not_count() {
    let mut store = Store::new();
    store.set_time_ms(SECOND);
    let ahead = [&(1_u64 | 1 << 63).to_le_bytes()[..], &(9 * SECOND).to_le_bytes()].concat();
    store.stored().insert(entry(u64::MAX, b""), ahead);
    assert!(keys(&mut store).is_empty());
    put_for(&mut store, b"early", b"", SECOND);
    run_for(&mut store, SECOND);
    assert!(!store.stored().contains_key(&b"early"[..]));
}

#[test]
fn a_users_value_where_progress_is_kept_stays() {
    let mut store = Store::new();
    let key = entry(u64::MAX, b"");
    put(&mut store, &key, b"mine");
    put_for(&mut store, b"k", b"v", SECOND);
    store.set_fuel_limit(1);
    for number in 0..20 {
        put_for(&mut store, &[number], b"v", u64::from(1 + number % 3) * SECOND);
    }
    run_for(&mut store, 3 * SECOND);
    assert_eq!((store.stored().len(), store.wake_time_ms()), (1, None));
    assert_eq!(get(&mut store, &key).map(|(_, value)| value), Some(b"mine".to_vec()));
    assert!(delete(&mut store, &key));
    put_for(&mut store, b"x", b"", SECOND);
    assert_eq!(get(&mut store, &key), None);
    assert!(!delete(&mut store, &key), "it is no value of anybody's");
}

#[test]
fn a_scan_passes_any_number_of_values_that_are_over() {
    let mut store = Store::new();
    for number in 0..5_000_u32 {
        put_for(&mut store, &[&b"k"[..], &number.to_be_bytes()].concat(), b"v", SECOND);
    }
    put(&mut store, b"last", b"v");
    store.advance_ms(2 * SECOND);
    let (mut after, mut pages) = (Vec::new(), 0);
    let found = loop {
        let after_key = (!after.is_empty()).then_some(&after[..]);
        let scan = Scan { after: after_key, max_rows: 1, ..ALL };
        let response = store.query(&Query::Scan(scan).encode()).expect("a scan succeeds");
        let page = ScanPage::decode(&response).expect("it is well-formed");
        pages += 1;
        if let Some(row) = page.rows().next() {
            break response[row.key].to_vec();
        }
        assert!(page.more() && page.last_key() > &after[..], "no progress at {after:?}");
        after = page.last_key().to_vec();
    };
    assert_eq!(found, b"last");
    assert!((5..10).contains(&pages), "{pages} pages");
}

#[test]
fn a_delete_takes_the_entry_along() {
    let mut store = Store::new();
    put_for(&mut store, b"k", b"v", SECOND);
    assert!(delete(&mut store, b"k"));
    assert!(store.stored().is_empty());
    put_for(&mut store, b"k", b"v", SECOND);
    store.advance_ms(SECOND);
    assert!(!delete(&mut store, b"k"));
    assert!(store.stored().is_empty());
}

#[test]
fn a_user_may_have_the_very_keys_of_the_index() {
    let mut store = Store::new();
    let key = entry(SECOND, b"k");
    // The user's key collides with an entry: put before and after it, with and without a TTL.
    let before = put(&mut store, &key, b"mine");
    put_for(&mut store, b"k", b"v", SECOND);
    assert_eq!(get(&mut store, &key), Some((before, b"mine".to_vec())));
    let after = put(&mut store, &key, b"mine still");
    assert_eq!(get(&mut store, &key), Some((after, b"mine still".to_vec())));
    assert_eq!(keys(&mut store), [b"k".to_vec(), key.clone()]);
    assert!(is_expiring(&mut store, SECOND), "the entry is there all the same");
    let own = put_for(&mut store, &key, b"for a while", 3 * SECOND);
    assert_eq!(ttl_of(&mut store, &key), Some(3 * SECOND));
    assert_eq!(get(&mut store, &key), Some((own, b"for a while".to_vec())));
    store.advance_ms(SECOND);
    run_for(&mut store, 0);
    assert!(!store.stored().contains_key(&b"k"[..]), "removed by its entry");
    assert_eq!(get(&mut store, &key), Some((own, b"for a while".to_vec())));
    store.advance_ms(2 * SECOND);
    assert_eq!(get(&mut store, &key), None);
    run_for(&mut store, 0);
    assert!(!store.stored().contains_key(&key));
}

#[test]
fn deleting_a_users_key_of_the_index_leaves_the_entry_and_the_other_way_round() {
    let mut store = Store::new();
    let key = entry(SECOND, b"k");
    put_for(&mut store, b"k", b"v", SECOND);
    assert!(!delete(&mut store, &key), "an entry is no value");
    assert_eq!(get(&mut store, &key), None);
    put(&mut store, &key, b"mine");
    assert!(delete(&mut store, &key));
    assert!(!delete(&mut store, &key));
    assert!(is_expiring(&mut store, SECOND));
    let absent = put_expecting(&mut store, (&key, b"mine"), Some(version::NONE));
    assert!(absent.is_ok(), "{absent:?}");
    assert!(delete(&mut store, b"k"));
    assert!(!is_expiring(&mut store, SECOND));
    assert_eq!(keys(&mut store), [key]);
}

#[test]
fn values_of_version_0_1_0_that_look_like_entries_are_values() {
    let mut store = Store::new();
    let key = entry(SECOND, b"k");
    let stored = [&version::pack(9, 1).expect("it fits").to_le_bytes()[..], b"old"].concat();
    store.stored().insert(key.clone(), stored);
    store.advance_ms(2 * SECOND);
    activate(&mut store);
    put_for(&mut store, b"x", b"", SECOND);
    assert_eq!(get(&mut store, &key).map(|(_, value)| value), Some(b"old".to_vec()));
    assert!(!is_expiring(&mut store, 2 * SECOND + 1));
    assert!(is_expiring(&mut store, 3 * SECOND));
}

#[test]
fn scans_show_neither_entries_nor_what_is_over() {
    let mut store = Store::new();
    for key in [b"a", b"b", b"c", b"d"] {
        put_for(&mut store, key, b"v", if key == b"b" { SECOND } else { 9 * SECOND });
    }
    put(&mut store, &[0xff; 9], b"last");
    store.advance_ms(SECOND);
    let all = [b"a".to_vec(), b"c".to_vec(), b"d".to_vec(), vec![0xff; 9]];
    assert_eq!(scan_page(&mut store, ALL), (all.to_vec(), false));
    let two = Scan { max_rows: 2, ..ALL };
    assert_eq!(scan_page(&mut store, two), (all[..2].to_vec(), true));
    let rest = Scan { after: Some(b"d"), max_rows: 1, ..ALL };
    assert_eq!(
        scan_page(&mut store, rest),
        (all[3..].to_vec(), false),
        "entries are no more to come"
    );
    let prefix = Scan { prefix: &[0xff; 8], ..ALL };
    assert_eq!(scan_page(&mut store, prefix), (all[3..].to_vec(), false));
}

#[test]
fn what_is_going_to_end_is_known_ahead() {
    let mut store = Store::new();
    store.set_time_ms(5 * SECOND);
    assert!(!is_expiring(&mut store, u64::MAX));
    put_for(&mut store, b"k", b"v", SECOND);
    assert!(!is_expiring(&mut store, 6 * SECOND - 1));
    assert!(is_expiring(&mut store, 6 * SECOND));
    store.advance_ms(SECOND);
    assert!(!is_expiring(&mut store, u64::MAX), "it is over already");
}

#[test]
fn a_failed_put_leaves_nothing_in_the_index() {
    let mut store = Store::new();
    put(&mut store, b"k", b"v");
    let put = Put { key: b"k", value: b"w", expected: Some(1), ttl_ms: Some(SECOND) };
    assert!(store.apply(&Command::Put(put).encode()).is_err());
    assert_eq!(store.stored().len(), 1);
    let long = vec![b'k'; MAX_KEY_LEN - 15];
    let put = Put { key: &long, value: b"w", expected: None, ttl_ms: Some(SECOND) };
    let refused = store.apply(&Command::Put(put).encode());
    assert_eq!(refused.map_err(|failure| failure.code), Err(failure::MALFORMED));
    assert_eq!(store.stored().len(), 1);
    put_for(&mut store, &long[1..], b"w", SECOND);
    assert_eq!(store.stored().len(), 5);
    run_for(&mut store, SECOND);
    assert_eq!(store.stored().len(), 1, "a key that is too long for a topic expires too");
}

#[test]
fn a_put_without_a_time_to_live_stores_what_it_always_did() {
    let mut store = Store::new();
    let version = put(&mut store, b"k", b"value");
    let stored = [&version.to_le_bytes()[..], b"value"].concat();
    assert_eq!(store.stored().get(&b"k"[..]), Some(&stored));
    assert_eq!(store.query(&Query::Get { key: b"k" }.encode()), Ok(stored));
    assert_eq!(put_command(b"k", b"v", None), b"\x01\0\x01\0\0\0kv");
}
