//! The audit log of a node with users.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use raft_kv_proto::v1;
use raft_kv_tests::{grpc, wait_for};
use serde_json::{Value, json};

use super::{PATIENCE, Users, send, signed};

/// The user, call and status of each line, once there are `count`.
fn lines(file: &Path, count: usize) -> Vec<Value> {
    let text = wait_for("the audit log", PATIENCE, || {
        fs::read_to_string(file).ok().filter(|text| text.matches('\n').count() >= count)
    });
    let summary = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(line["timestamp"].is_string() && line["caller"].is_string(), "{line}");
        json!([line["user"], line["call"], line["status"]])
    };
    text.lines().map(summary).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_admin_call_is_logged_with_its_user_and_outcome() {
    let users = Users::new();
    let alice = users.edit("add alice --write a");
    let file = users.folder.path().join("audit.log");
    let mut node = users.node().arg("--audit-file").arg(&file).start();
    for token in ["rkv_wrong", &alice, &users.root] {
        send(&node, token, "PUT /admin/balancer", r#"{"enabled":false}"#);
    }
    send(&node, &alice, "PUT /kv/a", "");
    let mut admin = grpc::admin(node.channel().await);
    admin.cluster(signed(&alice, v1::ClusterRequest::default())).await.unwrap_err();
    let expected = [
        json!([null, "PUT /admin/balancer", "401"]),
        json!(["alice", "PUT /admin/balancer", "403"]),
        json!(["root", "PUT /admin/balancer", "200"]),
        json!(["alice", "raftkv.v1.Admin/Cluster", "PermissionDenied"]),
    ];
    assert_eq!(lines(&file, 4), expected);
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);

    fs::rename(&file, file.with_extension("1")).unwrap();
    send(&node, &users.root, "GET /admin/balancer", "");
    node.stop();
    assert_eq!(lines(&file, 1), [json!(["root", "GET /admin/balancer", "200"])]);
    let log = node.stderr();
    assert!(log.contains("alice") && !log.contains("rkv_"), "{log}");
}

#[test]
fn a_user_without_roles_cannot_flood_the_audit_log() {
    let users = Users::new();
    let idle = users.edit("add idle");
    let file = users.folder.path().join("audit.log");
    let node = users.node().arg("--audit-file").arg(&file).start();
    for _ in 0..300 {
        assert_eq!(send(&node, &idle, "GET /admin/balancer", "").status, 403);
    }
    send(&node, &users.root, "GET /admin/balancer", "");
    let dropped = users.metric(&node, "raftkv_audit_dropped_lines_total") as usize;
    assert!((1..=200).contains(&dropped), "{dropped} lines were left out");
    let last = lines(&file, 301 - dropped).pop();
    assert_eq!(last, Some(json!(["root", "GET /admin/balancer", "200"])));
}

#[test]
fn calls_from_another_site_cannot_flood_the_audit_log() {
    let users = Users::new();
    let node = users.node().start();
    let mut connection = node.raw_http();
    for _ in 0..300 {
        let head = "DELETE /admin/shard/a HTTP/1.1\r\nhost: localhost\r\norigin: http://other.example\r\n\r\n";
        connection.send(head.as_bytes()).unwrap();
        assert_eq!(connection.receive().unwrap().status, 403);
    }
    let dropped = users.metric(&node, "raftkv_audit_dropped_lines_total") as usize;
    assert!((1..=200).contains(&dropped), "{dropped} lines were left out");
}
