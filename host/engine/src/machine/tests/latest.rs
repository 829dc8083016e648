//! Single queries, which read the latest state and verify their shard afterwards.

use raft_kv_sandbox::{PluginStorage, ScanId, ScanRange};
use raft_kv_topology::Allowance;

use super::*;
use crate::machine::latest_storage::{LatestStorage, Overwritten};

const CHILD: GroupId = GroupId(2);
const OTHER_PLUGIN: &str = r#"(module (@custom "raftkv" "name=other\nversion=1.0.0\nabi=1\n")
    (memory (export "memory") 1) (func (export "apply")) (func (export "query")))"#;

/// A shard whose slot 9 has the keys `a` and `b`.
fn filled() -> Fixture {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 1, vec![put(9, "a", "old"), put(9, "b", "old")])]);
    fixture
}

fn query_of(query: KvQuery<'_>) -> Query {
    Query { slot: Slot(9), request: query.encode().into(), key: None, caller: None }
}

/// Runs a get of `a`.
fn read(fixture: &Fixture, group: GroupId) -> Option<LatestRead> {
    let query = query_of(KvQuery::Get { key: b"a" });
    LatestRead::run(&fixture.machine, group, Freshness::Latest, query).unwrap()
}

fn value_of(read: Option<LatestRead>) -> Bytes {
    let reply = read.unwrap().verify().unwrap().reply;
    let QueryReply::Done(Ok(response)) = reply else { panic!("{reply:?}") };
    response.slice(protocol::decode_get(&response).unwrap().unwrap().value)
}

fn split(fixture: &Fixture) {
    let slots = vec![SlotRange { start: Slot(5), end: Slot(10) }];
    fixture.changed(GROUP, &ShardChange::Split { child: CHILD, name: "b".into(), slots });
}

fn storage_of(fixture: &Fixture) -> LatestStorage {
    let mut storage = LatestStorage::new(Arc::clone(fixture.machine.storage()));
    storage.begin(9);
    storage
}

/// The row of a key as the plugin stores it.
fn row(storage: &mut LatestStorage, key: &str) -> Option<Vec<u8>> {
    let mut found = None;
    storage.get(key.as_bytes(), &mut |value| found = value.map(<[u8]>::to_vec)).unwrap();
    found
}

#[test]
fn a_write_between_read_and_verify_leaves_the_reply_valid_and_is_seen_by_the_next_read() {
    let fixture = filled();
    let before = read(&fixture, GROUP);
    fixture.apply(vec![entry(7, 1, vec![put(9, "a", "new")])]);
    assert_eq!(value_of(before), "old");
    assert_eq!(value_of(read(&fixture, GROUP)), "new");
}

#[test]
fn a_plugin_switch_between_read_and_verify_voids_the_reply() {
    let fixture = filled();
    let module = wat::parse_str(OTHER_PLUGIN).unwrap();
    let plugin = fixture.machine.plugins().add(&module, Path::new("a test")).unwrap();
    let before = read(&fixture, GROUP).unwrap();
    let allowance = Allowance::default();
    fixture.changed(
        GROUP,
        &ShardChange::Activate {
            plugin,
            allowance,
            force: true,
            config: Bytes::new(),
            restores: None,
        },
    );
    assert_eq!(before.verify(), None);
}

#[test]
fn a_switch_that_is_not_published_yet_voids_the_reply_and_lets_no_query_run() {
    let fixture = filled();
    let before = read(&fixture, GROUP).unwrap();
    fixture.machine.shard(GROUP).unwrap().switching.store(true, Ordering::Release);
    assert_eq!(before.verify(), None);
    assert!(read(&fixture, GROUP).is_none());
}

#[test]
fn a_slot_lost_between_read_and_verify_voids_the_reply() {
    let fixture = filled();
    let before = read(&fixture, GROUP).unwrap();
    split(&fixture);
    assert_eq!(before.verify(), None);
    assert!(read(&fixture, GROUP).is_none());
    assert_eq!(value_of(read(&fixture, CHILD)), "old");
}

#[test]
fn a_replica_removed_between_read_and_verify_voids_the_reply() {
    let fixture = filled();
    let before = read(&fixture, GROUP).unwrap();
    fixture.machine.destroy_replica(GROUP, ReplicaId(1)).unwrap();
    assert_eq!(before.verify(), None);
    assert!(read(&fixture, GROUP).is_none());
}

#[test]
fn a_snapshot_installed_between_read_and_verify_voids_the_reply() {
    let (source, lagging) = (filled(), filled());
    source.apply(vec![entry(7, 1, vec![put(9, "a", "new")])]);
    let snapshot = source.snapshot(GROUP);
    let files = fetched(source.send(&snapshot, &lagging.machine));
    let before = read(&lagging, GROUP).unwrap();
    lagging.machine.install_snapshot(GROUP, ReplicaId(1), &snapshot, &files).unwrap();
    assert_eq!(before.verify(), None);
    assert_eq!(value_of(read(&lagging, GROUP)), "new");
}

#[test]
fn a_frozen_shard_answers_only_stale_queries() {
    let fixture = filled();
    fixture.freeze_child();
    assert!(read(&fixture, CHILD).is_none());
    let query = query_of(KvQuery::Get { key: b"a" });
    assert_eq!(
        value_of(LatestRead::run(&fixture.machine, CHILD, Freshness::Any, query).unwrap()),
        "old"
    );
}

#[test]
fn a_scan_is_answered_as_from_a_snapshot_and_the_next_query_does_not_keep_its_state() {
    let fixture = filled();
    let scan = protocol::Scan { prefix: b"", after: None, max_rows: 10, max_bytes: 1 << 10 };
    let query = query_of(KvQuery::Scan(scan));
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let expected = reader.query(std::slice::from_ref(&query), true).unwrap().replies.remove(0);
    assert!(matches!(expected, QueryReply::Done(Ok(_))), "{expected:?}");
    let scanned = LatestRead::run(&fixture.machine, GROUP, Freshness::Latest, query).unwrap();
    assert_eq!(scanned.unwrap().verify().unwrap().reply, expected);
    fixture.apply(vec![entry(7, 1, vec![put(9, "a", "new")])]);
    assert_eq!(value_of(read(&fixture, GROUP)), "new");
}

#[test]
fn a_query_whose_first_key_was_written_reads_it_as_before_and_nothing_else() {
    for first in ["a", "absent"] {
        let fixture = filled();
        let mut storage = storage_of(&fixture);
        let before = row(&mut storage, first);
        fixture.apply(vec![entry(7, 1, vec![put(9, first, "new"), put(9, "b", "new")])]);
        assert_eq!(row(&mut storage, first), before);
        let got = storage.get(b"b", &mut |_| panic!("it was shown another state")).unwrap_err();
        let all = ScanRange { start: b"", end: None, reverse: false };
        let scanned = storage.scan_open(ScanId(0), all).unwrap_err();
        assert!(got.own::<Overwritten>().is_some(), "{got}");
        assert!(scanned.own::<Overwritten>().is_some(), "{scanned}");
    }
}

#[test]
fn a_query_that_reads_twice_sees_the_state_of_its_second_read_from_then_on() {
    let fixture = filled();
    let mut storage = storage_of(&fixture);
    let first = row(&mut storage, "a");
    fixture.apply(vec![entry(7, 1, vec![put(9, "c", "new")])]);
    assert!(row(&mut storage, "c").is_some());
    fixture.apply(vec![entry(8, 1, vec![put(9, "a", "new"), put(9, "d", "new")])]);
    assert_eq!((row(&mut storage, "a"), row(&mut storage, "d")), (first, None));
}
