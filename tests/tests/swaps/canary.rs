//! The criteria for a canary, and the scope of its rollback.

use std::time::Duration;

use raft_kv_tests::{Cluster, http::Response, wait_for};
use serde_json::{Value, json};

use crate::{
    module::{Answer, Migrate, Version},
    support::{
        activate, activated, active, active_as, keys, shard_of, split, three_nodes, upload,
        watched, watched_for,
    },
};

/// A cluster whose canary, `shard_0`, was split while it is watched, and the path of the activation.
fn split_canary() -> (Cluster, String) {
    let two = Version::new(2);
    let cluster = three_nodes(&Version::new(1), 1);
    upload(&cluster, 0, &two);
    let operation = watched(&cluster, &two);
    split(&cluster, "shard_0", "shard_7");
    (cluster, operation)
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
    assert!(ended.text().contains("(the first: trap: "), "{}", ended.text());
    assert_eq!(active_as(&cluster, 0, 1).len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_passes_only_with_evidence_whatever_fails_on_other_shards() {
    let one = Version::new(1);
    let cluster = three_nodes(&one, 2);
    let (client, key) = (cluster.client().await, key_of(&cluster, "shard_0"));
    let trapping = tokio::spawn(async move {
        loop {
            let _ = client.apply(&key, "t").await;
        }
    });
    let canary = json!({"fuel": 5_000_000, "canary": "shard_1", "canary_seconds": 2});
    let idle = activate(&cluster, 0, &one, &canary);
    assert_eq!(idle.status, 409, "{}", idle.text());
    assert!(idle.text().contains("no command or query succeeded on the canary"), "{}", idle.text());
    let (client, key) = (cluster.client().await, key_of(&cluster, "shard_1"));
    let reading = tokio::spawn(async move {
        loop {
            client.query(&key, "").await.unwrap();
        }
    });
    let answer = activate(&cluster, 0, &one, &canary);
    reading.abort();
    trapping.abort();
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert!(answer.text().contains("shard_0 (limits changed)"), "{}", answer.text());
}

#[tokio::test]
async fn a_query_that_fails_on_any_replica_undoes_the_activation() {
    let two = Version::new(2);
    let cluster = three_nodes(&Version::new(1), 1);
    upload(&cluster, 0, &two);
    for place in 0..3 {
        let operation = watched(&cluster, &two);
        let query = |request| cluster.request(place, "POST", "/query/a?stale=true", request);
        wait_for("the replica to switch", Duration::from_secs(20), || {
            query("i").body.starts_with(b"2").then_some(())
        });
        assert!(query("t").text().contains("unreachable"));
        let ended = cluster.request(0, "GET", &operation, "");
        assert!(ended.text().contains("by the plugin's fault on the canary"), "{}", ended.text());
        active_as(&cluster, 0, 1);
        cluster.assert_replicas_identical().await;
    }
}

#[tokio::test]
async fn a_rollback_after_an_undo_returns_to_the_version_before_and_not_to_the_rejected_one() {
    let (two, three) = (Version::new(2), Version::new(3));
    let cluster = three_nodes(&Version::new(1), 2);
    upload(&cluster, 0, &two);
    upload(&cluster, 0, &three);
    activated(&cluster, 0, &two);
    let operation = watched(&cluster, &three);
    let ended = cluster.request(0, "DELETE", &operation, "");
    assert!(ended.text().contains("it was cancelled"), "{}", ended.text());
    wait_for("the rejected version to be deleted", Duration::from_secs(20), || {
        let answer = cluster.request(0, "DELETE", "/admin/plugin/vers/0.3.0", "");
        (answer.status < 300).then_some(())
    });
    let answer = cluster.request(0, "POST", "/admin/plugin/vers/rollback", "{}");
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(active_as(&cluster, 0, 1).len(), 2);
}

#[tokio::test]
async fn a_shard_that_can_not_be_switched_back_is_named_and_keeps_the_new_version() {
    let picky = Version { migrate: Migrate::TrapsAbove(1), ..Version::new(2) };
    let cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    upload(&cluster, 0, &picky);
    let operation = watched(&cluster, &picky);
    for _ in 0..2 {
        client.apply("a", "i").await.unwrap();
    }
    let ended = cluster.request(0, "DELETE", &operation, "");
    let expected = "it was cancelled; shard shard_0 stays with it: `migrate` of vers 0.2.0 failed";
    assert!(ended.text().contains(expected), "{}", ended.text());
    active_as(&cluster, 0, 2);
}

/// Activates version 2, whose commands fail with `code`, after `good` commands of version 1.
async fn upgrade_that_fails(code: u32, good: usize, canary: &Value) -> (Cluster, Response) {
    let broken = Version { fails: Some(code), ..Version::new(2) };
    let cluster = three_nodes(&Version::new(1), 1);
    let client = cluster.client().await;
    for _ in 0..good {
        client.apply("a", "i").await.unwrap();
    }
    upload(&cluster, 0, &broken);
    let calling = tokio::spawn(async move {
        let keys = keys(25);
        loop {
            if client.query("a", "").await.is_ok_and(|answer| Answer::read(&answer).version == 2) {
                futures::future::join_all(keys.iter().map(|key| client.apply(key, "i"))).await;
            }
        }
    });
    let answer = activate(&cluster, 0, &broken, canary);
    calling.abort();
    (cluster, answer)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_can_not_read_the_data_is_undone_by_a_canary_without_a_time() {
    let canary = json!({"canary": "shard_0"});
    let (cluster, answer) = upgrade_that_fails(raft_kv_sdk::codes::UNREADABLE, 1, &canary).await;
    assert_eq!(answer.status, 409, "{}", answer.text());
    assert!(answer.text().contains("by the plugin's fault on the canary"), "{}", answer.text());
    active_as(&cluster, 0, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_whose_commands_fail_with_a_new_code_is_undone() {
    let canary = json!({"canary": "shard_0", "canary_seconds": 4});
    let (cluster, answer) = upgrade_that_fails(7, 25, &canary).await;
    assert_eq!(answer.status, 409, "{}", answer.text());
    assert!(answer.text().contains("(0 % before) failed with code 7"), "{}", answer.text());
    active_as(&cluster, 0, 1);
}

#[tokio::test]
async fn a_canary_that_runs_the_version_already_is_refused() {
    let two = Version::new(2);
    let cluster = three_nodes(&Version::new(1), 2);
    upload(&cluster, 0, &two);
    let answer = activate(&cluster, 0, &two, &json!({"shards": ["shard_0"]}));
    assert_eq!(answer.status, 200, "{}", answer.text());
    let answer = activate(&cluster, 0, &two, &json!({"canary": "shard_0"}));
    assert_eq!(answer.status, 409, "{}", answer.text());
    assert!(answer.text().contains("runs this version already"), "{}", answer.text());
    assert_eq!(active(&cluster, 0)["shard_1"].0, 1);
}

#[tokio::test]
async fn a_shard_split_off_a_named_one_before_its_turn_is_switched_too() {
    let two = Version::new(2);
    let cluster = three_nodes(&Version::new(1), 2);
    upload(&cluster, 0, &two);
    let (client, key) = (cluster.client().await, key_of(&cluster, "shard_0"));
    let operation = watched_for(&cluster, &two, &["shard_0", "shard_1"], 4);
    client.apply(&key, "i").await.unwrap();
    split(&cluster, "shard_1", "shard_7");
    let ended = cluster.request(0, "GET", &operation, "");
    assert_eq!(ended.json()["state"], "done", "{}", ended.text());
    assert_eq!(active_as(&cluster, 0, 2).len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failures_that_can_not_be_compared_with_earlier_commands_pass_with_a_warning() {
    let canary = json!({"canary": "shard_0", "canary_seconds": 3});
    let (_cluster, answer) = upgrade_that_fails(7, 1, &canary).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let expected = "commands failed, nothing to compare with";
    assert!(answer.text().contains(expected), "{}", answer.text());
}
