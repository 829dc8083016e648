//! A diverged replica is detected, quarantined and rebuilt.

use std::time::Duration;

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, cli, eventually};
use serde_json::Value;

use crate::{
    module::Version,
    support::{active_as, keys, three_nodes, upload, watched},
};

const WITHIN: Duration = Duration::from_secs(60);

/// Restarts a follower, which resets its plugin's in-memory counter, so that its replica diverges.
/// Returns the indexes of the leader and that follower.
async fn forget(cluster: &mut Cluster, client: &RaftKVClient, key: &str) -> (usize, usize) {
    for _ in 0..3 {
        client.apply(key, "s").await.unwrap();
    }
    // A replica that applied these commands only after its restart would not differ.
    cluster.assert_replicas_identical().await;
    let leader = cluster.leader_of("shard_0").await;
    let other = (leader + 1) % 3;
    cluster.node_mut(other).stop();
    cluster.restart(other);
    cluster.wait_until_ready();
    client.apply(key, "s").await.unwrap();
    (leader, other)
}

fn logs(cluster: &Cluster) -> String {
    (0..3).map(|place| cluster.node(place).stderr()).collect()
}

#[tokio::test]
async fn a_replica_that_differs_from_the_others_is_made_anew() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    let key = &keys(1)[0];
    let (leader, other) = forget(&mut cluster, &client, key).await;
    let rebuilt = |operations: &Value| -> Option<Value> {
        let operations = operations["operations"].as_array()?;
        let rebuild = operations.iter().find(|operation| operation["kind"] == "rebuild")?;
        (rebuild["state"] == "done").then(|| rebuild.clone())
    };
    let operation = eventually("the replica to be made anew", WITHIN, async || {
        rebuilt(&cluster.request(leader, "GET", "/admin/operation", "").json())
    })
    .await;
    let reason = operation["reason"].as_str().unwrap();
    assert!(reason.starts_with("guard: its state at index "), "{operation}");
    for words in ["vers 0.1.0", "older copy of its data folder", "answers may have been wrong"] {
        assert!(reason.contains(words), "{reason}");
    }
    let description = operation["description"].as_str().unwrap();
    assert_eq!(description, format!("rebuild the replica of shard_0 on node{}", other + 1));
    client.apply(key, "i").await.unwrap();
    cluster.assert_replicas_identical().await;
    let log = logs(&cluster);
    assert!(
        log.contains("consistency check: the replica of ") && log.contains(" is quarantined: "),
        "{log}"
    );
}

#[tokio::test]
async fn a_plugin_whose_replicas_differ_again_remembers_nothing_any_more() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    let key = &keys(1)[0];
    forget(&mut cluster, &client, key).await;
    eventually("the replicas to differ twice", 2 * WITHIN, async || {
        client.apply(key, "s").await.unwrap();
        let shown = cluster.request(0, "GET", "/admin/plugin", "").json();
        let is_fresh = shown["plugins"][0]["active"][0]["fresh_instances"] == true;
        (is_fresh && logs(&cluster).contains("vers 0.1.0 is not deterministic")).then_some(())
    })
    .await;
    // The replica is rebuilt once more, and no replica diverges after that.
    for _ in 0..100 {
        let seen = client.apply(key, "s").await.unwrap();
        assert_eq!(seen[..], 1_u64.to_le_bytes(), "an instance ran more than one command");
    }
    cluster.assert_replicas_identical().await;
}

#[tokio::test]
async fn a_canary_whose_replicas_differ_is_undone() {
    let two = Version::new(2);
    let mut cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    upload(&cluster, 0, &two);
    let operation = watched(&cluster, &two);
    let (leader, _) = forget(&mut cluster, &client, &keys(1)[0]).await;
    let ended = cluster.request(leader, "GET", &operation, "");
    assert!(ended.text().contains("states differed on the canary"), "{}", ended.text());
    active_as(&cluster, leader, 1);
}

#[tokio::test]
async fn two_replicas_that_differ_stop_while_the_third_is_down() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    client.apply("k", "s").await.unwrap();
    cluster.assert_replicas_identical().await;
    cluster.node_mut(1).stop();
    cluster.restart(1);
    cluster.wait_until_ready();
    cluster.node_mut(2).stop();
    client.apply("k", "s").await.unwrap();
    let query = |place| cluster.request(place, "POST", "/query/k", "?");
    assert_ne!([query(0).status, query(1).status], [200; 2]);
    for place in [0, 1] {
        eventually("the replica to be stopped for good", WITHIN, async || {
            (cluster.node(place).status()["shards"][0]["role"] == "quarantined").then_some(())
        })
        .await;
    }
    let backup = cluster.node(0).folder().join("backup");
    let arguments = ["--timeout", "1s", "backup", "create", backup.to_str().unwrap()];
    let ran = cli::run(&cluster.node(0).endpoint(), arguments);
    assert_eq!(ran.code, 3, "{}", ran.stderr);
    for words in ["vers 0.1.0", "older copy of its data folder", "shard rebuild shard_0"] {
        assert!(ran.stderr.contains(words), "{}", ran.stderr);
    }
    cluster.restart(2);
    eventually("the shard to be rebuilt", WITHIN, async || {
        let target = "/admin/shard/shard_0/rebuild?timeout=60";
        (cluster.request(0, "POST", target, r#"{"from": "node1"}"#).status == 200).then_some(())
    })
    .await;
    client.apply("k", "i").await.unwrap();
    cluster.assert_replicas_identical().await;
}
