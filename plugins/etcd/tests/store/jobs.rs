//! Work that takes several commands. With this fuel, a step changes about four keys.

use raft_kv_plugin_etcd::protocol::jobs::{BUSY, Continue, Hold, Outcome};

use super::*;

impl Store {
    /// The keys `10` to `69`. The even ones have the lease 7.
    fn filled() -> Self {
        let mut store = Store::new();
        store.0.set_fuel_limit(100_000);
        store.grant(7, 10);
        store.write((10..70).map(|key| put(&key.to_string(), "v", (key + 1) % 2 * 7)));
        store
    }

    fn call<C: Call>(&mut self, call: &C) -> Result<C::Answer, Failure> {
        let reply = self.0.apply(&call_bytes(call, 0))?;
        Ok(Answered::<C::Answer>::decode(&reply[..]).unwrap().answer)
    }

    fn begin(&mut self, request: &Request) -> Continue {
        let reply = self.0.apply(&request_bytes(request, 0)).unwrap();
        let begun = Answered::<Continue>::decode(&reply[..]).unwrap();
        assert_eq!(begun.revision, 0, "it is a job");
        begun.answer
    }

    fn events(&mut self) -> Vec<Event> {
        self.query(Request::Changes(Position::start_of(2))).unwrap().events
    }
}

/// Whether the keys from this one on exist, and have this version.
fn versions_are(key: &str, version: i64) -> Vec<Compare> {
    vec![Compare { key: bytes(key), range_end: NO_END.into(), version, ..Default::default() }]
}

fn delete_all() -> Request {
    Request::Txn(TxnRequest::of([delete_from("0")]))
}

#[test]
fn a_job_shows_nothing_before_its_end_and_then_equals_one_command() {
    let guarded = |version, operations: Vec<Operation>| TxnRequest {
        compare: versions_are("1", version),
        failure: TxnRequest::of([delete_from("4")]).success,
        ..TxnRequest::of(operations)
    };
    let kept = PutRequest { key: bytes("69"), ignore_value: true, ..Default::default() };
    let nested = Operation::Txn(guarded(1, vec![delete_from("2"), put("30", "back", 7)]));
    for request in [
        delete_all(),
        Request::Revoke(7),
        Request::Txn(guarded(1, vec![put("11", "new", 7), nested, put("9", "", 0)])),
        Request::Txn(guarded(1, (0..9).map(|key| put(&key.to_string(), "", 0)).collect())),
        Request::Txn(guarded(1, vec![Operation::Range(everything(0))])),
        Request::Txn(guarded(2, vec![])),
        Request::Txn(guarded(1, vec![delete_from("1"), put("0", "", 8)])),
        Request::Txn(guarded(1, vec![delete_from("1"), Operation::Put(kept)])),
    ] {
        let (mut stepped, mut whole) = (Store::filled(), Store::filled());
        let job = stepped.begin(&request);
        let Outcome { reply, code, message, .. } = loop {
            assert_eq!((stepped.pairs(), stepped.events()), (whole.pairs(), whole.events()));
            let compare = TxnRequest { compare: versions_are("1", 1), ..Default::default() };
            assert_eq!(stepped.query(Request::Txn(compare)).unwrap().branches, [true]);
            for write in [delete_all(), Request::Revoke(7), Request::Compact(2)] {
                assert_eq!(stepped.apply(write).unwrap_err().message, BUSY);
            }
            let outcome = stepped.call(&job).unwrap();
            if !outcome.is_running {
                assert_eq!(stepped.call(&job).unwrap(), outcome, "it is kept for a retry");
                break outcome;
            }
        };
        let without_pages = |mut reply: Reply| {
            reply.steps.iter_mut().for_each(|step| step.page = None);
            reply
        };
        assert_eq!(
            reply.ok_or(Failure::new(code, message)).map(without_pages),
            whole.apply(request).map(without_pages)
        );
        assert_eq!((stepped.pairs(), stepped.events()), (whole.pairs(), whole.events()));
        stepped.0.run_for_ms(100_000).unwrap();
        assert!(stepped.0.stored().keys().all(|key| !b"jqr".contains(&key[0])), "a job's rows");
        assert_eq!(stepped.0.wake_time_ms(), None);
    }
}

#[test]
fn a_large_lease_expires_in_one_revision_while_others_are_renewed() {
    let mut store = Store::filled();
    store.grant(8, 11);
    store.0.run_for_ms(9_999).unwrap();
    store.0.advance_ms(1);
    store.0.wake().unwrap();
    let renewed = store.apply(Request::Renew(LeaseIds { ids: vec![7, 8] })).unwrap().leases;
    assert_eq!((renewed[0].ttl, renewed[1].ttl, store.pairs().len()), (0, 11, 60));
    store.0.run_for_ms(2_000).unwrap();
    assert_eq!((store.pairs().len(), store.status().revision), (30, 3));
    assert_eq!(store.query(Request::Leases(())).unwrap().leases.len(), 1);
}

#[test]
fn a_restored_job_ends_before_the_revision_skips() {
    let mut store = Store::filled();
    store.begin(&delete_all());
    store.0.begin_generation();
    assert_eq!(store.apply(Request::Renew(LeaseIds::default())).unwrap_err().message, BUSY);
    store.0.run_for_ms(100_000).unwrap();
    assert!(store.status().revision > 1 << 32);
    assert_eq!(store.0.stored().len(), 3, "the state, and the starts of two agendas");
}

#[test]
fn a_hold_keeps_its_revision_through_a_compaction_until_it_lapses() {
    let mut store = Store::new();
    for value in ["2", "3", "4"] {
        store.write([put("a", value, 0)]);
    }
    store.apply(Request::Compact(4)).unwrap();
    let mut hold = Hold::default();
    hold.revision = 3;
    for _ in 0..5 {
        store.call(&hold).unwrap();
        store.0.run_for_ms(20_000).unwrap();
        assert_eq!(store.read(Position::after(3)).unwrap().0, ["a=3"]);
        assert_eq!(store.read(Position::after(2)), Err(Refusal::Compacted.into()));
    }
    store.0.run_for_ms(20_000).unwrap();
    assert_eq!(store.read(Position::after(3)), Err(Refusal::Compacted.into()));
    assert_eq!(store.0.wake_time_ms(), None);
}
