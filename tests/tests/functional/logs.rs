//! The node's log: JSON lines, the audit log, slow requests, levels that change at run time.

use std::{process::Command, time::Duration};

use raft_kv_proto::{
    message,
    v1::{
        ClusterRequest, DeletePluginRequest, DeleteRequest, GetRequest, IncrementRequest,
        PutRequest,
    },
};
use raft_kv_tests::{Node, NodeOptions, ReservedPort, binary, grpc, wait_for};
use serde_json::{Value, json};

const LOGGED_WITHIN: Duration = Duration::from_secs(30);

fn json_node() -> NodeOptions {
    NodeOptions::new().shards(1).arg("--log-format").arg("json")
}

/// The lines that are complete. Each has to be JSON.
fn lines(node: &Node) -> Vec<Value> {
    let log = node.stderr();
    let complete = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let parse = |line: &str| {
        serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{error}: {line}"))
    };
    complete.map(parse).collect()
}

/// The fields of a target's lines, once there are at least `count`.
fn fields_of(node: &Node, target: &str, count: usize) -> Vec<Value> {
    wait_for(format!("{count} lines of {target}"), LOGGED_WITHIN, || {
        let found = lines(node).into_iter().filter(|line| line["target"] == target);
        let fields: Vec<Value> = found.map(|line| line["fields"].clone()).collect();
        (fields.len() >= count).then_some(fields)
    })
}

#[test]
fn with_log_format_json_even_the_reason_for_not_starting_is_json() {
    let mut node = json_node().arg("--node-id").arg("not an id").create();
    node.launch();
    assert_eq!(node.wait_until_ended(LOGGED_WITHIN).code(), Some(2));
    let last = lines(&node).pop().unwrap();
    assert_eq!(last["level"], "ERROR");
    assert!(last["message"].as_str().unwrap().contains("--node-id"), "{last}");
    assert!(last["timestamp"].as_str().unwrap().ends_with('Z'), "{last}");
}

#[tokio::test]
async fn each_changing_admin_call_is_logged_with_its_caller_and_no_other_call() {
    let node = json_node().start();
    let mut admin = grpc::admin(node.channel().await);
    admin.cluster(ClusterRequest::default()).await.unwrap();
    assert_eq!(node.http().get("/admin/shard").unwrap().status, 200);
    assert_eq!(node.http().request("PUT", "/kv/k", b"v").unwrap().status, 200);
    let body = br#"{"new_shards": ["shard_0", "half"]}"#;
    let split = node.http().request("POST", "/admin/shard/shard_0/split", body).unwrap();
    assert_eq!(split.status, 200, "{}", split.text());
    let request = message!(DeletePluginRequest { name: "absent".into(), version: "1.0.0".into() });
    let refusal = admin.delete_plugin(request).await.unwrap_err();

    let calls = fields_of(&node, "audit", 2);
    let [http, grpc] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!(http["call"], "POST /admin/shard/shard_0/split");
    assert_eq!(http["status"], "200");
    assert!(http["detail"].as_str().unwrap().contains("done"), "{http}");
    assert_eq!(grpc["call"], "raftkv.v1.Admin/DeletePlugin");
    assert_eq!(grpc["status"], format!("{:?}", refusal.code()));
    assert_eq!(grpc["detail"], "plugin absent 1.0.0");
    for call in [http, grpc] {
        let caller = call["caller"].as_str().unwrap();
        assert!(caller.starts_with("127.0.0.1:") && caller != node.address().to_string(), "{call}");
    }
}

#[test]
fn the_audit_log_has_the_arguments_of_calls_that_begin_no_operation() {
    let node = json_node().start();
    let calls = [
        ("set-time", r#"{"to_unix_ms": 5, "dry_run": true}"#, "shard shard_0 to 5, dry run: true"),
        ("transfer-leader", r#"{"to": "absent"}"#, "shard shard_0 to absent"),
    ];
    for (place, (call, body, detail)) in calls.into_iter().enumerate() {
        let target = format!("/admin/shard/shard_0/{call}");
        node.http().request("POST", &target, body.as_bytes()).unwrap();
        assert_eq!(fields_of(&node, "audit", place + 1)[place]["detail"], detail);
    }
}

#[test]
fn a_slow_request_is_logged_without_its_key() {
    let options = json_node().config("[limits]\nrequest-timeout-ms = 1000\n");
    let mut node = options.env("RAFTKV_FAILPOINTS", "apply=sleep(3600000)").create();
    node.launch();
    wait_for("the node to serve", LOGGED_WITHIN, || {
        node.stderr().contains("serves gRPC and HTTP").then_some(())
    });
    assert_ne!(node.http().request("PUT", "/kv/secret", b"v").unwrap().status, 200);
    let slow = fields_of(&node, "slow", 1).remove(0);
    assert_eq!((slow["op"].as_str(), slow["shard"].as_str()), (Some("put"), Some("shard_0")));
    assert!(slow["duration_ms"].as_u64().unwrap() >= 100, "{slow}");
    assert!(!node.stderr().contains("secret"));
}

#[test]
fn the_audit_log_has_the_callers_request_id() {
    let node = json_node().start();
    let (with_id, body) = ([("x-request-id", "deploy-7")], br#"{"enabled": false}"#);
    node.http().request_with_headers("PUT", "/admin/balancer", &with_id, body).unwrap();
    assert_eq!(fields_of(&node, "audit", 1)[0]["request_id"], "deploy-7");
    node.http().request("PUT", "/admin/balancer", body).unwrap();
    assert_eq!(fields_of(&node, "audit", 2)[1].get("request_id"), None);
}

/// A node that logs errors only, and to which every request is slow.
fn quiet_node() -> Node {
    json_node().arg("--log").arg("error").config("[limits]\nslow-request = \"0ms\"\n").start()
}

fn put_levels(node: &Node, body: &Value) -> (u16, Value) {
    let answer = node.http().request("PUT", "/admin/log", body.to_string().as_bytes()).unwrap();
    (answer.status, answer.json())
}

fn levels(node: &Node) -> Value {
    node.http().get("/admin/log").unwrap().json()
}

#[test]
fn an_override_takes_effect_at_once_and_a_request_above_the_threshold_is_logged() {
    let node = quiet_node();
    assert_eq!(levels(&node), json!({"node_id": "node1", "configured": "error", "filter": ""}));
    let (status, set) = put_levels(&node, &json!({"filter": "warn, slow=info"}));
    assert_eq!((status, &set["filter"]), (200, &json!("warn,slow=info")));
    assert_eq!(levels(&node), set);
    assert_eq!(node.http().request("PUT", "/kv/k", b"v").unwrap().status, 200);
    let slow = fields_of(&node, "slow", 1).remove(0);
    assert_eq!((&slow["op"], &slow["result"]), (&json!("put"), &json!("ok")));
}

#[test]
fn an_override_expires_and_the_configured_levels_return() {
    let mut node = quiet_node();
    let (_, set) = put_levels(&node, &json!({"filter": "info", "duration": "1h"}));
    assert!((1..=3_600_000).contains(&set["expires_in_ms"].as_u64().unwrap()), "{set}");
    put_levels(&node, &json!({"filter": "info", "duration": "50ms"}));
    wait_for("the override to expire", LOGGED_WITHIN, || {
        (levels(&node)["filter"] == "").then_some(())
    });
    assert_eq!(node.http().request("PUT", "/kv/k", b"v").unwrap().status, 200);
    node.stop();
    let last = lines(&node).pop().unwrap();
    assert!(last["message"].as_str().unwrap().contains("expired; back to error"), "{last}");
}

#[test]
fn an_override_outlasts_the_end_of_the_one_that_it_replaced() {
    let (node, timer) = (quiet_node(), quiet_node());
    put_levels(&node, &json!({"filter": "info", "duration": "300ms"}));
    put_levels(&node, &json!({"filter": "warn"}));
    put_levels(&timer, &json!({"filter": "info", "duration": "600ms"}));
    wait_for("a later override to expire", LOGGED_WITHIN, || {
        (levels(&timer)["filter"] == "").then_some(())
    });
    assert_eq!(levels(&node)["filter"], "warn");
}

#[test]
fn an_override_replaces_a_configured_level_but_cannot_silence_the_audit_log() {
    let mut node = json_node().start();
    assert_eq!(put_levels(&node, &json!({"filter": "off,aud=off"})).0, 200);
    node.stop();
    let last = lines(&node).pop().unwrap();
    assert_eq!(last["fields"]["detail"], "log levels: off,aud=off", "{last}");
}

#[test]
fn a_malformed_override_is_refused_and_changes_nothing() {
    let node = quiet_node();
    put_levels(&node, &json!({"filter": "warn"}));
    for (body, words) in [
        (json!({"filter": "debgu"}), "the levels are off, error"),
        (json!({"filter": "raft_lite=loud"}), "neither a level nor TARGET=LEVEL"),
        (json!({"filter": "[{call}]=off"}), "neither a level nor TARGET=LEVEL"),
        (json!({"filter": "audit=off"}), "audit log cannot be changed"),
        (json!({"filter": "info,".repeat(300)}), "longer than 1024 bytes"),
        (json!({"filter": "info", "duration": "soon"}), "not a duration"),
        (json!({"filter": "info", "duration": "0s"}), "above 0"),
        (json!({"level": "info"}), "unknown field"),
    ] {
        let (status, answer) = put_levels(&node, &body);
        assert_eq!(status, 400, "{body}");
        assert!(answer["error"]["message"].as_str().unwrap().contains(words), "{answer}");
    }
    assert_eq!(levels(&node)["filter"], "warn");
}

#[tokio::test]
async fn no_level_logs_a_value_or_a_token() {
    let mut node = quiet_node();
    put_levels(&node, &json!({"filter": "trace"}));
    let bearer = [("authorization", "Bearer hush-hush")];
    node.http().request_with_headers("PUT", "/kv/k", &bearer, b"hush-hush").unwrap();
    let client = raft_kv_client::RaftKVClient::builder().endpoints(node.endpoint());
    let client = client.token("hush-hush").connect().await.unwrap();
    client.put("k", "hush-hush").await.unwrap();
    drop(client);
    node.signal(raft_kv_tests::Signal::TERM);
    raft_kv_tests::eventually("the node to stop", LOGGED_WITHIN, async || node.exit_status()).await;
    assert!(lines(&node).iter().any(|line| line["level"] == "TRACE"));
    assert_eq!(node.stderr().lines().find(|line| line.contains("hush-hush")), None);
}

/// Both ways give the same answers, so only the log tells them apart.
#[tokio::test]
async fn short_grpc_calls_for_one_key_take_the_shortcut_and_long_ones_do_not() {
    const TARGET: &str = "raft_kv::api::grpc::shortcut";
    let node = quiet_node();
    assert_eq!(put_levels(&node, &json!({"filter": format!("{TARGET}=trace")})).0, 200);
    let mut kv = grpc::kv(node.channel().await);
    for bytes in [20_000, 100] {
        let value = vec![7_u8; bytes].into();
        kv.put(message!(PutRequest { key: "k".into(), value })).await.unwrap();
    }
    kv.get(message!(GetRequest { key: "k".into(), consistency: 0 })).await.unwrap();
    kv.delete(message!(DeleteRequest { key: "k".into() })).await.unwrap();
    kv.increment(message!(IncrementRequest { key: "k".into(), delta: 1, once: None }))
        .await
        .unwrap();
    let taken = fields_of(&node, TARGET, 4);
    let paths: Vec<&str> = taken.iter().filter_map(|fields| fields["path"].as_str()).collect();
    let expected =
        ["Put", "Get", "Delete", "Increment"].map(|name| format!("/raftkv.v1.Kv/{name}"));
    assert_eq!(paths, expected);
}

#[test]
fn the_command_changes_each_endpoint_also_after_one_has_failed() {
    let (first, down, last) = (quiet_node(), ReservedPort::take(), quiet_node());
    let endpoints = format!("{},{},{}", first.address(), down.address(), last.address());
    let mut command = Command::new(binary("raft-kv-client"));
    command.args(["--endpoints", &endpoints, "--timeout", "2s", "--output", "json"]);
    let output = command.args(["log-level", "warn", "--for", "1h"]).output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(&down.address().to_string()));
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("expires_in_ms").count(), 2);
    for node in [first, last] {
        assert_eq!(levels(&node)["filter"], "warn");
    }
}
