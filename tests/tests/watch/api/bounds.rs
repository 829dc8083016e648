//! Bounds on the number, memory and duration of watches and waiting queries.

use futures::future::{select_all, try_join_all};
use raft_kv_plugin_kv::protocol::Query;
use raft_kv_proto::{
    message,
    v1::{self, error_detail::Detail},
};
use raft_kv_tests::{Metrics, Node, eventually, grpc};
use tokio::task::{JoinHandle, spawn_blocking};
use tonic::{
    Code,
    transport::{Channel, Endpoint},
};

use super::{
    EventSource, PATIENCE, Response, Watch, create_keyspace, metric, of_key, put, send, start,
};

/// A connection with a small stream window, so that little unread data is buffered.
async fn narrow_channel(node: &Node) -> Channel {
    let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
    endpoint.initial_stream_window_size(32 << 10).connect().await.unwrap()
}

async fn until_metric(node: &Node, name: &str, holds: impl Fn(f64) -> bool) {
    eventually(name, PATIENCE, async || holds(metric(node, name)).then_some(())).await;
}

/// A long poll of the key `k` that exhausts `max-watches`. The refusal of a second one shows that
/// it is waiting.
async fn last_long_poll(node: &Node) -> JoinHandle<Response> {
    let query = || Query::Get { key: b"k" }.encode();
    let first = send(node, "POST /query/k?after_index=0", &query());
    let target = format!("/query/k?wait=5m&after_index={}", first.header("raftkv-index").unwrap());
    let polls = [target.clone(), target].map(|target| {
        let mut http = node.http();
        spawn_blocking(move || http.request("POST", &target, &query()).unwrap())
    });
    let (refused, _, mut waiting) = select_all(polls).await;
    let refused = refused.unwrap();
    assert!(
        refused.status == 429 && refused.text().contains("(max-watches)"),
        "{}",
        refused.text()
    );
    waiting.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_long_polls_have_their_own_places_and_outlast_the_timeouts() {
    let node = start(
        "[server]\nmax-requests = 1\nmax-watches = 3\nidle-timeout = '2s'\nsilence = '2s'\n\
         [limits]\nrequest-timeout = '8s'\nslow-request = '8s'\n",
    );
    let channel = node.channel().await;
    let mut silent = EventSource::open(&node, "/watch?key=k&progress=60s", "").await;
    let ticking = message!(v1::WatchRequest { progress_ms: 1000, ..of_key("k", "") });
    let mut ticking = Watch::open(&channel, ticking).await.unwrap();
    let poll = last_long_poll(&node).await;
    let refused = Watch::open(&channel, of_key("k", "")).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    for _ in 0..11 {
        assert_eq!(ticking.next().await.unwrap(), []);
    }
    put(&node, "k", b"new");
    assert_eq!(silent.events().await[0]["value"], "new");
    assert_eq!(ticking.events().await.unwrap()[0].value, "new");
    assert!(poll.await.unwrap().body.ends_with(b"new"));
    let metrics = Metrics::of(&node);
    let within = |bound| metrics.sum("raftkv_operation_duration_seconds_bucket", &[bound]);
    assert!(within("le=\"+Inf\"") > 0.0);
    assert_eq!(within("le=\"10\""), within("le=\"+Inf\""));
    assert!(!node.stderr().contains("slow request"), "{}", node.stderr());

    drop((silent, ticking));
    until_metric(&node, "raftkv_watchers", |open| open == 0.0).await;
    let mut limited = tonic::Request::new(of_key("k", ""));
    limited.metadata_mut().insert("grpc-timeout", "2S".parse().unwrap());
    let late = Watch::open(&channel, limited).await.unwrap().events().await.unwrap_err();
    assert_eq!(late.code(), Code::DeadlineExceeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_keyspace_nor_a_limited_caller_takes_all_places() {
    let node = start("[server]\nmax-watches = 8\n[caller-limits]\nstreams = 5\n");
    create_keyspace(&node, "other", "values");
    let channel = node.channel().await;
    let open = || Watch::open(&channel, of_key("k", ""));
    let _half = try_join_all((0..4).map(|_| open())).await.unwrap();
    assert!(open().await.unwrap_err().message().contains("(max-watches)"));
    let _other = EventSource::open(&node, "/ks/other/watch?key=k", "").await;
    let refused = node.http().get("/ks/other/watch?key=k").unwrap();
    assert!(refused.text().contains("(caller-streams)"), "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_watches_with_a_mark_and_does_not_wait_for_unread_ones() {
    let mut node = start("[server]\nmax-watches = 4\n");
    let _unread = Watch::open(&narrow_channel(&node).await, of_key("long", "")).await.unwrap();
    put(&node, "long", &vec![1; 1 << 20]);
    until_metric(&node, "raftkv_watch_bytes", |bytes| bytes > 0.0).await;
    let silent = message!(v1::WatchRequest { progress_ms: 60_000, ..of_key("k", "") });
    let mut watch = Watch::open(&node.channel().await, silent).await.unwrap();
    let mut source = EventSource::open(&node, "/watch?key=k&progress=60s", "").await;
    let poll = last_long_poll(&node).await;
    node.stop();
    assert!(!node.stderr().contains("stopped with requests under way"), "{}", node.stderr());
    assert_eq!(watch.next().await.unwrap(), []);
    assert!(matches!(grpc::detail(&watch.next().await.unwrap_err()), Detail::NodeUnavailable(_)));
    assert_eq!(source.next().await.0, "progress");
    assert_eq!(source.error_code().await, "not_ready");
    assert_eq!(poll.await.unwrap().status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_watches_are_cut_for_their_memory_and_resume_without_a_gap() {
    const WATCHES: usize = 64;
    const KEPT: usize = 7;
    let node = start("[server]\nsilence = '5s'\n");
    let value = vec![7; 8 << 20];
    let (narrow, channel) = (narrow_channel(&node).await, node.channel().await);
    let unread = (0..WATCHES).map(|_| Watch::open(&narrow, of_key("long", "")));
    let unread = try_join_all(unread).await.unwrap();
    let mut short = Watch::open(&channel, of_key("short", "")).await.unwrap();
    let before = node.resident_bytes();
    let version = put(&node, "long", &value);
    until_metric(&node, "raftkv_watch_bytes", |bytes| bytes > 0.0).await;
    assert!(send(&node, "GET /kv/long", b"").body == value);
    put(&node, "short", b"passes");
    assert_eq!(short.events().await.unwrap()[0].value, "passes");
    until_metric(&node, "raftkv_watchers", |open| {
        let grown = node.resident_bytes().saturating_sub(before);
        assert!(grown < 320 << 20, "{} MiB for messages of 512 MiB", grown >> 20);
        open <= (KEPT + 1) as f64
    })
    .await;

    let (mut cut, mut delivered) = (Vec::new(), Vec::new());
    for mut watch in unread {
        match watch.events().await {
            Ok(events) => delivered.push(events),
            Err(status) => {
                // After a part of a message, a gRPC library reports that in place of the node's status.
                let is_cut_short = status.code() == Code::Internal && status.details().is_empty();
                assert!(is_cut_short || status.message().contains("(watch-bytes)"), "{status:?}");
                cut.push(watch.token);
            }
        }
    }
    assert!((1..=KEPT).contains(&delivered.len()), "the last to get room keep it");
    let mut resumed = Watch::open(&channel, of_key("long", &cut.pop().unwrap())).await.unwrap();
    delivered.push(resumed.events().await.unwrap());
    for events in delivered {
        assert!(events.len() == 1 && events[0].value == value);
        assert_eq!(version, events[0].version.to_string());
    }
    until_metric(&node, "raftkv_watch_bytes", |bytes| bytes == 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_resumes_a_watch_that_was_cut_for_its_memory() {
    const WATCHES: usize = 10;
    let node = start("[server]\nsilence = '5s'\n");
    let mut watches = Vec::new();
    for _ in 0..WATCHES {
        watches.push(node.client().await.watch_key("long").await.unwrap());
    }
    let value = vec![7; 8 << 20];
    put(&node, "long", &value);
    until_metric(&node, "raftkv_watchers", |open| open < WATCHES as f64).await;
    for events in try_join_all(watches.iter_mut().map(raft_kv_client::Watch::next)).await.unwrap() {
        assert!(events.len() == 1 && events[0].value == value);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_ten_thousand_idle_watches_gets_its_event() {
    let node = start("");
    put(&node, "first", b"");
    // At the default interval, 2,000 progress marks a second take all the CPU time that the node gets beside other tests.
    let idle = |key: String| message!(v1::WatchRequest { progress_ms: 60_000, ..of_key(&key, "") });
    let mut watches = Vec::new();
    for connection in 0..100 {
        let channel = node.channel().await;
        let open = |place| Watch::open(&channel, idle(format!("{connection}-{place}")));
        watches.extend(try_join_all((0..100).map(open)).await.unwrap());
    }
    assert_eq!(metric(&node, "raftkv_watchers"), 10_000.0);
    put(&node, "12-34", b"woken");
    assert_eq!(watches[1234].events().await.unwrap()[0].value, "woken");
}
