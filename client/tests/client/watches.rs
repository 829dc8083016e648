//! Watches, against nodes in this process whose responses the tests choose.

use std::time::Duration;

use crate::common::{Running, eventually};
use bytes::Bytes;
use futures::{FutureExt, future::try_join_all};
use raft_kv_client::{Error, EventKind, LockOptions, RaftKVClient, WatchOptions};
use raft_kv_proto::{
    message, status_with_detail,
    v1::{self, error_detail::Detail, key_event::Kind},
};
use tokio::time::timeout;
use tonic::{Code, Status};

const LIMIT: Duration = Duration::from_secs(60);

async fn start() -> (Running, RaftKVClient) {
    let running = Running::start().await;
    let builder = RaftKVClient::builder().endpoints(running.endpoint());
    (running, builder.request_timeout(LIMIT).connect().await.unwrap())
}

/// A response with one event, whose token is its version.
fn change(kind: Kind, key: &'static str, version: u64) -> v1::WatchResponse {
    let event =
        message!(v1::KeyEvent { kind: kind.into(), key: key.into(), value: Bytes::new(), version });
    message!(v1::WatchResponse { events: vec![event], token: version.to_string() })
}

#[tokio::test]
async fn a_watch_changes_nodes_after_an_error_or_silence_even_if_each_call_is_cancelled() {
    let nodes = [Running::start().await, Running::start().await];
    let client = RaftKVClient::new([nodes[0].endpoint(), nodes[1].endpoint()]).await.unwrap();
    let options = WatchOptions::prefix("").progress(Duration::from_millis(500));
    let mut watch = client.watch_with(options).await.unwrap();
    let first = usize::from(nodes[0].node.requests() == 0);
    let (one, other) = (&nodes[first].node.watches, &nodes[1 - first].node.watches);
    let serve = async {
        let failing = one.take("").await;
        failing.send(Ok(change(Kind::Put, "k", 1))).await.unwrap();
        failing.send(Err(Status::unavailable("it stops"))).await.unwrap();
        let silent = other.take("1").await;
        silent.send(Ok(change(Kind::Put, "k", 2))).await.unwrap();
        one.take("2").await.send(Ok(change(Kind::Put, "k", 3))).await.unwrap();
        silent.closed().await;
    };
    let read = async {
        for version in 1..=3 {
            let events = loop {
                if let Ok(events) = timeout(Duration::ZERO, watch.next()).await {
                    break events.unwrap();
                }
            };
            assert_eq!(events[0].version.0, version);
            assert_eq!(watch.token(), version.to_string());
        }
    };
    timeout(LIMIT, async { tokio::join!(serve, read) }).await.unwrap();
    assert_eq!(watch.resumes(), 2);
}

#[tokio::test]
async fn a_final_error_ends_a_watch_for_good_and_leaves_its_token() {
    let (running, client) = start().await;
    let compacted = Detail::Compacted(message!(v1::Compacted { shard: "shard_0".into() }));
    for (status, variant) in [
        (status_with_detail(Code::OutOfRange, "gone", compacted), "Compacted"),
        (Status::permission_denied("no role"), "PermissionDenied"),
        (Status::unauthenticated("no user"), "Unauthenticated"),
    ] {
        let mut watch = client.watch("").await.unwrap();
        running.node.watches.take("").await.send(Err(status)).await.unwrap();
        let first = timeout(LIMIT, watch.next()).await.unwrap();
        for result in [first, watch.next().now_or_never().unwrap()] {
            assert!(format!("{:?}", result.unwrap_err()).starts_with(variant), "{variant}");
        }
        assert_eq!(watch.token(), "start");
    }
}

#[tokio::test]
async fn events_that_the_list_has_shown_are_dropped() {
    let (running, client) = start().await;
    client.put("k", "old").await.unwrap();
    let listed = client.put("k", "new").await.unwrap().0;
    for options in [WatchOptions::prefix(""), WatchOptions::key("k")] {
        let (pairs, mut watch) = client.list_and_watch_with(options).await.unwrap();
        assert_eq!((pairs.len(), pairs[0].version.0), (1, listed));
        let stream = running.node.watches.take("").await;
        for (kind, key, version, events) in [
            (Kind::Delete, "k", listed - 1, 0),
            (Kind::Put, "unlisted", listed - 1, 1),
            (Kind::Delete, "k", listed, 0),
            (Kind::Put, "k", listed, 0),
            (Kind::Put, "k", listed + 1, 1),
            (Kind::Delete, "k", listed + 1, 1),
        ] {
            stream.send(Ok(change(kind, key, version))).await.unwrap();
            assert_eq!(watch.next_or_progress().await.unwrap().len(), events, "{key} {version}");
        }
    }
}

#[tokio::test]
async fn many_unread_watches_block_neither_requests_nor_another_watch() {
    let (running, client) = start().await;
    let mut read = client.watch("").await.unwrap();
    let stream = running.node.watches.take("").await;
    // More streams than one connection takes, and more bytes than its window.
    let unread = try_join_all((0..140).map(|_| client.watch(""))).await.unwrap();
    let mut large = change(Kind::Put, "k", 1);
    large.events[0].value = vec![0; 256 << 10].into();
    for _ in &unread {
        let stream = running.node.watches.take("").await;
        (0..8).for_each(|_| stream.try_send(Ok(large.clone())).unwrap());
        eventually("the window fills", || stream.max_capacity() - stream.capacity() <= 6).await;
    }
    for _ in 0..8 {
        stream.send(Ok(large.clone())).await.unwrap();
        assert_eq!(timeout(LIMIT, read.next()).await.unwrap().unwrap().len(), 1);
    }
    client.put("k", "v").await.unwrap();
    assert_eq!((client.scan("").collect().await.unwrap().len(), read.resumes()), (1, 0));
}

#[tokio::test]
async fn bad_options_and_unknown_calls_get_clear_errors() {
    let (_running, client) = start().await;
    let watch = async |options| client.watch_with(options).await.unwrap_err();
    let lock = async |name: &str, options| client.lock_with(name, options).await.unwrap_err();
    let (key, topic) = (|| WatchOptions::key("k"), || WatchOptions::topic("t"));
    let errors: Vec<(Error, &str)> = vec![
        (watch(topic()).await, "it does not know the call"),
        (watch(topic().kinds([EventKind::Put])).await, "invalid kinds"),
        (watch(key().kinds([EventKind::Topic])).await, "invalid kinds"),
        (watch(key().routing_key("r")).await, "invalid routing_key"),
        (watch(key().progress(Duration::ZERO)).await, "must be 100ms to 1m"),
        (client.list_and_watch_with(key().resume("t")).await.unwrap_err(), "no resume token"),
        (client.wait("k", "q", 1, Duration::MAX).await.unwrap_err(), "must be 0s to 5m"),
        (lock("l", LockOptions::default()).await, "it does not know the call"),
        (lock("", LockOptions::default()).await, "invalid name"),
        (lock("l", LockOptions::default().owner("")).await, "invalid owner"),
        (lock("l", LockOptions::default().ttl(Duration::MAX)).await, "must be 1s to 1d"),
    ];
    for (error, expected) in errors {
        assert!(error.to_string().contains(expected), "{error}");
    }
}
