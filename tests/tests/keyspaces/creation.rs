//! A creation needs only a majority of its nodes.

use std::{fs, time::Duration};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_secs(60);
/// The node that takes the requests. It never fails.
const GATEWAY: usize = 2;

#[track_caller]
fn ok(cluster: &Cluster, method: &str, target: &str, body: &str) -> Value {
    let answer = cluster.request(GATEWAY, method, target, body);
    assert!(answer.status < 300, "{method} {target}: {}", answer.text());
    answer.json()
}

fn begin_creation(cluster: &Cluster, name: &str) -> Value {
    let body = json!({"keyspace": name, "shards": 2}).to_string();
    ok(cluster, "POST", "/admin/keyspace?timeout=0", &body)["id"].clone()
}

fn await_done(cluster: &Cluster, id: &Value) {
    let ended = wait_for("the creation's end", WITHIN, || {
        let answer = cluster.request(GATEWAY, "GET", &format!("/admin/operation/{id}"), "");
        (answer.status == 200).then(|| answer.json()).filter(|it| it["state"] != "running")
    });
    assert_eq!(ended["state"], "done", "{ended}");
}

fn write_to_all_shards(cluster: &Cluster, name: &str) {
    for key in 0..8 {
        ok(cluster, "PUT", &format!("/ks/{name}/kv/{key}"), "v");
    }
}

async fn assert_whole(cluster: &Cluster) {
    cluster.wait_for_connections();
    let view = cluster.agreed_view();
    for shard in view.shard_ids() {
        assert_eq!(view.replicas(&shard).unwrap().len(), 3, "{shard}");
    }
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyspace_is_created_while_metas_leader_dies_and_while_it_is_dead() {
    let folder = TempDir::new().unwrap();
    let hold = folder.path().join("hold");
    let point = format!("founded=hold({})", hold.display());
    let node = NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", point);
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.wait_for_connections();
    cluster.stop_balancer();
    cluster.client().await.transfer_leader("meta", "node1").await.unwrap();

    fs::write(&hold, "").unwrap();
    let id = begin_creation(&cluster, "during");
    wait_for("the first record", WITHIN, || cluster.view().replicas("during.0"));
    cluster.kill(0);
    fs::remove_file(&hold).unwrap();
    await_done(&cluster, &id);
    write_to_all_shards(&cluster, "during");
    await_done(&cluster, &begin_creation(&cluster, "after"));
    write_to_all_shards(&cluster, "after");

    cluster.restart(0);
    cluster.wait_until_ready();
    assert_whole(&cluster).await;
}
