//! A search by keys has to find the same changes as a walk through the history.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use prost::{Message, bytes::Bytes};
use raft_kv_plugin_etcd::{
    Etcd,
    protocol::{changes::*, *},
};
use raft_kv_sdk::testing::TestHost;

fn ask<C: Call>(host: &mut TestHost<Etcd>, call: &C) -> C::Answer {
    Answered::<C::Answer>::decode(&host.query(&call_bytes(call, 0)).unwrap()[..]).unwrap().answer
}

fn put(key: usize) -> Operation {
    let (key, value) = (format!("{key:02}").into(), vec![7; 3000].into());
    Operation::Put(PutRequest { key, value, ..Default::default() })
}

fn write(host: &mut TestHost<Etcd>, operations: Vec<Operation>) {
    host.apply(&Request::Txn(TxnRequest::of(operations)).to_bytes()).unwrap();
}

fn select(host: &mut TestHost<Etcd>, mut call: Select) -> (Vec<Position>, Vec<Event>) {
    let mut all = (Vec::new(), Vec::new());
    while call.from < call.until {
        let page = ask(host, &call);
        call.from = page.next.unwrap();
        call.positions.retain(|position| *position >= call.from);
        for (event, ordinal) in page.events.into_iter().zip(page.ordinals) {
            all.0.push(Position { revision: event.kv.mod_revision, ordinal });
            all.1.push(event);
        }
    }
    all
}

#[test]
fn a_search_finds_the_changes_of_a_walk_also_after_a_compaction() {
    let mut host = TestHost::new();
    for round in 0..200 {
        let (key, range_end) = ("30".into(), NO_END.into());
        let delete = Operation::Delete(DeleteRangeRequest { key, range_end, prev_kv: false });
        let mut operations = vec![put(round * 7 % 40)];
        operations.extend([delete, put(41)].into_iter().filter(|_| round % 9 == 0));
        write(&mut host, operations);
    }
    host.set_fuel_limit(1_000_000);
    let mut further_pages = 0;
    for floor in [1, 29, 30, 110] {
        host.apply(&Request::Compact(floor).to_bytes()).unwrap();
        host.run_for_ms(10_000).unwrap();
        for (key, end, last) in [("0", "\0", 201), ("25", "36", 150), ("41", "", 170)] {
            let mut interest = Interest::new(key.into(), end.into());
            interest.wants_previous = last > 150;
            let mut search =
                Locate::new(&interest, Position::start_of(floor), Position::after(last));
            let mut listed = Select::new(interest, Position::after(floor), search.until);
            let walked = select(&mut host, listed.clone());
            while !search.key.is_empty() {
                let page = ask(&mut host, &search);
                assert_eq!(page.from, listed.from);
                listed.positions.extend(page.positions);
                further_pages += usize::from(!page.next.is_empty());
                search.key = page.next;
            }
            listed.positions.sort();
            assert_eq!(listed.positions, walked.0);
            assert_eq!(walked.1.iter().any(|event| event.prev_kv.is_some()), last > 150);
            assert!(select(&mut host, listed) == walked);
        }
    }
    assert!(further_pages > 0);
}

#[test]
fn a_search_gives_up_on_a_key_with_many_changes_and_refuses_the_future() {
    let mut host = TestHost::new();
    (0..300).for_each(|_| write(&mut host, vec![put(1)]));
    host.set_fuel_limit(1_000_000);
    let interest = Interest::new("01".into(), Bytes::new());
    let until = |last| Locate::new(&interest, Position::start_of(1), Position::after(last));
    let found = ask(&mut host, &until(301));
    assert_eq!((found.from, found.positions), (Position::after(301), vec![]));
    assert_eq!(host.query(&call_bytes(&until(302), 0)).err(), Some(Refusal::FutureRevision.into()));
}
