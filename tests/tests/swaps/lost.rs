//! Shards whose replicas have all halted are rebuilt from one of them, or deleted.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, eventually, files::files_with_suffix, http,
};
use serde_json::Value;

use crate::{
    module::{Answer, Version},
    support::{keys, shard_of},
};

const WITHIN: Duration = Duration::from_secs(60);
/// The deadline for an impossible operation to fail, on a busy machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(20);
const POINTS: &str = "RAFTKV_FAILPOINTS";
/// No replica can apply a command with this word.
const BROKEN: &str = "command=refuse(broken)";

/// A plugin that keeps the last command and answers it.
fn last_command(version: &str) -> Vec<u8> {
    let text = r#"(module
    (@custom "raftkv" "name=deep\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 2)
    (data (i32.const 0) "v")
    (func $pull (result i32) (i32.wrap_i64 (call $next (i32.const 1024) (i32.const 4096))))
    (func (export "apply") (local $bytes i32)
        (loop $again
            (local.set $bytes (call $pull))
            (if (i32.lt_s (local.get $bytes) (i32.const 0)) (then (return)))
            (call $put (i32.const 0) (i32.const 1) (i32.const 1024) (local.get $bytes))
            (call $respond (i32.const 1024) (local.get $bytes))
            (br $again)))
    (func (export "query")
        (loop $again
            (if (i32.lt_s (call $pull) (i32.const 0)) (then (return)))
            (call $respond (i32.const 8192) (i32.wrap_i64
                (call $get (i32.const 0) (i32.const 1) (i32.const 8192) (i32.const 4096))))
            (br $again))))"#;
    wat::parse_str(text.replace("1.0.0", version)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_plugin_file_is_damaged_starts_and_gets_it_from_the_others() {
    let plugin = Version::new(1).module();
    let node = NodeOptions::new().shards(1).plugin_module(plugin.clone());
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    let key = &keys(1)[0];
    client.apply(key, "i").await.unwrap();
    cluster.node_mut(2).stop();
    let files = files_with_suffix(&cluster.node(2).data_dir().join("plugins"), "wasm");
    fs::write(&files[0], b"damaged").unwrap();
    cluster.restart(2);
    cluster.wait_until_ready();
    client.apply(key, "i").await.unwrap();
    cluster.assert_replicas_identical().await;
    assert_eq!(fs::read(&files[0]).unwrap(), plugin);
}

/// Waits until `count` replicas of a shard have failed.
async fn failed(cluster: &Cluster, shard: &str, count: usize) {
    eventually(format!("{count} replicas of {shard} to fail"), WITHIN, async || {
        let view = cluster.view();
        (view.shard(shard)?["failed"].as_array()?.len() == count).then_some(())
    })
    .await;
}

/// Asks for a change that needs the shard's leader.
#[track_caller]
fn assert_refused_at_once(cluster: &Cluster, method: &str, target: &str, body: &str) {
    let began = Instant::now();
    let answer = cluster.request(0, method, &format!("{target}?timeout=60"), body);
    assert_eq!(answer.status, 409, "{target}: {}", answer.text());
    assert!(answer.text().contains("has no leader and can get none"), "{}", answer.text());
    assert!(answer.text().contains("shard rebuild"), "{}", answer.text());
    assert!(began.elapsed() < REFUSED_WITHIN, "{target}: {:?}", began.elapsed());
}

/// Waits for an operation to end. Nodes that abort meanwhile are restarted with only the `BROKEN`
/// failpoint.
async fn see_through(cluster: &mut Cluster, kind: &str) -> Value {
    eventually(format!("{kind} to end"), 2 * WITHIN, async || {
        for place in 0..cluster.size() {
            let node = cluster.node_mut(place);
            if node.exit_status().is_some() {
                node.wait_until_ended(WITHIN);
                node.remove_env(POINTS);
                node.add_env(POINTS, BROKEN);
                node.launch();
            }
        }
        let ask = |place| {
            let node = http::Connection::open(cluster.node(place).address());
            node.ok()?.request("GET", "/admin/operation", b"").ok()
        };
        let answer = (0..cluster.size()).find_map(ask)?;
        let operations = answer.json();
        let operations = operations["operations"].as_array()?;
        let found = operations.iter().find(|operation| operation["kind"] == kind)?;
        (found["state"] != "running").then(|| found.clone())
    })
    .await
}

async fn last(client: &RaftKVClient, key: &str) -> String {
    String::from_utf8(client.query(key, "?").await.unwrap().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_whose_replicas_all_fail_is_rebuilt_from_one_of_them_or_given_up() {
    let node = NodeOptions::new().shards(2).plugin_module(last_command("0.9.0"));
    let mut cluster = ClusterOptions::new().node(node).create();
    // Each node aborts at a different failpoint if it drives the operation.
    for (place, point) in ["refounded", "refound-open", "respread"].into_iter().enumerate() {
        cluster.node_mut(place).add_env(POINTS, format!("{point}=abort;{BROKEN}"));
    }
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.stop_balancer();
    let client = cluster.client().await;
    let uploaded = cluster.node(0).http().request("POST", "/admin/plugin", &last_command("1.0.0"));
    assert_eq!(uploaded.unwrap().status, 200);
    let body = r#"{"version": "1.0.0", "shards": "all"}"#;
    assert_eq!(cluster.request(0, "POST", "/admin/plugin/deep/activate", body).status, 200);
    // One key in each of the two shards.
    let mut seen = BTreeSet::new();
    let mut keys = keys(12);
    keys.retain(|key| seen.insert(shard_of(&cluster, key)));
    keys.sort_by_key(|key| shard_of(&cluster, key));
    for key in &keys {
        client.apply(key, "kept").await.unwrap();
        // Does not wait for the answer, because the client keeps retrying.
        let _ = tokio::time::timeout(Duration::from_millis(500), client.apply(key, "broken")).await;
    }
    for shard in ["shard_0", "shard_1"] {
        failed(&cluster, shard, 3).await;
    }
    assert_refused_at_once(
        &cluster,
        "POST",
        "/admin/shard/shard_0/split",
        r#"{"new_shards": ["shard_0", "shard_9"]}"#,
    );
    assert_refused_at_once(&cluster, "DELETE", "/admin/shard/shard_0", "");
    assert_refused_at_once(
        &cluster,
        "POST",
        "/admin/plugin/deep/activate",
        r#"{"version": "1.0.0", "shards": ["shard_0"], "fuel": 1000000}"#,
    );
    assert_refused_at_once(
        &cluster,
        "POST",
        "/admin/plugin/deep/rollback",
        r#"{"shards": ["shard_0"]}"#,
    );
    let target = "/admin/shard/shard_0/rebuild";
    let preview = cluster.request(0, "POST", target, r#"{"from": "node2", "dry_run": true}"#);
    assert_eq!(preview.status, 200, "{}", preview.text());
    let preview = preview.json();
    assert!(preview["replicas"].as_array().unwrap().iter().all(|r| r["state"] == "halted"));
    assert!(preview["may_be_lost"].to_string().contains("node2 was quarantined before entry"));

    // The node that is asked may stop before it answers.
    let mut http = cluster.node(0).http();
    let _ = http.request("POST", &format!("{target}?timeout=0"), br#"{"from": "node2"}"#);
    let ended = see_through(&mut cluster, "rebuild_shard").await;
    assert_eq!(ended["state"], "done", "{ended}");
    let deleted = eventually("an answer", WITHIN, async || {
        let mut node = http::Connection::open(cluster.node(0).address()).ok()?;
        let target = "/admin/shard/shard_1?force=true&timeout=60";
        node.request("DELETE", target, b"").ok().filter(|answer| answer.status == 200)
    })
    .await;
    assert_eq!(deleted.json()["state"], "done", "{}", deleted.text());
    assert_eq!(cluster.view().shard_ids(), ["shard_0"]);
    cluster.wait_until_ready();
    let client = cluster.client().await;
    assert_eq!(last(&client, &keys[0]).await, "kept");
    client.apply(&keys[0], "goes on").await.unwrap();
    assert_eq!(last(&client, &keys[0]).await, "goes on");
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_differ_stay_out_of_service_until_the_shard_is_rebuilt() {
    let plugin = Version::new(1).module();
    let node = NodeOptions::new().shards(1).plugin_module(plugin);
    let mut cluster = ClusterOptions::new().nodes(2).node(node).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    let key = &keys(1)[0];
    client.apply(key, "i").await.unwrap();
    client.apply(key, "s").await.unwrap();
    // A replica that applied these commands only after its restart would not differ.
    cluster.assert_replicas_identical().await;
    // The restart resets the plugin's in-memory state. With two diverged replicas, neither has a
    // majority.
    cluster.node_mut(1).stop();
    cluster.restart(1);
    cluster.wait_until_ready();
    client.apply(key, "s").await.unwrap();
    failed(&cluster, "shard_0", 2).await;
    for place in [0, 1] {
        cluster.node_mut(place).stop();
        cluster.restart(place);
    }
    for place in [0, 1] {
        let first = eventually("an answer", WITHIN, async || {
            let mut node = http::Connection::open(cluster.node(place).address()).ok()?;
            let status = node.get("/status").ok().filter(|answer| answer.status == 200)?.json();
            status["shards"].as_array()?.first().cloned()
        })
        .await;
        assert_eq!(first["role"], "quarantined", "{first}");
        let reason = first["reason"].as_str().unwrap();
        assert!(reason.contains("none is that of a majority: vers 0.1.0 may not be"), "{first}");
    }
    let body = r#"{"from": "node1"}"#;
    let rebuilt = eventually("the cluster to take operations", WITHIN, async || {
        let target = "/admin/shard/shard_0/rebuild?timeout=60";
        let answer = cluster.request(1, "POST", target, body);
        (answer.status == 200).then(|| answer.json())
    })
    .await;
    assert_eq!(rebuilt["state"], "done", "{rebuilt}");
    cluster.wait_until_ready();
    let client = cluster.client().await;
    let before = Answer::read(&client.query(key, "?").await.unwrap());
    let after = Answer::read(&client.apply(key, "i").await.unwrap());
    assert_eq!((before.count, after.count), (1, 2));
    assert!(after.index > before.index);
    cluster.assert_replicas_identical().await;
}
