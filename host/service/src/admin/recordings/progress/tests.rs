use std::collections::BTreeSet;

use raft_kv_proto::{message, v1::RecordedCall};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::agent::NumberedCall;

const OWNER: (KeyspaceId, u64) = (KeyspaceId(3), 7);

fn recording() -> RecordsOrder {
    RecordsOrder { keyspace: 3, lease: 7, key: "c1".into(), ..RecordsOrder::default() }
}

fn start() -> Progress {
    Progress::resume(Bytes::new(), OWNER).unwrap()
}

fn call(sequence: u64, identity: Option<u64>, record: String) -> NumberedCall {
    NumberedCall { sequence, identity, call: message!(RecordedCall { record }) }
}

fn node(series: u64, seen: u64, calls: Vec<NumberedCall>) -> NodeRecords {
    let methods = vec![message!(MethodCounts { method: "add".to_owned(), seen })];
    NodeRecords { series, calls, methods, ..NodeRecords::default() }
}

fn named<const N: usize>(nodes: [NodeRecords; N]) -> BTreeMap<String, NodeRecords> {
    (1..).zip(nodes).map(|(number, node)| (format!("node{number}"), node)).collect()
}

#[test]
fn each_call_is_counted_and_given_once_under_restarts_outages_and_lost_answers() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        // Each node's series, and the number of its calls in that.
        let (mut nodes, mut last_series) = ([(1, 0), (2, 0), (3, 0)], 3);
        let mut resume = Bytes::new();
        let (mut reported, mut given) = (BTreeMap::new(), BTreeSet::new());
        for _ in 0..40 {
            let mut progress = Progress::resume(resume.clone(), OWNER).unwrap();
            let cursors = BTreeMap::from_iter(progress.cursors());
            let mut answers = BTreeMap::new();
            for (place, (series, seen)) in nodes.iter_mut().enumerate() {
                if random.random_bool(0.1) {
                    last_series += 1;
                    (*series, *seen) = (last_series, 0);
                }
                *seen += random.random_range(0..3_u64);
                let id = format!("node{place}");
                let cursor = cursors.get(&id).filter(|cursor| cursor.series == *series);
                let new = cursor.map_or(0, |cursor| cursor.after) + 1..=*seen;
                let calls = new.map(|number| call(number, None, format!("{series} {number}")));
                if random.random_bool(0.8) {
                    answers.insert(id, node(*series, *seen, calls.collect()));
                }
            }
            let answer = progress.advance(answers.clone(), &recording());
            if random.random_bool(0.2) {
                continue;
            }
            resume = progress.encode_to_vec().into();
            reported.extend(answers.values().map(|node| (node.series, node.methods[0].seen)));
            assert!(answer.calls.into_iter().all(|call| given.insert(call.record)), "seed {seed}");
            let seen: u64 = answer.methods.iter().map(|counts| counts.seen).sum();
            assert_eq!(seen, reported.values().sum::<u64>(), "seed {seed}");
            assert_eq!((given.len() as u64, answer.missed), (seen, 0), "seed {seed}");
        }
    }
}

#[test]
fn a_command_of_several_replicas_is_given_once_and_each_query_stays() {
    let calls = || vec![call(1, Some(9), "command".into()), call(2, None, "query".into())];
    let (mut progress, faults) = (start(), RecordsOrder::default());
    let first = progress.advance(named([node(1, 0, calls()), node(2, 0, calls())]), &faults);
    let records = Vec::from_iter(first.calls.into_iter().map(|call| call.record));
    assert_eq!(records, ["command", "query", "query"]);

    let late = [node(1, 0, Vec::new()), node(2, 0, Vec::new()), node(3, 0, calls())];
    assert_eq!(progress.advance(named(late), &faults).calls.len(), 1);
}

#[test]
fn calls_that_do_not_fit_an_answer_wait_and_are_not_missed() {
    let large = |series| node(series, 1, vec![call(1, None, "x".repeat(1 << 20))]);
    let mut progress = start();
    let answer = progress.advance(named([1, 2, 3, 4].map(large)), &recording());
    assert_eq!((answer.calls.len(), answer.more, answer.missed), (2, true, 0));
    assert_eq!(Vec::from_iter(progress.cursors().map(|(_, cursor)| cursor.after)), [1, 1, 0, 0]);
}

#[test]
fn dropped_calls_and_a_lost_lease_are_reported() {
    let mut progress = start();
    let queued = NodeRecords { pending: 2, ..node(1, 10, vec![call(8, None, "a".into())]) };
    let answer = progress.advance(named([queued]), &recording());
    assert_eq!((answer.missed, answer.missing.len()), (7, 0));
    let answer = progress.advance(named([node(2, 0, Vec::new())]), &recording());
    assert_eq!((answer.missed, answer.missing["node1"].as_str()), (9, LEASE_LOST));
}

#[test]
fn a_stop_goes_on_until_each_node_has_ended_the_lease() {
    let (mut progress, stop) = (start(), RecordsOrder { stop: true, ..recording() });
    let ended = |series| NodeRecords { has_ended: true, ..node(series, 1, Vec::new()) };
    assert!(progress.advance(named([ended(1), node(2, 1, Vec::new())]), &stop).more);
    let last = progress.advance(named([NodeRecords::default(), ended(2)]), &stop);
    assert_eq!((last.more, last.methods[0].seen, last.missing.len()), (false, 2, 0));
}

#[test]
fn a_resume_of_another_keyspace_or_lease_is_refused() {
    let resume = Bytes::from(start().encode_to_vec());
    assert!(Progress::resume(resume.clone(), OWNER).is_ok());
    assert!(Progress::resume(resume.clone(), (KeyspaceId(4), 7)).is_err());
    assert!(Progress::resume(resume, (KeyspaceId(3), 8)).is_err());
    assert!(Progress::resume("garbage".into(), OWNER).is_err());
}
