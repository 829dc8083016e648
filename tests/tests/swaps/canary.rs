//! What a canary is judged by, and what is undone with it.

use raft_kv_tests::Cluster;
use serde_json::json;

use crate::{
    module::Version,
    support::{active_as, split, three_nodes, upload},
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
