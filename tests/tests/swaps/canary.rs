//! What a canary is judged by, and what is undone with it.

use raft_kv_tests::Cluster;
use serde_json::json;

use crate::{
    module::Version,
    support::{activate, active_as, keys, shard_of, split, three_nodes, upload},
};

/// A cluster whose canary, `shard_0`, was split while it is watched, and the path of the activation.
fn split_canary() -> (Cluster, String) {
    let two = Version::new(2);
    let cluster = three_nodes(&Version::new(1), 1);
    upload(&cluster, 0, &two);
    let body = json!({
        "version": two.text(), "shards": ["shard_0"], "canary": "shard_0", "canary_seconds": 600,
    });
    let begun =
        cluster.request(0, "POST", "/admin/plugin/vers/activate?timeout=0", &body.to_string());
    assert_eq!(begun.status, 202, "{}", begun.text());
    active_as(&cluster, 0, 2);
    split(&cluster, "shard_0", "shard_7");
    (cluster, format!("/admin/operation/{}?timeout=60", begun.json()["id"]))
}

#[tokio::test]
async fn a_shard_split_off_a_switched_one_is_switched_back_with_it() {
    let (cluster, operation) = split_canary();
    let ended = cluster.request(0, "DELETE", &operation, "");
    assert!(ended.text().contains("it was cancelled"), "{}", ended.text());
    assert_eq!(active_as(&cluster, 0, 1).len(), 2);
}

fn key_of(cluster: &Cluster, shard: &str) -> String {
    keys(40).into_iter().find(|key| shard_of(cluster, key) == shard).unwrap()
}

#[tokio::test]
async fn a_fault_on_a_shard_split_off_the_canary_undoes_the_activation() {
    let (cluster, operation) = split_canary();
    let (client, key) = (cluster.client().await, key_of(&cluster, "shard_7"));
    client.apply(&key, "t").await.unwrap_err();
    let ended = cluster.request(0, "GET", &operation, "");
    assert!(ended.text().contains("fault on the canary, shard shard_7"), "{}", ended.text());
    assert_eq!(active_as(&cluster, 0, 1).len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_canary_passes_with_a_warning_whatever_fails_on_other_shards() {
    let one = Version::new(1);
    let cluster = three_nodes(&one, 2);
    let (client, key) = (cluster.client().await, key_of(&cluster, "shard_0"));
    let trapping = tokio::spawn(async move {
        loop {
            let _ = client.apply(&key, "t").await;
        }
    });
    let canary = json!({"fuel": 5_000_000, "canary": "shard_1", "canary_seconds": 2});
    let answer = activate(&cluster, 0, &one, &canary);
    trapping.abort();
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert!(answer.text().contains("shard shard_1, saw no commands"), "{}", answer.text());
}
