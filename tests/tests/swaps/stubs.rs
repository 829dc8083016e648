//! The gRPC stubs of a version that is deleted.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use raft_kv_tests::{Node, NodeOptions, eventually};
use serde_json::json;
use tonic::codegen::http;
use tower::ServiceExt;

use crate::reports::{says, start};

/// Its query `balance` answers 500, and declares this type.
fn bank(number: u8, result: &str) -> Vec<u8> {
    let method =
        json!({"name": "balance", "kind": "query", "arguments": [], "result": {"type": result}});
    let interface = json!({"format": 1, "name": "Bank", "layout": 1, "methods": [method]});
    wat::parse_str(format!(
        r#"(module (@custom "raftkv" "name=bank\nversion=0.{number}.0\nabi=1\n")
            (@custom "raftkv.interface" {:?})
            (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
            (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
            (memory (export "memory") 1) (data (i32.const 0) "500")
            (func (export "apply") (export "query") (loop $again
                (br_if 1 (i64.lt_s (call $next (i32.const 8) (i32.const 4096)) (i64.const 0)))
                (call $respond (i32.const 0) (i32.const 3)) (br $again))))"#,
        interface.to_string()
    ))
    .unwrap()
}

/// The encoded response of `balance`.
async fn balance(node: &Node) -> Bytes {
    let request = http::Request::post("/raftkv.ks.a.Bank/Balance")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(Full::new(Bytes::from_static(b"\0\0\0\0\x03\n\x01k"))));
    let response = node.channel().await.oneshot(request.unwrap()).await.unwrap();
    assert_eq!(response.headers().get("grpc-message"), None);
    response.into_body().collect().await.unwrap().to_bytes().split_off(5)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stub_of_a_deleted_version_reads_its_form_of_a_result() {
    let mut node = NodeOptions::new().shards(1).start();
    for (number, result) in (1..).zip(["number", "integer", "integer", "integer"]) {
        let upload = node.http().request("POST", "/admin/plugin", &bank(number, result)).unwrap();
        assert_eq!(upload.status, 200, "{}", upload.text());
    }
    says(&node, "keyspace create a --plugin bank --version 0.1.0", 0, "");
    // The running version's field comes first: its key, and a double.
    let first = balance(&node).await;
    let key_bytes = first.windows(8).position(|value| value == 500_f64.to_le_bytes()).unwrap();
    let old_field = &first[..key_bytes + 8];
    let has_old_field = |answer: Bytes| answer.windows(old_field.len()).any(|it| it == old_field);
    for number in 2..=4 {
        says(&node, &format!("plugin activate bank 0.{number}.0"), 0, "");
    }
    says(&node, "keyspace delete a --force", 0, "");
    says(&node, "keyspace create a --plugin bank", 0, "");
    // The second version inherits the interface of the first, and passes it on.
    for number in 1..=3 {
        says(&node, &format!("plugin delete bank 0.{number}.0"), 0, "");
        assert!(has_old_field(balance(&node).await), "without version {number}");
    }
    node.kill();
    node.restart();
    assert!(has_old_field(balance(&node).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_never_ran_leaves_no_interface() {
    let node = start("bank", [bank(1, "integer"), bank(2, "number")]);
    let has_double =
        async || balance(&node).await.windows(8).any(|value| value == 500_f64.to_le_bytes());
    assert!(has_double().await, "the stubs of an uploaded version are served");
    says(&node, "plugin delete bank 0.2.0", 0, "");
    eventually(
        "a result without the deleted version's form",
        Duration::from_secs(30),
        async || (!has_double().await).then_some(()),
    )
    .await;
}
