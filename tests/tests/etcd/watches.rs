//! The watch stream's protocol. The differential test compares the events themselves.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use etcd_client::{Client, DeleteOptions, PutOptions, Txn, TxnOp, WatchOptions, WatchStream};
use raft_kv_tests::{Metrics, NodeOptions, wait_for};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::support::*;

/// Puts keys that end in their numbers, a hundred in a revision.
pub async fn fill(client: &mut Client, prefix: &str, count: usize, value_bytes: usize) {
    let put = |number| TxnOp::put(format!("{prefix}{number:07}"), vec![7; value_bytes], None);
    for first in (0..count).step_by(100) {
        let puts = Vec::from_iter((first..count.min(first + 100)).map(put));
        client.txn(Txn::new().and_then(puts)).await.unwrap();
    }
}

/// A new stream whose watch is created.
pub async fn watch_prefix(client: &Client, prefix: &str, options: WatchOptions) -> WatchStream {
    let mut watches = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = watches.watch(prefix, Some(options.with_prefix())).await.unwrap();
    let created = next(&mut stream).await;
    assert!(created.created() && !created.canceled(), "{created:?}");
    stream
}

/// The responses of a JSON stream after its watch is created. HTTP/1.0 has no chunks.
pub fn watch_json(
    address: SocketAddr,
    base: &str,
    watch: &Value,
) -> impl Iterator<Item = Value> + use<> {
    let body = json!({ "create_request": watch }).to_string();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!(
        "POST {base}/v3/watch HTTP/1.0\r\nhost: localhost\r\ncontent-length: {}",
        body.len()
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let lines = BufReader::new(stream)
        .lines()
        .map(Result::unwrap)
        .skip_while(|line| !line.starts_with('{'));
    let mut responses =
        lines.map(|line| serde_json::from_str::<Value>(&line).unwrap()["result"].take());
    assert_eq!(responses.next().unwrap()["created"], true);
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_creates_reports_progress_and_cancels_after_a_long_silence() {
    let node = bare_node(NodeOptions::new().config("[server]\nsilence = \"3s\"\n"));
    run(&node, "keyspace create one --plugin etcd");
    let mut client = connect(etcd_address(&node)).await;
    let options = WatchOptions::new;
    let mut stream = client.watch("a", Some(options().with_progress_notify())).await.unwrap();
    assert!(next(&mut stream).await.created());
    let periodic = next(&mut stream).await;
    assert_eq!((periodic.watch_id(), periodic.header().unwrap().revision()), (0, 1));
    stream.cancel(99).await.unwrap();
    stream.cancel(0).await.unwrap();
    let mut canceled = next(&mut stream).await;
    while !canceled.canceled() {
        canceled = next(&mut stream).await;
    }
    assert_eq!(canceled.watch_id(), 0);

    for value in ["2", "3", "4"] {
        client.put("a", value, None).await.unwrap();
    }
    client.put("other", "5", None).await.unwrap();
    stream.watch("a", Some(options().with_start_revision(3))).await.unwrap();
    stream.request_progress().await.unwrap();
    assert_eq!(next(&mut stream).await.watch_id(), 1);
    let mut events = 0;
    while events < 2 {
        let response = next(&mut stream).await;
        assert!(!response.events().is_empty(), "{response:?}");
        events += response.events().len();
    }
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id(), progress.header().unwrap().revision()), (-1, 5));

    for refused in
        [options().with_watch_id(1), options().with_range("a"), options().with_start_revision(-1)]
    {
        stream.watch("b", Some(refused)).await.unwrap();
        let answer = next(&mut stream).await;
        assert!(answer.created() && answer.canceled() && answer.watch_id() == -1, "{answer:?}");
    }
    client.compact(4, None).await.unwrap();
    stream.watch("a", Some(options().with_start_revision(3))).await.unwrap();
    assert!(next(&mut stream).await.created());
    let compacted = next(&mut stream).await;
    assert_eq!((compacted.canceled(), compacted.compact_revision()), (true, 4));

    // A watch that starts in the future holds progress back.
    stream.watch("late", Some(options().with_start_revision(7))).await.unwrap();
    stream.request_progress().await.unwrap();
    assert!(next(&mut stream).await.created());
    client.put("late", "6", None).await.unwrap();
    assert_eq!(next(&mut stream).await.header().unwrap().revision(), 6);
    client.put("late", "7", None).await.unwrap();
    assert_eq!(next(&mut stream).await.events()[0].kv().unwrap().value(), b"7");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_revision_comes_whole_or_in_fragments_and_a_lease_ends_in_one() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let mut streams = Vec::new();
    for number in 0..6 {
        client.put([b'k', number], vec![number; 600 << 10], None).await.unwrap();
    }
    let options = WatchOptions::new().with_prefix().with_prev_key();
    for options in [options.clone(), options.with_fragment()] {
        let mut watches = client.watch_client().max_decoding_message_size(usize::MAX);
        let mut stream = watches.watch("k", Some(options)).await.unwrap();
        assert!(next(&mut stream).await.created());
        streams.push(stream);
    }
    client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let whole = next(&mut streams[0]).await;
    assert!(whole.events().iter().map(|event| event.prev_kv().unwrap().value()[0]).eq(0..6));
    for _ in 0..3 {
        assert_eq!(next(&mut streams[1]).await.events().len(), 2);
    }

    let lease = client.lease_grant(10, None).await.unwrap().id();
    let put = |key| TxnOp::put(key, "", Some(PutOptions::new().with_lease(lease)));
    client.txn(Txn::new().and_then([put("kb"), put("ka")])).await.unwrap();
    assert_eq!(next(&mut streams[0]).await.events().len(), 2);
    let expired = next(&mut streams[0]).await;
    assert!(expired.events().iter().map(|event| event.kv().unwrap().key()).eq([b"ka", b"kb"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_are_not_read_share_one_copy_of_an_event() {
    let node = node();
    let open = |_| watch_json(etcd_address(&node), "", &json!({ "key": base64("k") }));
    let _streams = Vec::from_iter((0..60).map(open));
    connect(etcd_address(&node)).await.put("k", vec![7; 1 << 20], None).await.unwrap();
    let metrics = wait_for("a full outbox", PATIENCE, || {
        Some(Metrics::of(&node)).filter(|all| all.sum("raftkv_watch_bytes", &[]) > 60e6)
    });
    assert!(metrics.sum("raftkv_answer_bytes", &[]) < 10e6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_watch_takes_no_query_for_each_write_and_still_gets_its_event() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let mut stream = watch_prefix(&client, "quiet/", WatchOptions::new()).await;
    // After one second, the reader's pause has its full 10 ms.
    sleep(Duration::from_secs(2)).await;
    let queries = || Metrics::of(&node).sum("raftkv_plugin_queries_total", &[]);
    let (began, before) = (Instant::now(), queries());
    for number in 0..300 {
        client.put(format!("busy/{number}"), "v", None).await.unwrap();
    }
    let (made, pauses) = (queries() - before, began.elapsed().as_secs_f64() / 0.010);
    assert!(made <= pauses + 5.0, "{made} queries in the time of {pauses} pauses");

    let put = client.put("quiet/k", "v", None).await.unwrap();
    let response = next(&mut stream).await;
    let revisions = response.events().iter().map(|event| event.kv().unwrap().mod_revision());
    assert_eq!(Vec::from_iter(revisions), [put.header().unwrap().revision()]);
}

/// Deletes `count` keys at once, under watches of all of them, of ten, and of none.
async fn watch_a_delete(settings: &str, version: &str, count: usize, value_bytes: usize) {
    let node = bare_node(NodeOptions::new().config(settings));
    if !version.is_empty() {
        raft_kv_tests::upload_released(&node, "etcd-0.1.0");
    }
    run(&node, &format!("keyspace create one --plugin etcd{version}"));
    let mut client = connect(etcd_address(&node)).await;
    fill(&mut client, "k", count, value_bytes).await;
    let reader = connect(etcd_address(&node)).await;
    let mut all = watch_prefix(&reader, "k", WatchOptions::new().with_prev_key()).await;
    let mut ten = watch_prefix(&client, "k000020", WatchOptions::new()).await;
    let mut none = watch_prefix(&client, "kz", WatchOptions::new()).await;
    let deleted = client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    client.put("kz", "", None).await.unwrap();
    assert_eq!(next(&mut none).await.events().len(), 1);
    assert_eq!(next(&mut ten).await.events().len(), 10);

    let key = |number| format!("k{number:07}");
    let whole = next(&mut all).await;
    assert_eq!(whole.events().len(), count, "{}", whole.cancel_reason());
    for (number, old) in whole.events().iter().map(|event| event.prev_kv().unwrap()).enumerate() {
        assert_eq!((old.key(), old.value().len()), (key(number).as_bytes(), value_bytes));
    }
    assert_eq!(next(&mut all).await.events()[0].kv().unwrap().key(), b"kz");

    let resumed = json!({
        "key": base64("k"), "range_end": base64(key(20_000)), "start_revision": revision,
        "prev_kv": true, "fragment": true,
    });
    let mut responses = watch_json(etcd_address(&node), "", &resumed);
    let (mut numbers, mut fragments) = (0..count.min(20_000), 0);
    while !numbers.is_empty() {
        let response = responses.next().unwrap();
        for event in response["events"].as_array().unwrap() {
            assert_eq!(event["kv"]["key"], base64(key(numbers.next().unwrap())));
        }
        assert_eq!(response["fragment"] == true, !numbers.is_empty());
        fragments += 1;
    }
    assert!(fragments > 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_longer_than_any_request_comes_whole() {
    let settings = "[limits]\nvalue-bytes = 2097152\nrequest-bytes = 4194304\n";
    watch_a_delete(settings, "", 500, 10_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "large: scripts/test-etcd.sh"]
async fn the_deletes_of_many_keys_come_in_one_response_with_either_plugin() {
    watch_a_delete("", "", 100_000, 100).await;
    watch_a_delete("", " --version 0.1.0", 5_000, 1_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "large: scripts/test-etcd.sh"]
async fn a_stream_has_ten_thousand_watches() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let mut stream = watch_prefix(&client, "quiet", WatchOptions::new()).await;
    for hundred in 0..100 {
        for number in 1..=100 {
            stream.watch((100 * hundred + number).to_string(), None).await.unwrap();
        }
        for _ in 0..100 {
            assert_eq!(next(&mut stream).await.cancel_reason(), "");
        }
    }
    client.put("9999", "", None).await.unwrap();
    stream.request_progress().await.unwrap();
    assert_eq!(
        [next(&mut stream).await.watch_id(), next(&mut stream).await.watch_id()],
        [9999, -1]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_follows_all_earlier_events_while_watches_join_a_busy_stream() {
    const WATCHES: usize = 8;
    const LAST: i64 = 160;
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let from_start = || WatchOptions::new().with_start_revision(1);
    let mut stream = watch_prefix(&connect(etcd_address(&node)).await, "0", from_start()).await;
    let writing = tokio::spawn(async move {
        for revision in 2..=LAST {
            client.put((revision % 2).to_string(), vec![7; 16_000], None).await.unwrap();
        }
    });
    // For each watch, the revision of its next event.
    let (mut due, mut reported) = (vec![2], 0);
    while reported < LAST || due.len() < WATCHES {
        if due.len() < WATCHES && reported >= 20 * due.len() as i64 {
            stream.watch((due.len() % 2).to_string(), Some(from_start())).await.unwrap();
            due.push(2 + due.len() as i64 % 2);
        }
        stream.request_progress().await.unwrap();
        let mut response = next(&mut stream).await;
        while let Ok(id) = usize::try_from(response.watch_id()) {
            for event in response.events() {
                assert_eq!(event.kv().unwrap().mod_revision(), due[id]);
                due[id] += 2;
            }
            response = next(&mut stream).await;
        }
        reported = response.header().unwrap().revision();
        assert!(due.iter().all(|due| (1..=2).contains(&(due - reported))), "{due:?} at {reported}");
    }
    writing.await.unwrap();
}
