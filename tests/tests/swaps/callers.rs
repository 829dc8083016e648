//! A plugin that asks for the caller's name gets it on every request path.

use std::{fs, time::Duration};

use raft_kv_client::RaftKVClient;
use raft_kv_proto::{
    message,
    v1::{ApplyRequest, QueryRequest},
};
use raft_kv_tests::{Cluster, ClusterOptions, Node, NodeOptions, grpc, http, wait_for};
use sha2::{Digest, Sha256};
use tonic::Request;

use crate::{
    module::Version,
    support::{send, three_nodes},
};

const WITHIN: Duration = Duration::from_secs(30);

/// Stores and answers the name of each command's caller, and answers that of each query's; `-` for none.
const TELLS_CALLER: &str = r#"(module
    (@custom "raftkv" "name=tells\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "caller" (func $caller (param i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func $run (param $writes i32) (local $size i32)
        (loop $again
            (if (i64.lt_s (call $next (i32.const 1024) (i32.const 4096)) (i64.const 0)) (then (return)))
            (i32.store8 (i32.const 0) (i32.const 45))
            (local.set $size (i32.wrap_i64 (call $caller (i32.const 0) (i32.const 64))))
            (if (i32.lt_s (local.get $size) (i32.const 0)) (then (local.set $size (i32.const 1))))
            (if (local.get $writes)
                (then (call $put (i32.const 0) (local.get $size) (i32.const 0) (i32.const 0))))
            (call $respond (i32.const 0) (local.get $size))
            (br $again)))
    (func (export "apply") (call $run (i32.const 1)))
    (func (export "query") (call $run (i32.const 0))))"#;

fn module() -> Vec<u8> {
    wat::parse_str(TELLS_CALLER).unwrap()
}

fn token_of(user: &str) -> String {
    format!("token-of-{user}")
}

/// Starts a stopped node with the users `alice` and `bob`. The other nodes have none, and serve the test's
/// admin calls.
fn restart_with_users(node: &mut Node) {
    let user = |name: &str| {
        let hash = hex::encode(Sha256::digest(token_of(name)));
        format!("[users.{name}]\ntokens = [\"sha256:{hash}\"]\nwrite = [\"\"]\n")
    };
    let file = node.folder().join("users.toml");
    fs::write(&file, user("alice") + &user("bob")).unwrap();
    node.add_env("RAFT_KV_AUTH_FILE", file.display().to_string());
    node.launch();
    wait_for("the node to be ready", WITHIN, || {
        let answer = http::Connection::open(node.address()).ok()?.get("/readyz").ok()?;
        (answer.status == 200).then_some(())
    });
}

/// The plugin's answer to a request of `user` over HTTP.
fn post(node: &Node, target: &str, user: &str, more: &[(&str, &str)]) -> String {
    let bearer = format!("Bearer {}", token_of(user));
    let headers = [&[("authorization", bearer.as_str())][..], more].concat();
    let answer = node.http().request_with_headers("POST", target, &headers, b"x").unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.text()
}

fn by<T>(user: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token_of(user));
    request.metadata_mut().insert("authorization", bearer.parse().unwrap());
    request
}

/// Restarts a node without users, so that the test can compare its replicas.
async fn assert_replicas_identical(cluster: &mut Cluster, place: usize) {
    cluster.node_mut(place).stop();
    cluster.node_mut(place).remove_env("RAFT_KV_AUTH_FILE");
    cluster.node_mut(place).remove_env("RAFTKV_FAILPOINTS");
    cluster.node_mut(place).restart();
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_is_told_the_user_of_each_api_also_through_a_node_without_a_replica() {
    let node = NodeOptions::new().shards(1).plugin_module(module());
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let outsider = cluster.join(0);
    cluster.node_mut(outsider).wait_until_ready();
    cluster.agreed_view();
    cluster.node_mut(outsider).stop();
    restart_with_users(cluster.node_mut(outsider));

    let gateway = cluster.node(outsider);
    let mut machine = grpc::state_machine(gateway.channel().await);
    for user in ["alice", "bob"] {
        // Both use one idempotency key, and neither gets the other's stored answer.
        assert_eq!(post(gateway, "/apply/k", user, &[("idempotency-key", "same")]), user);
        assert_eq!(post(gateway, "/query/k", user, &[]), user);
        let apply =
            by(user, message!(ApplyRequest { key: "k".into(), command: "x".into(), once: None }));
        assert_eq!(machine.apply(apply).await.unwrap().into_inner().response, user);
        let query = by(
            user,
            message!(QueryRequest { key: "k".into(), request: "x".into(), consistency: 0 }),
        );
        assert_eq!(machine.query(query).await.unwrap().into_inner().response, user);
        let client = RaftKVClient::builder().endpoints([gateway.endpoint()]).direct(false);
        let client = client.token(token_of(user)).connect().await.unwrap();
        assert_eq!(client.apply("k", "x").await.unwrap(), user);
        assert_eq!(client.query("k", "x").await.unwrap(), user);
    }
    // A node without users ignores tokens.
    assert_eq!(post(cluster.node(0), "/apply/k", "alice", &[]), "-");
    assert_eq!(post(cluster.node(0), "/query/k", "alice", &[]), "-");
    assert_replicas_identical(&mut cluster, outsider).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_proposed_without_its_caller_is_rejected_and_proposed_again_with_it() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    assert_eq!(send(&cluster, 0, &module()).status, 200);
    // The third node keeps the routing table that it starts with, so it misses the activation.
    cluster.node_mut(2).stop();
    cluster.node_mut(2).add_env("RAFTKV_FAILPOINTS", "task-routing=sleep(3600000)");
    cluster.leader_of("shard_0").await;
    restart_with_users(cluster.node_mut(2));
    post(cluster.node(2), "/apply/k", "alice", &[]);
    let body = r#"{"version": "1.0.0", "shards": "all", "force": true}"#;
    let switched = cluster.request(0, "POST", "/admin/plugin/tells/activate?timeout=60", body);
    assert_eq!(switched.json()["state"], "done", "{}", switched.text());

    assert_eq!(post(cluster.node(2), "/apply/k", "alice", &[]), "alice");
    assert_eq!(post(cluster.node(2), "/query/k", "bob", &[]), "bob");
    assert_replicas_identical(&mut cluster, 2).await;
}
