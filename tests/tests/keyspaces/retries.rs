//! A retry gets its first answer, whatever has changed since.

use std::{fs, time::Duration};

use raft_kv_proto::{
    message,
    v1::{self, objects_client::ObjectsClient},
};
use raft_kv_tests::{ClusterOptions, Node, cli, grpc, wait_for};
use rand::Rng;
use serde_json::json;
use tonic::Code;

use crate::requests::{PATIENCE, assert_error, ok, options, send};

/// A plugin that answers commands with its version and a digit of their log index. `kind` is that of
/// its method `pay`; without one it has no objects.
fn shop(version: u8, kind: Option<&str>) -> Vec<u8> {
    let interface = kind.map_or_else(String::new, |kind| {
        let (name, kind) = if kind == "removed" { ("other", "command") } else { ("pay", kind) };
        let methods = [json!({"name": name, "kind": kind, "arguments": [], "result": {}})];
        let interface = json!({"format": 1, "name": "Shop", "layout": 1, "methods": methods});
        format!(r#"(@custom "raftkv.interface" {:?})"#, interface.to_string())
    });
    let query = match kind {
        Some("query") => "(call $respond (i32.const 0) (i32.const 1))",
        _ => "(call $fail (i32.const 1000404) (i32.const 200) (i32.const 19))",
    };
    let each = |export: &str, body: &str| {
        format!(
            r#"(func (export "{export}") (loop $again
                (br_if 1 (i64.lt_s (call $next (i32.const 1024) (i32.const 1024)) (i64.const 0)))
                {body} (br $again)))"#
        )
    };
    // The answer is too long to be kept in its session's row.
    let apply = "(drop (call $context (i32.const 300) (i32.const 64)))
        (i32.store8 (i32.const 1) (i32.add (i32.const 48) (i32.rem_u (i32.load (i32.const 300)) (i32.const 10))))
        (call $respond (i32.const 0) (i32.const 100))";
    wat::parse_str(format!(
        r#"(module (@custom "raftkv" "name=shop\nversion={version}.0.0\nabi=1\n") {interface}
            (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
            (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
            (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
            (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
            (memory (export "memory") 1)
            (data (i32.const 0) "{version:<100}") (data (i32.const 200) "unknown_method: pay")
            {} {})"#,
        each("apply", apply),
        each("query", query),
    ))
    .unwrap()
}

fn activate(node: &Node, version: u8, kind: Option<&str>) {
    let upload = send(node, "POST /admin/plugin", &[], shop(version, kind));
    assert_eq!(upload.status, 200, "{}", upload.text());
    let words = format!(
        "plugin activate shop {version}.0.0 --force --allow-breaking --config {version} --fuel {version}000000"
    );
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, 0, "{}", ran.stderr);
}

fn once(session: u64, sequence: u64) -> Option<v1::Once> {
    let not_after_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 1_800_000;
    Some(message!(v1::Once { session, sequence, not_after_ms, acked_below: 0 }))
}

fn increment(session: u64, sequence: u64) -> v1::IncrementRequest {
    message!(v1::IncrementRequest { key: "marked".into(), delta: 1, once: once(session, sequence) })
}

fn over_http(node: &Node, id: u64, route: &str, body: &str) -> String {
    let token = format!("{id} {route}");
    let answer = send(node, route, &[("idempotency-key", &token)], body);
    format!("{} {}", answer.status, answer.text())
}

fn shown<T: std::fmt::Debug>(answer: Result<tonic::Response<T>, tonic::Status>) -> String {
    format!("{:?}", answer.map(tonic::Response::into_inner))
}

/// The answers to a call of `pay` by each API.
async fn payments(node: &Node, id: u64) -> [String; 3] {
    let (key, method) = ("ada".to_owned(), "pay".to_owned());
    let call = message!(v1::CallObjectRequest { key, method, once: once(id, 1) });
    [
        over_http(node, id, "POST /objects/ada/pay", "{}"),
        shown(ObjectsClient::new(node.channel().await).call(call).await),
        over_http(node, id, "POST /apply/ada", "pay {}"),
    ]
}

/// The answers to writes of the key-value store by each API.
async fn writes(node: &Node, id: u64) -> [String; 6] {
    let mut kv = grpc::kv(node.channel().await);
    let operation = |sequence| {
        message!(v1::Operation {
            operation: Some(v1::operation::Operation::Increment(increment(id, sequence))),
        })
    };
    let request = Some(v1::pipeline_request::Request::Increment(increment(id, 2)));
    let requests =
        tokio_stream::once(message!(v1::PipelineRequest { tag: 1, request, timeout_ms: 0 }));
    let pipeline = grpc::state_machine(node.channel().await).pipeline(requests).await;
    [
        format!("{:?}", pipeline.unwrap().into_inner().message().await),
        over_http(node, id, "PUT /kv/marked-text", "text"),
        // The plugin refuses this one.
        over_http(node, id, "POST /kv/marked-text/increment", ""),
        over_http(node, id, "POST /kv/marked/increment", ""),
        shown(kv.increment(increment(id, 1)).await),
        // It takes more than one lookup.
        shown(
            kv.batch(message!(v1::BatchRequest { operations: (3..600).map(operation).collect() }))
                .await,
        ),
    ]
}

/// Retries get their first answers, and new writes the refusal.
async fn assert_recalled(node: &Node, first: &[String; 6], refusal: &str) {
    wait_for(refusal, PATIENCE, || send(node, "PUT /kv/marked-new", &[], "").text().find(refusal));
    for (again, first) in writes(node, 1).await.iter().zip(first) {
        assert!(again == first, "{again:.300} after {first:.300}");
    }
    for answer in writes(node, 2).await {
        assert!(answer.contains(refusal), "{answer:.300}");
    }
    let other = over_http(node, 1, "PUT /kv/marked-text", "another text");
    assert!(other.contains(refusal), "{other}");
}

#[tokio::test]
async fn every_node_answers_a_retry_after_a_change_of_plugin_or_interface() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.stop_balancer();
    // It has no replica.
    cluster.join(0);
    cluster.wait_until_ready();
    let nodes = || (0..cluster.size()).map(|place| cluster.node(place));
    let written = writes(cluster.node(0), 1).await;
    activate(cluster.node(0), 1, Some("command"));
    cluster.agreed_view();
    let paid = payments(cluster.node(0), 11).await;
    assert!(paid[0].starts_with("200 1") && paid[1].starts_with("Ok"), "{paid:?}");
    for (version, kind, fresh) in [
        (2, Some("command"), "200 2"),
        (3, Some("removed"), "unknown_method"),
        (4, Some("query"), "200 4"),
        (5, None, "has no objects"),
    ] {
        activate(cluster.node(0), version, kind);
        for node in nodes() {
            wait_for(fresh, PATIENCE, || {
                over_http(node, rand::random(), "POST /objects/ada/pay", "{}").find(fresh)
            });
            assert_eq!(payments(node, 11).await, paid, "{kind:?}");
        }
    }
    for node in nodes() {
        assert_recalled(node, &written, "runs the plugin shop").await;
    }
}

#[tokio::test]
async fn a_full_disk_answers_retries() {
    let mut node = options().start();
    let first = writes(&node, 1).await;
    node.stop();
    node.add_env("RAFTKV_FAILPOINTS", "disk-full=refuse(marked)");
    node.restart();
    assert_recalled(&node, &first, "nearly full").await;
}

#[tokio::test]
async fn a_full_keyspace_answers_retries_and_waits_for_a_first_attempt_in_its_log() {
    let mut node = options().create();
    let hold = node.folder().join("hold");
    node.add_env("RAFTKV_FAILPOINTS", format!("apply=hold({})", hold.display()));
    node.restart();
    let first = writes(&node, 1).await;
    let mut value = vec![0; 6 << 20];
    rand::rng().fill_bytes(&mut value);
    assert_eq!(send(&node, "PUT /kv/large", &[], value).status, 200);
    ok(&node, "POST /admin/keyspace/default/quota", r#"{"max_bytes": 2000000}"#);
    assert_recalled(&node, &first, "above its quota").await;

    // The mark lets the first attempt pass, as a node does that has not heard of the quota yet.
    let mut kv = grpc::kv(node.channel().await);
    fs::write(&hold, "").unwrap();
    for is_first in [true, false] {
        let mut request = tonic::Request::new(increment(3, 1));
        request.set_timeout(Duration::from_secs(2));
        if is_first {
            request.metadata_mut().insert("raftkv-makes-room", "1".parse().unwrap());
        }
        assert_ne!(kv.increment(request).await.unwrap_err().code(), Code::ResourceExhausted);
    }
    fs::remove_file(&hold).unwrap();
    let total = kv.increment(increment(3, 1)).await.unwrap().into_inner().value;
    assert_eq!((total, ok(&node, "GET /kv/marked", "").text()), (601, "601".to_owned()));

    // A refusal is not an outcome: the same id is taken once there is room.
    let put = || send(&node, "PUT /kv/later", &[("idempotency-key", "later")], "");
    assert_error(&put(), 507, "quota_exceeded");
    ok(&node, "POST /admin/keyspace/default/quota", r#"{"max_bytes": 0}"#);
    wait_for("room", PATIENCE, || (put().status == 200).then_some(()));
}
