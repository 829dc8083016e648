//! Commands and queries that scan over deleted rows.

use std::{ops::ControlFlow, thread};

use raft_kv_sandbox::{PluginStorage, ScanId, ScanRange};
use raft_kv_storage::{Overlay, ReadView};

use super::*;
use crate::machine::query_storage::{QueryStorage, ScanTimeOver, ScanTimes};

#[test]
fn a_query_over_many_tombstones_is_given_up_inline_and_answered_as_a_long_read() {
    let fixture = fixture();
    let keys: Vec<String> = (0..12_000).map(|n| format!("k{n:05}")).collect();
    fixture.apply(vec![entry(6, 1, keys.iter().map(|key| put(1, key, "v")).collect())]);
    // This snapshot keeps compaction from dropping the tombstones.
    let _before = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let deletes = keys.iter().map(|key| {
        let delete = KvCommand::Delete { key: key.as_bytes(), expected: None };
        Command { slot: 1, payload: delete.encode().into(), ..Command::default() }
    });
    fixture.apply(vec![entry(7, 1, deletes.collect()), entry(8, 1, vec![put(1, "kz", "v")])]);

    let scan = protocol::Scan { prefix: b"k", after: None, max_rows: 10, max_bytes: 1 << 10 };
    let queries = [Query {
        slot: Slot(1),
        request: KvQuery::Scan(scan).encode().into(),
        key: None,
        caller: None,
    }];
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    assert_eq!(reader.query(&queries, true).unwrap().replies, [QueryReply::TooLong]);
    let reply = reader.query(&queries, false).unwrap().replies.remove(0);
    let QueryReply::Done(Ok(response)) = reply else { panic!("{reply:?}") };
    let page = protocol::ScanPage::decode(&response).unwrap();
    assert_eq!((page.rows().count(), page.last_key()), (1, b"kz".as_slice()));
    assert_eq!(fixture.get(1, "kz").unwrap(), "v", "the inline executor still works");
}

#[test]
fn a_query_that_has_spent_its_scan_time_opens_no_further_scan() {
    const ALLOWED: Duration = Duration::from_millis(1);
    let fixture = fixture();
    fixture.apply(vec![entry(6, 1, vec![put(1, "a", "v")])]);
    let view = ReadView::Latest(Arc::clone(fixture.machine.storage()));
    let allowed = ScanTimes { query: ALLOWED, job: Duration::MAX };
    let mut storage = QueryStorage::new(Overlay::new(view), allowed);
    let all = ScanRange { start: b"", end: None, reverse: false };
    let mut slow = |_: &[u8], _: &[u8]| -> ControlFlow<()> {
        thread::sleep(ALLOWED * 20);
        ControlFlow::Continue(())
    };
    // Each query has its own time.
    for _ in 0..2 {
        storage.begin(1);
        storage.scan_open(ScanId(0), all).unwrap();
        storage.scan_next(ScanId(0), &mut slow).unwrap();
        storage.scan_close(ScanId(0));
        let refused = storage.scan_open(ScanId(0), all).unwrap_err();
        assert!(refused.own::<ScanTimeOver>().is_some(), "{refused}");
        storage.discard();
    }
}

#[test]
fn a_shard_whose_commands_walk_many_tombstones_is_expensive() {
    // In this version a put with a TTL scans the index.
    let fixture = fixture_running(KV_WITHOUT_TIMERS);
    let storage = fixture.machine.storage();
    // This snapshot keeps compaction from dropping the tombstones.
    let _before = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let mut overlay = Overlay::new(ReadView::Latest(Arc::clone(storage)));
    overlay.begin(Slot(1));
    for ends_ms in 0..400_000_u64 {
        // An entry of the default plugin's index of TTLs.
        overlay.delete(&[[0xff; 8], ends_ms.to_be_bytes(), [b'k'; 8]].concat());
    }
    overlay.seal();
    let mut writes = WriteSet::new();
    overlay.drain_into(&mut writes);
    storage.write(writes).unwrap();

    let expiring = Put { key: b"k", value: b"v", expected: None, ttl_ms: Some(1_000) };
    let payload = KvCommand::Put(expiring).encode().into();
    let command = Command { slot: 1, payload, ..Command::default() };
    // The first TTL of a slot scans nothing.
    fixture.apply(vec![entry(6, 1, vec![put(1, "plain", "v"), command.clone()])]);
    assert!(fixture.machine.expensive_groups().is_empty());
    fixture.apply(vec![entry(7, 500_000, vec![command])]);
    assert_eq!(fixture.machine.expensive_groups(), [GROUP]);
    assert!(fixture.machine.shard(GROUP).unwrap().usual_fuel() > 1_000_000);
}

#[test]
fn a_batch_of_queries_ends_between_two_once_its_scans_have_taken_long() {
    let mut fixture = fixture();
    // Every scan takes longer.
    Arc::get_mut(&mut fixture.machine).unwrap().scan_time = Duration::ZERO;
    fixture.apply(vec![entry(6, 1, vec![put(1, "k", "v")])]);
    let query = |query: KvQuery<'_>| Query {
        slot: Slot(1),
        request: query.encode().into(),
        key: None,
        caller: None,
    };
    let get = query(KvQuery::Get { key: b"k" });
    let scan = protocol::Scan { prefix: b"k", after: None, max_rows: 10, max_bytes: 1 << 10 };
    let queries = [get.clone(), get.clone(), query(KvQuery::Scan(scan)), get];
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let replies = reader.query(&queries, false).unwrap().replies;
    assert_eq!(replies.len(), 3);
    assert!(replies.iter().all(|reply| matches!(reply, QueryReply::Done(Ok(_)))), "{replies:?}");
}
