//! Health, alarms and metrics after the same calls.

use std::net::SocketAddr;

use raft_kv_tests::Etcd;
use serde_json::{Value, json};

use crate::{
    operators::{get, sample},
    support::*,
};

const SERIES: [&str; 7] = [
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_compact_revision",
    r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#,
    r#"grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#,
];

fn observe(address: SocketAddr) -> Vec<Value> {
    let call = |path: &str, body| post(address, &format!("/v3/{path}"), &[], &body).1;
    for key in ["a", "b", ""] {
        call("kv/put", json!({ "key": base64(key) }));
    }
    call("kv/compaction", json!({ "revision": 2 }));
    let mut seen =
        Vec::from(SERIES.map(|series| json!([series, sample(address, series).unwrap()])));
    for action in ["ACTIVATE", "DEACTIVATE"] {
        call("maintenance/alarm", json!({ "action": action, "memberID": 7, "alarm": "NOSPACE" }));
        seen.push(call("maintenance/status", json!({}))["errors"].take());
        for path in ["/health", "/health?exclude=NOSPACE", "/health?serializable=true"] {
            let (status, body) = get(address, path);
            let body: Value = serde_json::from_str(&body).unwrap();
            seen.push(json!([path, status, body["health"]]));
        }
    }
    seen
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn health_and_metrics_equal_those_of_etcd() {
    let (etcd, node) = (Etcd::start(), node());
    assert_eq!(observe(etcd_address(&node)), observe(etcd.address()));
}
