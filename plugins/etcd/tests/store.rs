//! The behaviour that a comparison with etcd cannot show: pages, the sweep, outages and lost writes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "store/import.rs"]
mod import;
#[path = "store/jobs.rs"]
mod jobs;

use prost::{Message, bytes::Bytes};
use raft_kv_plugin_etcd::{Etcd, protocol::*};
use raft_kv_sdk::{Failure, testing::TestHost};

struct Store(TestHost<Etcd>);

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str, lease: i64) -> Operation {
    Operation::Put(PutRequest { key: bytes(key), value: bytes(value), lease, ..Default::default() })
}

fn delete_from(key: &str) -> Operation {
    let (key, range_end) = (bytes(key), NO_END.into());
    Operation::Delete(DeleteRangeRequest { key, range_end, prev_kv: true })
}

fn everything(revision: i64) -> RangeRequest {
    RangeRequest { key: NO_END.into(), range_end: NO_END.into(), revision, ..Default::default() }
}

impl Store {
    fn new() -> Self {
        Store(TestHost::new())
    }

    fn apply(&mut self, request: Request) -> Result<Reply, Failure> {
        self.0.apply(&request.to_bytes()).map(|reply| Reply::decode(&reply[..]).unwrap())
    }

    fn query(&mut self, request: Request) -> Result<Reply, Failure> {
        self.0.query(&request.to_bytes()).map(|reply| Reply::decode(&reply[..]).unwrap())
    }

    fn write(&mut self, operations: impl IntoIterator<Item = Operation>) -> Reply {
        self.apply(Request::Txn(TxnRequest::of(operations))).unwrap()
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        self.apply(Request::Grant(Lease { id, ttl, ..Lease::default() })).unwrap();
    }

    /// All pairs in a state, as `key=value`, and the number of pages.
    fn read(&mut self, at: Position) -> Result<(Vec<String>, usize), Failure> {
        let (mut read, mut pairs, mut pages) = (everything(0).read(at), Vec::new(), 0);
        while !read.key.is_empty() {
            let page = self.query(Request::Read(read.clone()))?.page.unwrap();
            let show =
                |kv: &KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
            pairs.extend(page.kvs.iter().map(show));
            (read.key, pages) = (page.next, pages + 1);
        }
        Ok((pairs, pages))
    }

    fn status(&mut self) -> Reply {
        self.query(Request::Status(())).unwrap()
    }

    fn pairs(&mut self) -> Vec<String> {
        let revision = self.status().revision;
        self.read(Position::after(revision)).unwrap().0
    }
}

#[test]
fn a_write_answers_briefly_and_its_long_results_are_read_from_the_history() {
    let (mut store, long) = (Store::new(), "x".repeat(400_000));
    store.write((0..6).map(|key| put(&key.to_string(), &long, 0)));
    let reply = store.write([put("6", "new", 0), delete_from("0")]);
    assert!(reply.encoded_len() < 16 << 10);
    assert_eq!((reply.steps[1].deleted, store.pairs()), (7, vec![]));
    let (pairs, pages) = store.read(reply.steps[1].at).unwrap();
    assert_eq!((pairs.len(), pairs[6].as_str(), pages), (7, "6=new", 3));
}

#[test]
fn a_read_under_way_outlasts_a_compaction_until_the_floor_follows() {
    let mut store = Store::new();
    store.write([put("a", "1", 0)]);
    store.write([put("a", "2", 0)]);
    store.apply(Request::Compact(3)).unwrap();
    let new_read = Request::Txn(TxnRequest::of([Operation::Range(everything(2))]));
    assert_eq!(store.query(new_read), Err(Refusal::Compacted.into()));
    assert_eq!(store.read(Position::after(2)).unwrap().0, ["a=1"]);
    store.0.run_for_ms(10_000).unwrap();
    assert_eq!(store.read(Position::after(2)), Err(Refusal::Compacted.into()));
    assert_eq!(store.query(Request::Changes(Position::start_of(2))).unwrap().next, None);
}

#[test]
fn the_sweep_keeps_every_later_state_and_event_and_frees_the_rest() {
    let mut store = Store::new();
    store.0.set_fuel_limit(1_000_000);
    let mut states = Vec::new();
    for round in 0..300_usize {
        let key = (round * 7 % 10).to_string();
        let reply = match round % 5 {
            3 => store.write([put(&key, "twice", 0), delete_from("6"), put("9x", "again", 0)]),
            _ => store.write([put(&key, &round.to_string(), 0)]),
        };
        let events =
            store.query(Request::Changes(Position::start_of(reply.revision))).unwrap().events;
        states.push((reply.revision, store.pairs(), events));
    }
    for floor in [3, 98, 99, 203, 298] {
        store.apply(Request::Compact(states[floor].0)).unwrap();
        store.0.run_for_ms(10_000).unwrap();
        for (revision, pairs, events) in &states[floor..] {
            assert_eq!(&store.read(Position::after(*revision)).unwrap().0, pairs);
            let kept = store.query(Request::Changes(Position::start_of(*revision))).unwrap().events;
            assert!(
                kept.iter()
                    .map(|one| &one.kv)
                    .take(events.len())
                    .eq(events.iter().map(|one| &one.kv))
            );
            assert!(*revision == states[floor].0 || kept.starts_with(events));
        }
    }
    store.write([delete_from("\0")]);
    let last = store.write([put("last", "", 0)]).revision;
    store.apply(Request::Compact(last)).unwrap();
    store.0.run_for_ms(10_000).unwrap();
    assert_eq!(store.0.stored().len(), 3, "the state, a head and a change");
    assert!(store.status().bytes < 20);
    assert_eq!(store.0.wake_time_ms(), None);
}

#[test]
fn a_lease_expires_on_time_with_its_keys_in_one_revision() {
    let mut store = Store::new();
    store.grant(7, 30);
    store.write([put("b", "", 7), put("a", "", 7), put("moved", "", 7)]);
    store.write([put("moved", "", 0)]);
    store.0.run_for_ms(20_000).unwrap();
    store.apply(Request::Renew(LeaseIds { ids: vec![7] })).unwrap();
    store.0.run_for_ms(29_999).unwrap();
    assert_eq!(store.pairs().len(), 3);
    store.0.run_for_ms(1).unwrap();
    let events = store.query(Request::Changes(Position::start_of(4))).unwrap().events;
    let deleted: Vec<_> = events.iter().map(|one| (&one.kv.key[..], one.kv.mod_revision)).collect();
    assert_eq!(deleted, [(&b"a"[..], 4), (b"b", 4)]);
    store.0.run_for_ms(2_000).unwrap();
    assert_eq!((store.pairs(), store.0.wake_time_ms()), (vec!["moved=".to_owned()], None));
}

#[test]
fn an_outage_gives_a_lease_its_ttl_again_even_if_it_ends_just_before_the_deadline() {
    for (before_ms, outage_ms) in [(0, 60_000), (1_000, 8_900), (6_000, 3_900)] {
        let mut store = Store::new();
        store.grant(7, 10);
        store.write([put("a", "", 7)]);
        store.0.run_for_ms(before_ms).unwrap();
        store.0.advance_ms(outage_ms);
        store.0.run_for_ms(9_999).unwrap();
        assert_eq!(store.pairs().len(), 1, "{before_ms}");
        store.0.run_for_ms(1).unwrap();
        assert_eq!(store.pairs().len(), 0, "{before_ms}");
    }
}

#[test]
fn a_lease_expires_although_every_wake_is_late() {
    let mut store = Store::new();
    store.grant(7, 10);
    for _ in 0..20 {
        store.0.advance_ms(3_000);
        store.0.wake().unwrap();
    }
    assert_eq!(store.query(Request::Leases(())).unwrap().leases, []);
}

#[test]
fn many_leases_that_expire_together_are_not_taken_for_an_outage() {
    let mut store = Store::new();
    (1..=1000).for_each(|id| store.grant(id, 2));
    store.0.run_for_ms(1_999).unwrap();
    for _ in 0..8 {
        store.0.advance_ms(500);
        store.0.wake().unwrap();
    }
    assert_eq!(store.query(Request::Leases(())).unwrap().leases, []);
}

#[test]
fn after_lost_writes_the_revision_skips_ahead_and_the_past_is_compacted() {
    let mut restored = Vec::new();
    for index in [1 << 33, (1 << 33) + 4_000] {
        let mut store = Store::new();
        store.write([put("a", "1", 0)]);
        store.0.begin_generation();
        store.0.set_log_index(index);
        store.0.wake().unwrap();
        let Reply { revision, compacted, .. } = store.status();
        assert_eq!((compacted, store.pairs()), (revision, vec!["a=1".to_owned()]));
        assert_eq!(store.query(Request::Changes(Position::start_of(3))).unwrap().next, None);
        restored.push(revision);
    }
    assert!(restored[0] > 1 << 32 && restored[1] - restored[0] >= 1_000_000, "{restored:?}");
}

#[test]
fn the_configuration_compacts_and_raises_the_revision() {
    let mut store = Store::new();
    store.0.set_config("\u{feff}keep-revisions = 10\r\nmin-revision=500\r\n");
    assert_eq!(store.status().revision, 500);
    for _ in 0..100 {
        store.write([put("a", "", 0)]);
    }
    assert!((589..=590).contains(&store.status().compacted));
    store.0.set_config("min-revision=9000");
    store.0.wake().unwrap();
    assert_eq!(store.write([put("a", "", 0)]).revision, 9001);
    store.0.set_config("keep=1");
    assert!(store.status().config_error.contains("\"keep=1\""));
}

#[test]
fn the_configuration_may_have_comments_quotes_and_any_line_ends() {
    for config in [
        "# min-revision=7, once\rMin-Revision = '500' # now\r",
        "\"keep-revisions=1,min-revision=500\"",
        "\"keep-revisions=1\", \"min-revision\"=“500”",
    ] {
        let mut store = Store::new();
        store.0.set_config(config);
        assert_eq!(store.status().revision, 500, "{config}");
    }
}

#[test]
fn an_alarm_refuses_puts_and_not_deletes() {
    let mut store = Store::new();
    store.write([put("a", "", 0)]);
    store.apply(Request::Alarm(Alarm { member: 3, is_raised: true })).unwrap();
    let write = Request::Txn(TxnRequest::of([put("b", "", 0)]));
    assert_eq!(store.apply(write.clone()), Err(Refusal::NoSpace.into()));
    assert_eq!(store.write([delete_from("a")]).steps[0].deleted, 1);
    store.apply(Request::Alarm(Alarm { member: 3, is_raised: false })).unwrap();
    assert!(store.apply(write).is_ok());
}

#[test]
fn a_query_that_writes_and_foreign_bytes_are_refused() {
    let mut store = Store::new();
    let write = Request::Txn(TxnRequest::of([put("a", "", 0)]));
    assert_eq!(store.query(write), Err(Refusal::Malformed.into()));
    assert_eq!(store.0.apply(b"put a b"), Err(Refusal::Malformed.into()));
}
