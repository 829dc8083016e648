//! The audit line of a refused gRPC call names its target, unless the caller is unknown.

use std::fs;

use raft_kv_proto::{message, v1};
use raft_kv_tests::{grpc, wait_for};
use serde_json::{Value, json};

use super::{PATIENCE, Users, signed};

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_call_of_a_known_user_is_logged_with_its_target() {
    let users = Users::new();
    let idle = users.edit("add idle");
    let file = users.folder.path().join("audit.log");
    let node = users.node().arg("--audit-file").arg(&file).start();
    let mut admin = grpc::admin(node.channel().await);
    let long = "x".repeat(2_000);
    for (token, shard) in [("rkv_wrong", "a"), (&idle, "b"), (&idle, &long), (&users.root, "c")] {
        let request = message!(v1::DeleteShardRequest { shard: shard.into() });
        admin.delete_shard(signed(token, request)).await.unwrap_err();
    }
    let remove = message!(v1::RemoveNodeRequest { node_id: "node1".into() });
    admin.remove_node(signed(&idle, remove)).await.unwrap_err();
    let cancel = message!(v1::OperationRequest { id: 7, timeout_ms: 0 });
    admin.cancel_operation(signed(&idle, cancel)).await.unwrap_err();
    let expected = [
        json!([null, "Unauthenticated", ""]),
        json!(["idle", "PermissionDenied", "shard b"]),
        json!(["idle", "PermissionDenied", ""]),
        json!(["root", "NotFound", "delete c"]),
        json!(["idle", "PermissionDenied", "node node1"]),
        json!(["idle", "PermissionDenied", "operation 7"]),
    ];
    let text = wait_for("the audit log", PATIENCE, || {
        fs::read_to_string(&file).ok().filter(|text| text.matches('\n').count() >= expected.len())
    });
    let summary = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        json!([line["user"], line["status"], line["detail"]])
    };
    assert_eq!(text.lines().map(summary).collect::<Vec<_>>(), expected);
}
