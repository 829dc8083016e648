//! The watch stream's protocol. The differential test compares the events themselves.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use etcd_client::{DeleteOptions, PutOptions, WatchOptions};
use raft_kv_tests::{Metrics, NodeOptions, wait_for};

use crate::support::*;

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

    for refused in [options().with_watch_id(1), options().with_range("a")] {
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
    let put = |key| etcd_client::TxnOp::put(key, "", Some(PutOptions::new().with_lease(lease)));
    client.txn(etcd_client::Txn::new().and_then([put("kb"), put("ka")])).await.unwrap();
    assert_eq!(next(&mut streams[0]).await.events().len(), 2);
    let expired = next(&mut streams[0]).await;
    assert!(expired.events().iter().map(|event| event.kv().unwrap().key()).eq([b"ka", b"kb"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_are_not_read_share_one_copy_of_an_event() {
    let node = node();
    let body = r#"{"create_request": {"key": "aw=="}}"#;
    let open = |_| {
        let mut stream = TcpStream::connect(etcd_address(&node)).unwrap();
        let head =
            format!("POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let _streams = Vec::from_iter((0..60).map(open));
    connect(etcd_address(&node)).await.put("k", vec![7; 1 << 20], None).await.unwrap();
    let metrics = wait_for("a full outbox", PATIENCE, || {
        Some(Metrics::of(&node)).filter(|all| all.sum("raftkv_watch_bytes", &[]) > 60e6)
    });
    assert!(metrics.sum("raftkv_answer_bytes", &[]) < 10e6);
}
