//! The default plugin's protocol and state machine, and the SDK's keys.

use std::cmp::Reverse;

use raft_kv_plugin_kv::{
    KeyValue,
    protocol::{
        self, Atomic, AtomicOperation, AtomicOutcome, Command, Compare, Condition, Put, Query,
        Scan, ScanPage,
    },
};
use raft_kv_sdk::{
    storage::{Key, KeyBytes},
    testing::TestHost,
};

use crate::{
    Seeds,
    input::{check_round_trip, joined, parts},
};

/// A request has one encoding only.
pub(crate) fn request(input: &[u8]) {
    if let Ok(command) = Command::decode(input) {
        assert_eq!(command.encode(), input);
        assert_eq!(command.encoded_len(), input.len());
        if let Command::Atomic(atomic) = command {
            assert!(atomic.compares().count() + atomic.operations().count() < input.len());
        }
    }
    if let Ok(query) = Query::decode(input) {
        assert_eq!(query.encode(), input);
        assert_eq!(query.encoded_len(), input.len());
    }
}

pub(crate) fn request_seeds() -> Seeds {
    let key: &[u8] = b"key";
    let put = Put { key, value: b"1", expected: None, ttl_ms: None };
    let increment = Command::Increment { key, delta: 1 };
    let (mut compares, mut operations) = (Vec::new(), Vec::new());
    Atomic::push_compare(&mut compares, &Compare { key, condition: Condition::Exists });
    Atomic::push_operation(&mut operations, &AtomicOperation::Write(increment));
    Atomic::push_operation(&mut operations, &AtomicOperation::Get { key });
    let atomic = Atomic::new(&compares, &operations).expect("the encoders made both");
    let scan = Scan { prefix: b"k", after: Some(b"k".as_slice()), max_rows: 9, max_bytes: 99 };
    vec![
        Command::Put(put).encode(),
        Command::Put(Put { key: b"key2", expected: Some(0), ttl_ms: Some(3), ..put }).encode(),
        increment.encode(),
        Command::Atomic(atomic).encode(),
        Query::Get { key }.encode(),
        Query::Scan(scan).encode(),
        Query::ScanWithTtls(scan).encode(),
        Query::Expiring { until_ms: 9 }.encode(),
        Command::Delete { key, expected: Some(1) }.encode(),
        Command::Delete { key, expected: None }.encode(),
        Command::IncrementWithTtl { key, delta: 1, ttl_ms: 2 }.encode(),
        Command::PutKeepingTtl { key, value: b"1", expected: None }.encode(),
    ]
}

/// Any plugin may call itself `kv`: the node slices its responses by the ranges that are decoded.
pub(crate) fn response(input: &[u8]) {
    assert_eq!(protocol::decode_put(input).is_ok(), input.len() == 8);
    assert_eq!(protocol::decode_increment(input).is_ok(), input.len() == 16);
    assert_eq!(protocol::decode_delete(input).is_ok(), matches!(input, [0 | 1]));
    assert_eq!(protocol::decode_expiring(input).is_ok(), matches!(input, [0 | 1]));
    let mut ranges = Vec::new();
    if let Ok(Some(found)) = protocol::decode_get(input) {
        ranges.push(found.value);
    }
    if let Ok(AtomicOutcome::Held(responses)) = protocol::decode_atomic(input) {
        ranges.extend(responses);
    }
    if let Ok(page) = ScanPage::decode(input) {
        assert!(page.last_key().len() < input.len());
        ranges.extend(page.rows().flat_map(|row| [row.key, row.value]));
    }
    assert!(ranges.into_iter().all(|range| input.get(range).is_some()), "a range lies outside");
}

pub(crate) fn response_seeds() -> Seeds {
    let mut store = TestHost::<KeyValue>::new();
    request_seeds().iter().filter_map(|request| answer(&mut store, request)).collect()
}

/// The parts are requests to one store, a millisecond apart.
pub(crate) fn machine(input: &[u8]) {
    let mut store = TestHost::<KeyValue>::new();
    for request in parts(input) {
        store.advance_ms(1);
        answer(&mut store, request);
    }
}

pub(crate) fn machine_seeds() -> Seeds {
    let requests = request_seeds();
    vec![joined(&requests.iter().map(Vec::as_slice).collect::<Vec<_>>())]
}

/// Runs a request, and checks that its response, if it succeeds, has the format of its kind.
fn answer(store: &mut TestHost<KeyValue>, request: &[u8]) -> Option<Vec<u8>> {
    let query = Query::decode(request);
    let response = if query.is_ok() { store.query(request) } else { store.apply(request) }.ok()?;
    let is_readable = match (query, Command::decode(request)) {
        (Ok(Query::Get { .. }), _) => protocol::decode_get(&response).is_ok(),
        (Ok(Query::Scan(_) | Query::ScanWithTtls(_)), _) => ScanPage::decode(&response).is_ok(),
        (Ok(Query::Expiring { .. }), _) => protocol::decode_expiring(&response).is_ok(),
        (_, Ok(Command::Put(_) | Command::PutKeepingTtl { .. })) => {
            protocol::decode_put(&response).is_ok()
        }
        (_, Ok(Command::Delete { .. })) => protocol::decode_delete(&response).is_ok(),
        (_, Ok(Command::Increment { .. } | Command::IncrementWithTtl { .. })) => {
            protocol::decode_increment(&response).is_ok()
        }
        (_, Ok(Command::Atomic(_))) => protocol::decode_atomic(&response).is_ok(),
        (Err(_), Err(_)) => false,
    };
    assert!(is_readable, "{request:?} is answered with {response:?}");
    Some(response)
}

type SampleKey = (String, Reverse<Vec<u8>>, i64, bool);

fn encoded(key: &impl KeyBytes) -> Vec<u8> {
    let mut bytes = Vec::new();
    key.encode_key(&mut bytes);
    bytes
}

pub(crate) fn sdk_key(input: &[u8]) {
    check_round_trip(input, |mut bytes| Some(encoded(&SampleKey::decode_key(&mut bytes)?)));
}

pub(crate) fn sdk_key_seeds() -> Seeds {
    let key: SampleKey = ("a\0b".to_owned(), Reverse(vec![0, 255]), -1, true);
    vec![encoded(&key)]
}
