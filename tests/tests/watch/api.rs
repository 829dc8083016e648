//! Watches and waiting queries over plain gRPC and HTTP.

mod bounds;
mod browser;
mod event_source;

use std::time::Duration;

use event_source::EventSource;
use raft_kv_plugin_kv::protocol::Query;
use raft_kv_proto::{
    message,
    v1::{self, error_detail::Detail, key_event::Kind},
};
use raft_kv_tests::{Metrics, Node, NodeOptions, grpc, http::Response};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming, transport::Channel};

const PATIENCE: Duration = Duration::from_secs(60);

fn start(settings: &str) -> Node {
    NodeOptions::new().default_plugin().shards(2).config(settings).start()
}

/// Sends `METHOD /path`, which has to succeed.
fn send(node: &Node, route: &str, body: &[u8]) -> Response {
    let (method, target) = route.split_once(' ').unwrap();
    let answer = node.http().request(method, target, body).unwrap();
    assert_eq!(answer.status, 200, "{route}: {}", answer.text());
    answer
}

/// The version of the value.
fn put(node: &Node, key: &str, value: &[u8]) -> Value {
    send(node, &format!("PUT /kv/{key}"), value).json()["version"].take()
}

fn create_keyspace(node: &Node, name: &str, events: &str) {
    let body = json!({"keyspace": name, "shards": 1, "events": events});
    send(node, "POST /admin/keyspace", body.to_string().as_bytes());
}

fn metric(node: &Node, name: &str) -> f64 {
    Metrics::of(node).sum(name, &[])
}

fn of_key(key: &str, token: &str) -> v1::WatchRequest {
    message!(v1::WatchRequest { key: key.to_owned().into(), token: token.to_owned() })
}

/// A gRPC watch, and its last token.
#[derive(Debug)]
struct Watch {
    messages: Streaming<v1::WatchResponse>,
    token: String,
}

impl Watch {
    async fn open(
        channel: &Channel,
        request: impl tonic::IntoRequest<v1::WatchRequest>,
    ) -> Result<Self, Status> {
        let messages = grpc::kv(channel.clone()).watch(request).await?.into_inner();
        let mut watch = Watch { messages, token: String::new() };
        assert_eq!(watch.next().await?, []);
        Ok(watch)
    }

    async fn next(&mut self) -> Result<Vec<v1::KeyEvent>, Status> {
        let message = timeout(PATIENCE, self.messages.message()).await.unwrap()?;
        let v1::WatchResponse { events, token, .. } = message.expect("a watch never ends with OK");
        self.token = token;
        Ok(events)
    }

    /// Skips progress marks.
    async fn events(&mut self) -> Result<Vec<v1::KeyEvent>, Status> {
        let skipping = async {
            loop {
                let events = self.next().await?;
                if !events.is_empty() {
                    return Ok(events);
                }
            }
        };
        timeout(PATIENCE, skipping).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_any_bytes_arrive_and_resume_over_both_protocols() {
    let node = start("");
    let channel = node.channel().await;
    let mut all = EventSource::open(&node, "/watch?prefix=", "").await;
    let mut topic = EventSource::open(&node, "/watch?topic=%FF&routing_key=%FF", "").await;
    let beginning = all.last_id.clone();
    let forged = "\r\n\nevent: error\nid: forged\ndata: {}\n\n";
    let version = put(&node, "a%0A%0Aid:", forged.as_bytes());
    let expected = json!([{"kind": "put", "key": "a\n\nid:", "value": forged, "version": version}]);
    assert_eq!(all.events().await, expected);
    let middle = all.last_id.clone();
    let version = put(&node, "%FF", b"\xfe");
    let mut expected =
        json!({"kind": "put", "key_base64": "/w==", "value_base64": "/g==", "version": version});
    assert_eq!(all.events().await, json!([expected]));
    let raw = json!([{"topic_base64": "/w==", "data_base64": "Af4=", "version": version}]);
    assert_eq!(topic.events().await, raw);

    let target = format!("/watch?prefix=&keys_only=true&token={beginning}");
    expected.as_object_mut().unwrap().remove("value_base64");
    assert_eq!(EventSource::open(&node, &target, &middle).await.events().await, json!([expected]));
    let topics = message!(v1::WatchTopicRequest { prefix: true, token: middle });
    let mut topics = grpc::state_machine(channel.clone()).watch(topics).await.unwrap().into_inner();
    topics.message().await.unwrap();
    let event = topics.message().await.unwrap().unwrap().events.remove(0);
    assert_eq!((&*event.topic, &*event.data), (&b"\xff"[..], &b"\x01\xfe"[..]));
    assert_eq!(version, event.version.to_string());

    send(&node, "DELETE /kv/%FF", b"");
    let kinds = vec![Kind::Delete.into()];
    let deletes = message!(v1::WatchRequest { prefix: true, kinds, ..of_key("", &beginning) });
    let event = Watch::open(&channel, deletes).await.unwrap().events().await.unwrap().remove(0);
    assert_eq!((event.kind(), &*event.key), (Kind::Delete, &b"\xff"[..]));
    let mut deletes =
        EventSource::open(&node, "/watch?prefix=&kinds=delete,expire", &beginning).await;
    let version = event.version.to_string();
    let expected = json!([{"kind": "delete", "key_base64": "/w==", "version": version}]);
    assert_eq!(deletes.events().await, expected);

    let mut long = EventSource::open(&node, "/watch?key=long", "").await;
    put(&node, "long", &vec![0; 200_000]);
    assert!(long.events().await[0]["value"] == "\0".repeat(200_000));
    assert!(metric(&node, "raftkv_watch_events_total") >= 8.0);
    assert!(metric(&node, "raftkv_event_bytes") >= 200_000.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_and_damaged_foreign_or_compacted_tokens_get_clear_errors() {
    let forgetful = NodeOptions::new().default_plugin().shards(2);
    let forgetful = forgetful.env("RAFT_KV_STORAGE_HISTORY_TIME", "0");
    let (node, stranger) =
        (forgetful.config("[limits]\nevent-bytes = 100000\n").start(), start(""));
    let channel = node.channel().await;
    create_keyspace(&node, "lean", "keys");
    let query = Query::Get { key: b"k" }.encode();
    let refused = |method: &str, target: &str, expected: (u16, &str), words: &str| {
        let answer = node.http().request(method, target, &query).unwrap();
        let (code, message) = answer.error();
        assert_eq!((answer.status, code.as_str()), expected, "{target}: {message}");
        assert!(message.contains(words), "{target}: {message}");
    };
    for header in ["raftkv-key", "raftkv-prefix"] {
        let long = "%ff".repeat(30_000);
        let answer =
            node.http().request_with_headers("GET", "/watch?token=x", &[(header, &long)], b"");
        assert!(answer.unwrap().error().1.contains("resume token"), "{header} selects the keys");
    }
    let invalid = (400, "invalid_argument");
    for (parameters, words) in [
        ("", "exactly one"),
        ("key=a&topic=b", "exactly one"),
        ("key=", "empty"),
        ("key=%f", "percent-encoded"),
        ("key=a&from=1", "is unknown"),
        ("key=a&kinds=put,get", "\"get\""),
        ("topic=a&kinds=put", "kinds"),
        ("key=a&routing_key=b", "routing key"),
        ("key=a&progress=5", "duration"),
        ("key=a&progress=0s", "100ms"),
    ] {
        refused("GET", &format!("/watch?{parameters}"), invalid, words);
    }
    for (parameters, words) in
        [("wait=1h", "wait"), ("after_index=-1", "after_index"), ("wait=1s&stale=true", "stale")]
    {
        refused("POST", &format!("/query/k?{parameters}"), invalid, words);
    }
    refused("GET", "/ks/none/watch?key=k", (404, "unknown_keyspace"), "none");
    refused("GET", "/ks/lean/watch?key=k", (409, "no_events"), "without values");
    let unknown_kind = message!(v1::WatchRequest { kinds: vec![9], ..of_key("k", "") });
    assert_eq!(
        Watch::open(&channel, unknown_kind).await.unwrap_err().code(),
        Code::InvalidArgument
    );

    let token = Watch::open(&channel, of_key("k", "")).await.unwrap().token;
    let mut bad = vec![
        EventSource::open(&stranger, "/watch?key=k", "").await.last_id,
        EventSource::open(&node, "/ks/lean/watch?key=k&keys_only=true", "").await.last_id,
        token.repeat(2),
    ];
    for (before, after) in (1..token.len()).map(|place| token.split_at(place)) {
        let other = if after.starts_with('A') { 'B' } else { 'A' };
        bad.extend([before.to_owned(), format!("{before}{other}{}", &after[1..])]);
    }
    for token in bad {
        let status = Watch::open(&channel, of_key("k", &token)).await.unwrap_err();
        assert!(
            matches!(grpc::detail(&status), Detail::InvalidArgument(it) if it.field == "token")
        );
        refused("GET", &format!("/watch?key=k&token={token}"), invalid, "token");
    }

    for _ in 0..8 {
        put(&node, "k", &vec![1; 60_000]);
    }
    let status =
        Watch::open(&channel, of_key("k", &token)).await.unwrap().events().await.unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange);
    assert!(matches!(grpc::detail(&status), Detail::Compacted(_)));
    assert_eq!(
        EventSource::open(&node, "/watch?key=k", &token).await.error_code().await,
        "compacted"
    );
    assert_eq!(metric(&node, "raftkv_watch_compacted_total"), 2.0);
}
