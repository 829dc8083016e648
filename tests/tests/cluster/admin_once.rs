//! An admin request with an id takes effect once, and each attempt gets the first one's outcome.

use std::{fs, time::Duration};

use raft_kv_client::{Change, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{DeleteShardRequest, SetBalancerRequest, SplitShardRequest},
};
use raft_kv_tests::{Cluster, Node, NodeOptions, ReservedPort, grpc, http::Response, workspace};
use serde_json::json;
use tonic::{Code, Request};

const WITHIN: Duration = Duration::from_secs(60);
const FAILPOINTS: &str = "RAFTKV_FAILPOINTS";

fn try_send(node: &Node, key: &str, call: &str, body: &[u8]) -> std::io::Result<Response> {
    let (method, target) = call.split_once(' ').unwrap();
    node.http().request_with_headers(method, target, &[("idempotency-key", key)], body)
}

/// The status and the text of the answer.
fn send(node: &Node, key: &str, call: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    let answer = try_send(node, key, call, body.as_ref()).unwrap();
    (answer.status, answer.text())
}

fn old_module() -> Vec<u8> {
    fs::read(workspace().join("tests/fixtures/kv-0.1.0.wasm")).unwrap()
}

fn split(shard: &str, new: &str) -> SplitShardRequest {
    let new_shards = vec![shard.into(), new.into()];
    message!(SplitShardRequest {
        shard: shard.into(),
        new_shards,
        timeout_ms: 60_000,
        request_id: 77
    })
}

#[tokio::test]
async fn another_request_with_a_used_id_is_refused() {
    let node = Node::start();
    let mut admin = grpc::admin(node.channel().await);
    admin.split_shard(split("shard_0", "a")).await.unwrap();
    let refused = admin.split_shard(split("shard_1", "b")).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    let delete = message!(DeleteShardRequest { shard: "shard_2".into(), request_id: 77 });
    assert_eq!(admin.delete_shard(delete).await.unwrap_err().code(), Code::InvalidArgument);
    let balancer = |enabled, key: &str| {
        let mut request = Request::new(message!(SetBalancerRequest { enabled }));
        request.metadata_mut().insert("idempotency-key", key.parse().unwrap());
        request
    };
    admin.set_balancer(balancer(false, "k")).await.unwrap();
    for key in ["k", "", &"k".repeat(256)] {
        let refused = admin.set_balancer(balancer(true, key)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{key:?}");
    }
    let state = node.client().await.admin().cluster().await.unwrap();
    assert_eq!((state.shards.len(), state.balancer), (5, false));
}

#[test]
fn retries_after_a_crash_get_the_first_answers_and_change_nothing() {
    let mut node = NodeOptions::new().default_plugin().shards(1).start();
    let (module, port) = (old_module(), ReservedPort::take());
    let new_node = json!({"node_id": "node2", "address": port.address().to_string()}).to_string();
    // Later calls undo earlier ones, or remove the causes of their refusals.
    let calls: &[(&str, &[u8], u16)] = &[
        ("PUT /admin/balancer", br#"{"enabled": true}"#, 200),
        ("PUT /admin/balancer", br#"{"enabled": false}"#, 200),
        ("DELETE /admin/shard/half", b"", 404),
        ("DELETE /admin/operation/1", b"", 404),
        ("POST /admin/shard/half/transfer-leader?timeout=0", br#"{"to": "node1"}"#, 404),
        ("POST /admin/shard/shard_0/split", br#"{"new_shards": ["shard_0", "half"]}"#, 200),
        ("POST /admin/shard/shard_0/set-time", b"{}", 200),
        ("POST /admin/plugin", b"no module", 400),
        ("POST /admin/plugin", &module, 200),
        ("DELETE /admin/plugin/kv/0.1.0", b"", 200),
        ("PUT /admin/keyspace/default/grants/keyspace/none", b"", 404),
        ("POST /admin/level/hold", b"", 200),
        ("POST /admin/level/raise", b"", 200),
        ("PUT /admin/log", br#"{"filter": "warn"}"#, 200),
        ("POST /admin/node", new_node.as_bytes(), 200),
        ("DELETE /admin/node/node2", b"", 200),
    ];
    let mut answers = Vec::new();
    for (n, (call, body, status)) in calls.iter().enumerate() {
        answers.push(send(&node, &n.to_string(), call, body));
        assert_eq!(answers[n].0, *status, "{call}: {}", answers[n].1);
    }
    node.kill();
    node.restart();
    // Its answer shows that the node has replayed meta's log.
    assert_eq!(send(&node, "barrier", "DELETE /admin/shard/none", "").0, 404);
    let state = || {
        let get = |path| node.http().get(path).unwrap().json();
        let cluster = get("/admin/cluster");
        let counts = [&cluster["nodes"], &get("/admin/plugin")["plugins"]]
            .map(|list| list.as_array().unwrap().len());
        json!([
            cluster["operations"],
            cluster["balancer"],
            cluster["level"],
            get("/admin/log"),
            counts
        ])
    };
    let before = state();
    for (n, (call, body, _)) in calls.iter().enumerate() {
        let call = call.trim_end_matches("?timeout=0");
        assert_eq!(send(&node, &n.to_string(), call, body), answers[n], "{call}");
        let (status, text) = send(&node, "barrier", call, body);
        assert!(status == 422 && text.contains("idempotency_key_reused"), "{call}: {text}");
        assert_eq!(state(), before, "{call}");
    }
}

#[tokio::test]
async fn an_outcome_outlasts_the_list_of_operations() {
    let node = NodeOptions::new().shards(1).start();
    let mut raw = grpc::admin(node.channel().await);
    let first = raw.split_shard(split("shard_0", "a")).await.unwrap().into_inner();
    let admin = node.client().await.admin();
    let (sources, target) = (vec!["shard_0".into(), "a".into()], "shard_0".into());
    admin.change(Change::MergeShards { sources, target }).await.unwrap();
    let port = ReservedPort::take();
    let new_node = json!({"node_id": "node2", "address": port.address().to_string()}).to_string();
    for n in 0..100 {
        assert_eq!(send(&node, &format!("add {n}"), "POST /admin/node", &new_node).0, 200);
        assert_eq!(send(&node, &format!("remove {n}"), "DELETE /admin/node/node2", "").0, 200);
    }
    admin
        .operation(first.operation.as_ref().unwrap().id)
        .await
        .expect_err("it is no longer listed");
    assert_eq!(raw.split_shard(split("shard_0", "a")).await.unwrap().into_inner(), first);
    assert_eq!(admin.cluster().await.unwrap().shards.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_knows_a_retry_after_a_change_of_metas_leader() {
    let cluster = Cluster::start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    client.transfer_leader("meta", "node1").await.unwrap();
    let call = "POST /admin/shard/shard_0/transfer-leader";
    let transfer = |place| send(cluster.node(place), "t", call, r#"{"to": "node1"}"#);
    let token = |place| send(cluster.node(place), "j", "POST /admin/node/node4/token", "").0;
    let first = transfer(0);
    assert_eq!((first.0, token(0)), (200, 200));
    for shard in ["meta", "shard_0"] {
        client.transfer_leader(shard, "node2").await.unwrap();
    }
    assert_eq!((transfer(2), token(2)), (first, 410));
    assert_eq!(cluster.leader_of("shard_0").await, 1);
}

#[test]
fn a_time_is_set_once_if_the_node_crashes_before_it_records_that() {
    let mut node =
        NodeOptions::new().shards(1).env(FAILPOINTS, "admin-call-performed=abort").start();
    let epoch = |node: &Node| {
        let status = node.status();
        let mut shards = status["shards"].as_array().unwrap().iter();
        shards.find(|shard| shard["name"] == "shard_0").unwrap()["epoch"].as_u64().unwrap()
    };
    let (before, call) = (epoch(&node), "POST /admin/shard/shard_0/set-time");
    assert!(try_send(&node, "k", call, b"{}").is_err());
    node.wait_until_ended(WITHIN);
    node.remove_env(FAILPOINTS);
    node.restart();
    let (status, text) = send(&node, "k", call, "{}");
    assert_eq!((status, epoch(&node)), (200, before + 1), "{text}");
}

/// Makes a call whose node crashes between its effect and its answer, and comes back.
async fn with_lost_answer<T: Send + 'static>(
    node: &mut Node,
    call: impl Future<Output = T> + Send + 'static,
) -> T {
    node.stop();
    node.add_env(FAILPOINTS, "admin-receipt-kept=abort");
    node.restart();
    let call = tokio::spawn(call);
    node.wait_until_ended(WITHIN);
    node.remove_env(FAILPOINTS);
    node.restart();
    call.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clients_own_retries_succeed_after_a_lost_answer() {
    let mut node = NodeOptions::new().default_plugin().shards(1).start();
    let client = RaftKVClient::builder()
        .endpoints(node.endpoint())
        .request_timeout(WITHIN)
        .connect()
        .await
        .unwrap();
    let admin = client.admin();
    admin.upload(old_module()).await.unwrap();
    with_lost_answer(&mut node, async move { admin.delete_plugin("kv", "0.1.0").await })
        .await
        .unwrap();
    let admin = client.admin();
    assert_eq!(admin.plugins().await.unwrap().len(), 1);
    let token =
        with_lost_answer(&mut node, async move { admin.create_join_token("node2", WITHIN).await });
    assert!(token.await.unwrap().secret.starts_with("rkvjoin_"));
}
