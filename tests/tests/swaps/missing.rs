//! A node that lacks the module of a plugin that a shard runs or is switched to.

use std::{fs, time::Duration};

use raft_kv_tests::{NodeOptions, eventually, files};
use serde_json::json;

use crate::{
    module::{Answer, Version},
    support::{activate, active, three_nodes, upload},
};

const WITHIN: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_module_is_fetched_again_and_holds_up_no_other_shard() {
    let (one, two) = (Version::new(1), Version::new(2));
    let mut cluster = three_nodes(&one, 2);
    upload(&cluster, 0, &two);
    let has_it = |place| cluster.node(place).data_dir().join(file_of(&two)).exists();
    eventually("all nodes to have it", WITHIN, async || (0..3).all(has_it).then_some(())).await;
    cluster.node_mut(2).stop();
    fs::write(cluster.node(2).data_dir().join(file_of(&two)), b"\0asm").unwrap();
    cluster.restart(2);
    cluster.wait_until_ready();
    let answer = activate(&cluster, 0, &two, &json!({"shards": ["shard_0"]}));
    assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    let body = json!({"new_shards": ["shard_1", "shard_2"]}).to_string();
    let answer = cluster.request(0, "POST", "/admin/shard/shard_1/split", &body);
    assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    assert_eq!(active(&cluster, 0)["shard_0"].0, 2);
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_file_that_is_damaged_while_it_runs_is_fetched_again_for_a_snapshot() {
    let one = Version::new(1);
    let cluster = three_nodes(&one, 1);
    let answer = cluster.request(
        0,
        "DELETE",
        "/admin/shard/shard_0/replica/node3?replicas=2&timeout=60",
        "",
    );
    assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    // Either of the two may lead.
    let file = |place| cluster.node(place).data_dir().join(file_of(&one));
    fs::write(file(0), b"\0asm").unwrap();
    fs::remove_file(file(1)).unwrap();
    let body = json!({"node": "node3"}).to_string();
    let answer = cluster.request(0, "POST", "/admin/shard/shard_0/replica?timeout=60", &body);
    assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    assert!((0..2).any(|place| fs::read(file(place)).is_ok_and(|bytes| bytes == one.module())));
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_replica_that_lacked_its_module_works_after_an_upload_and_a_restart() {
    let one = Version::new(1);
    let mut node = NodeOptions::new().shards(1).plugin_module(one.module()).start();
    node.client().await.apply("a", "i").await.unwrap();
    node.stop();
    let file = node.data_dir().join(file_of(&one));
    fs::remove_file(&file).unwrap();
    node.launch();
    eventually("the node to listen", WITHIN, async || node.is_listening().then_some(())).await;
    eventually("the advice to restart", WITHIN, async || {
        let status = node.http().get("/status").ok()?;
        status.text().contains("restart this node").then_some(())
    })
    .await;
    eventually("the upload to be taken", WITHIN, async || {
        let answer = node.http().request("POST", "/admin/plugin", &one.module()).ok()?;
        (answer.status == 200).then_some(())
    })
    .await;
    node.stop();
    node.restart();
    let answer = node.client().await.apply("a", "i").await.unwrap();
    assert_eq!(Answer::read(&answer).count, 2);
}

fn file_of(version: &Version) -> String {
    format!("plugins/{}.wasm", files::sha256(&version.module()))
}
