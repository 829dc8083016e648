//! The locks' guarantees, tested without a node.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_plugin_lock::Locks;
use raft_kv_plugin_lock::protocol::{
    Answer, Change, Command, Lease, MAX_NAME_LEN, MAX_TTL_MS, Query, failure,
};
use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{Failure, Random, Typed, codes};

type Host = TestHost<Typed<Locks>>;

/// Makes a lock's name the routing key, if it can be one.
fn route(host: &mut Host, lock: &str) {
    if !lock.is_empty() {
        host.set_key(lock);
    }
}

fn acquire(host: &mut Host, lock: &str, owner: &str, ttl_ms: u64) -> Result<Lease, Failure> {
    route(host, lock);
    let (lock, owner) = (lock.to_owned(), owner.to_owned());
    let lease = host.send(&Command::Acquire { lock, owner, ttl_ms })?;
    Ok(lease.expect("an acquisition answers with the lease"))
}

fn renew(host: &mut Host, lock: &str, token: u64, ttl_ms: u64) -> Result<Lease, Failure> {
    let lease = host.send(&Command::Renew { lock: lock.to_owned(), token, ttl_ms })?;
    Ok(lease.expect("a renewal answers with the lease"))
}

fn release(host: &mut Host, lock: &str, token: u64) -> Result<(), Failure> {
    let reply = host.send(&Command::Release { lock: lock.to_owned(), token })?;
    assert_eq!(reply, None);
    Ok(())
}

fn holder(host: &mut Host, lock: &str) -> Option<Lease> {
    route(host, lock);
    match host.ask(&Query::Holder { lock: lock.to_owned() }).expect("one can ask") {
        Answer::Holder { holder } => holder,
        Answer::Held { .. } => panic!("the answer to another question"),
    }
}

/// The names on one page, sorted, and the cursor.
fn held(host: &mut Host, after: Option<u64>, limit: usize) -> (Vec<String>, Option<u64>) {
    match host.ask(&Query::Held { after, limit }).expect("one can ask") {
        Answer::Held { held, after } => {
            let mut names: Vec<String> = held.into_iter().map(|held| held.lock).collect();
            names.sort();
            (names, after)
        }
        Answer::Holder { .. } => panic!("the answer to another question"),
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, Failure>) -> u32 {
    result.expect_err("it is refused").code
}

#[test]
fn a_lock_is_held_by_one_until_it_is_given_back() {
    let mut host = Host::new();
    let lease = acquire(&mut host, "door", "ann", 1_000).expect("nobody holds it");
    assert_eq!(lease, Lease { owner: "ann".to_owned(), token: 1, expires_ms: 1_000 });
    assert_eq!(holder(&mut host, "door"), Some(lease));
    let refused = acquire(&mut host, "door", "bob", 1_000).unwrap_err();
    assert_eq!(refused, Failure::new(failure::HELD, "ann holds the lock `door` until 1000"));
    assert_eq!(code(acquire(&mut host, "door", "ann", 1_000)), failure::HELD);
    release(&mut host, "door", 1).expect("ann holds it");
    assert_eq!(holder(&mut host, "door"), None);
    assert_eq!(code(release(&mut host, "door", 1)), failure::NOT_HELD);
    assert_eq!(acquire(&mut host, "door", "bob", 1_000).expect("it is free").token, 2);
}

#[test]
fn a_lease_ends_at_its_time_and_not_before() {
    let mut host = Host::new();
    host.set_time_ms(5_000);
    acquire(&mut host, "door", "ann", 1_000).expect("nobody holds it");
    host.set_time_ms(5_999);
    assert_eq!(code(acquire(&mut host, "door", "bob", 1)), failure::HELD);
    host.set_time_ms(6_000);
    assert_eq!(holder(&mut host, "door"), None);
    assert_eq!(code(renew(&mut host, "door", 1, 1_000)), failure::NOT_HELD);
    assert_eq!(acquire(&mut host, "door", "bob", 1).expect("it has ended").token, 2);
}

#[test]
fn the_holder_of_an_ended_lease_cannot_touch_the_next_one() {
    let mut host = Host::new();
    let old = acquire(&mut host, "door", "ann", 10).expect("nobody holds it");
    host.advance_ms(10);
    let new = acquire(&mut host, "door", "bob", 10).expect("it has ended");
    assert_eq!(code(renew(&mut host, "door", old.token, 99)), failure::NOT_HELD);
    assert_eq!(code(release(&mut host, "door", old.token)), failure::NOT_HELD);
    assert_eq!(holder(&mut host, "door"), Some(new));
}

#[test]
fn a_renewed_lease_keeps_its_token() {
    let mut host = Host::new();
    acquire(&mut host, "door", "ann", 100).expect("nobody holds it");
    host.advance_ms(50);
    let renewed = renew(&mut host, "door", 1, 100).expect("it is held");
    assert_eq!(renewed, Lease { owner: "ann".to_owned(), token: 1, expires_ms: 150 });
    host.advance_ms(99);
    assert_eq!(holder(&mut host, "door"), Some(renewed));
    assert_eq!(renew(&mut host, "door", 1, 1).expect("it is held").expires_ms, 150);
    host.advance_ms(1);
    assert_eq!(holder(&mut host, "door"), None);
}

#[test]
fn held_walks_no_tombstones() {
    let mut host = Host::new();
    for lock in ["a", "b", "c"] {
        acquire(&mut host, lock, "ann", 10).expect("it is free");
    }
    let before = host.stored().clone();
    release(&mut host, "a", 1).expect("it is held");
    // The deleted rows stand in for their tombstones: a scan would find them.
    for (key, value) in before {
        host.stored().entry(key).or_insert(value);
    }
    assert_eq!(held(&mut host, None, 9).0, ["b", "c"]);
}

#[test]
fn changes_between_pages_hide_no_held_lock() {
    let mut host = Host::new();
    for lock in ["a", "b", "c", "d"] {
        acquire(&mut host, lock, "ann", 10).expect("it is free");
    }
    let (mut names, after) = held(&mut host, None, 2);
    renew(&mut host, "b", 2, 20).expect("it is held");
    release(&mut host, "a", 1).expect("it is held");
    names.extend(held(&mut host, after, 9).0);
    names.sort();
    names.dedup();
    assert_eq!(names, ["b", "c", "d"]);
}

#[test]
fn held_locks_come_in_pages() {
    let mut host = Host::new();
    for lock in ["c", "a", "b", "ended"] {
        acquire(&mut host, lock, "ann", if lock == "ended" { 1 } else { 10 }).expect("it is free");
    }
    host.advance_ms(1);
    assert_eq!(held(&mut host, None, 100).0, ["a", "b", "c"]);
    let (names, after) = held(&mut host, None, 2);
    assert_eq!(names, ["a", "b"]);
    assert_eq!(held(&mut host, after, 2), (vec!["c".to_owned()], None));
    assert_eq!(host.query(br#"{"op":"held","limit":0}"#), Ok(br#"{"held":[],"after":4}"#.to_vec()));
}

#[test]
fn a_person_can_type_it() {
    let mut host = Host::new();
    route(&mut host, "door");
    assert_eq!(
        host.apply(br#"{"op": "acquire", "lock": "door", "owner": "ann", "ttl_ms": 1000}"#),
        Ok(br#"{"owner":"ann","token":1,"expires_ms":1000}"#.to_vec())
    );
    assert_eq!(
        host.query(br#"{"op": "holder", "lock": "door"}"#),
        Ok(br#"{"holder":{"owner":"ann","token":1,"expires_ms":1000}}"#.to_vec())
    );
    assert_eq!(
        host.apply(br#"{"op": "release", "lock": "door", "token": 1}"#),
        Ok(b"null".to_vec())
    );
    assert_eq!(code(host.apply(br#"{"op": "release", "lock": "door"}"#)), codes::MALFORMED);
}

#[test]
fn what_is_out_of_range_is_refused() {
    let mut host = Host::new();
    let long = "n".repeat(MAX_NAME_LEN + 1);
    for (lock, owner, ttl_ms) in [
        ("", "ann", 1),
        (long.as_str(), "ann", 1),
        ("door", "", 1),
        ("door", long.as_str(), 1),
        ("door", "ann", 0),
        ("door", "ann", MAX_TTL_MS + 1),
    ] {
        assert_eq!(code(acquire(&mut host, lock, owner, ttl_ms)), failure::OUT_OF_RANGE);
    }
    assert!(host.stored().is_empty());
    acquire(&mut host, &long[1..], &long[1..], MAX_TTL_MS).expect("that is within the range");
}

#[test]
fn ended_leases_do_not_stay() {
    let mut host = Host::new();
    for number in 0..100 {
        acquire(&mut host, &format!("lock-{number}"), "ann", 1).expect("it is free");
    }
    host.run_for_ms(1).expect("wakes succeed");
    assert_eq!(host.stored().len(), 3, "the agenda's beginning and the two counters");
    assert_eq!(host.wake_time_ms(), None);
}

/// Random commands: each lock's holder matches a model, and tokens increase.
#[test]
fn a_lock_never_has_two_holders_and_tokens_go_up() {
    for seed in 0..20 {
        let mut random = Random::from_seed([seed; 32]);
        let mut host = Host::new();
        let mut model = BTreeMap::<String, Lease>::new();
        let mut tokens = BTreeSet::from([0]);
        for _ in 0..300 {
            host.advance_ms(random.below(20));
            if random.below(3) == 0 {
                host.wake().expect("a wake succeeds, early or late");
            }
            let now = host.time_ms();
            model.retain(|_, lease| lease.expires_ms > now);
            let lock = ["a", "b", "c"][random.below(3) as usize].to_owned();
            let token = random.below(tokens.len() as u64 + 1);
            let ttl_ms = random.below(60) + 1;
            let holds = model.get(&lock).is_some_and(|lease| lease.token == token);
            match random.below(4) {
                0 | 1 => {
                    let result = acquire(&mut host, &lock, "x", ttl_ms);
                    assert_eq!(result.is_ok(), !model.contains_key(&lock));
                    if let Ok(lease) = result {
                        assert!(Some(&lease.token) > tokens.last(), "tokens go up");
                        tokens.insert(lease.token);
                        model.insert(lock, lease);
                    }
                }
                2 => {
                    let result = renew(&mut host, &lock, token, ttl_ms);
                    assert_eq!(result.is_ok(), holds);
                    result.map(|lease| model.insert(lock, lease)).ok();
                }
                _ => {
                    assert_eq!(release(&mut host, &lock, token).is_ok(), holds);
                    model.retain(|name, _| !(holds && *name == lock));
                }
            }
            assert_eq!(held(&mut host, None, 9).0, model.keys().cloned().collect::<Vec<_>>());
            for (lock, lease) in &model {
                assert_eq!(holder(&mut host, lock).as_ref(), Some(lease));
            }
        }
    }
}

#[test]
fn tokens_of_leases_that_a_restore_has_lost_do_not_come_again() {
    let (mut host, mut highest) = (Host::new(), 0);
    for _ in 0..3 {
        for lock in ["a", "b"] {
            let token = acquire(&mut host, lock, "ann", 10).expect("it is free").token;
            assert!(token > highest, "{token} after {highest}");
            highest = token;
        }
        host.stored().clear();
        host.begin_generation();
    }
}

#[test]
fn renewals_add_no_rows() {
    let mut host = Host::new();
    let token = acquire(&mut host, "a", "ann", MAX_TTL_MS).expect("it is free").token;
    let rows = host.stored().len();
    for _ in 0..100 {
        host.advance_ms(1000);
        renew(&mut host, "a", token, MAX_TTL_MS).expect("it is held");
    }
    assert_eq!(host.stored().len(), rows);
}

#[test]
fn each_lease_has_one_event_for_its_beginning_and_one_for_its_end() {
    let mut host = Host::new();
    let ann = acquire(&mut host, "door", "ann", 10).expect("it is free");
    let renewed = renew(&mut host, "door", ann.token, 20).expect("it is held");
    host.run_for_ms(30).expect("wakes succeed");
    let bob = acquire(&mut host, "door", "bob", 10).expect("it is free");
    // This acquisition overtakes the wake.
    host.advance_ms(15);
    let cy = acquire(&mut host, "door", "cy", 10).expect("it has ended");
    release(&mut host, "door", cy.token).expect("it is held");
    host.run_for_ms(100).expect("wakes succeed");
    let events = host.take_events();
    assert!(events.iter().all(|event| event.topic == b"door"));
    assert_eq!(events[1].data, br#"{"event":"expired","owner":"ann","token":1,"expires_ms":20}"#);
    let seen: Vec<(u64, Change)> =
        events.iter().map(|event| (event.place.time_ms, event.decode())).collect();
    let expected = [
        (0, Change::Acquired(ann)),
        (20, Change::Expired(renewed)),
        (30, Change::Acquired(bob.clone())),
        (45, Change::Expired(bob)),
        (45, Change::Acquired(cy.clone())),
        (45, Change::Released(cy)),
    ];
    assert_eq!(seen, expected);
}
