//! Shards that are lost during a restore, and replaced by empty ones.

use raft_kv_backup::Stage;
use raft_kv_client::{Quota, RaftKVClient};
use raft_kv_proto::v1::{
    ReadShardRequest, RestoreShardRequest, ShardContent, restore_shard_request::Step,
};
use raft_kv_proto::{keyspace::RestoreMark, message};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, http};

use super::{Small, Watched, restore, seen, unfinished::interrupted};
use crate::support::{done, slot_of};

/// Has one shard take a step of the restore of `old`.
async fn step(client: &RaftKVClient, old: &Small, shard: &str, step: Step) {
    let shards = client.admin().cluster().await.unwrap().shards;
    let group = shards.iter().find(|found| found.shard_id == shard).unwrap().group;
    let (backup, step) = (old.manifest.id.0, step.into());
    let request = message!(RestoreShardRequest { group, backup, step });
    client.admin().restore_shard(request).await.unwrap();
}

/// A key of the first of three shards.
fn key_of_shard_0() -> String {
    (0..1000).map(|number| format!("mine {number}")).find(|key| slot_of(key) < 64).unwrap()
}

/// Writes to a replaced shard, as a client of a node that does not know a restore's mark can.
async fn write_too_early(node: &Node, client: &RaftKVClient) {
    let path = http::path_of(key_of_shard_0().as_bytes());
    assert_eq!(node.http().request("PUT", &path, b"").unwrap().status, 503);
    let lifted = Quota::new().max_rate(RestoreMark::Lifted.on(0));
    client.admin().set_keyspace_quota("default", lifted).await.unwrap();
    client.put(key_of_shard_0(), "too early").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_loses_its_majority_during_a_restore_is_replaced_and_filled_again() {
    let old = Small::new().await;
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    let lost = cluster.join(0);
    cluster.wait_until_ready();
    done(&cluster, 0, "POST", "/admin/shard", r#"{"shard_id":"s","nodes":["node1","node4"]}"#);
    let (client, watched) = (cluster.node(0).client().await, Watched::new(0));
    let folder = old.folder("first");
    let first_run = raft_kv_backup::restore(&client, &folder, &watched.options);
    watched.run_until(first_run, Stage::Writing, 75).await;
    cluster.kill(lost);
    cluster.wait_for_connections();

    let run = |words: &str| cli::run(&cluster.node(0).endpoint(), words.split(' '));
    let refused = run("shard rebuild s --from node1 --force --dry-run");
    assert!(refused.stderr.contains("shard delete s --force, then shard create s"), "{refused:?}");
    for words in ["shard delete s --force", "shard create s"] {
        let ran = run(words);
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    }
    restore(&client, &folder).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_shard_beside_sealed_and_opened_ones_is_filled() {
    let old = Small::new().await;
    let (_node, client) = interrupted(&old, Stage::Opening, 0).await;
    step(&client, &old, "shard_0", Step::Seal).await;
    step(&client, &old, "shard_0", Step::Open).await;
    step(&client, &old, "shard_1", Step::Seal).await;
    // It is empty then, like a replacement.
    step(&client, &old, "shard_2", Step::Abort).await;
    client.put(key_of_shard_0(), "kept").await.unwrap();
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
    assert_eq!(client.get(key_of_shard_0()).await.unwrap().unwrap(), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_a_replaced_shard_does_not_cost_the_rows_of_the_others() {
    let old = Small::new().await;
    let (node, client) = interrupted(&old, Stage::Comparing, 10).await;
    step(&client, &old, "shard_0", Step::Abort).await;
    write_too_early(&node, &client).await;
    let refused = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("shard shard_0 serves data"), "{refused}");
    let aborted = cli::run(&node.endpoint(), ["restore", "--abort", "--output", "json"]);
    assert_eq!(aborted.json()[0]["aborted_shards"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_shard_with_data_beside_a_sealed_one_is_not_taken_for_an_opened_one() {
    let old = Small::new().await;
    let (node, client) = interrupted(&old, Stage::Comparing, 10).await;
    step(&client, &old, "shard_1", Step::Seal).await;
    step(&client, &old, "shard_0", Step::Abort).await;
    write_too_early(&node, &client).await;
    let refused = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("shard shard_0 serves data"), "{refused}");
    for words in ["shard delete shard_0 --force", "shard create shard_0"] {
        let ran = cli::run(&node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    }
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_opened_shard_that_clients_have_emptied_is_not_filled_again() {
    let old = Small::new().await;
    let (_node, client) = interrupted(&old, Stage::Comparing, 10).await;
    step(&client, &old, "shard_0", Step::Seal).await;
    step(&client, &old, "shard_1", Step::Seal).await;
    step(&client, &old, "shard_0", Step::Open).await;
    let admin = client.admin();
    let request = || message!(ReadShardRequest { content: ShardContent::Position.into() });
    let slots = admin.read_shard(request()).await.unwrap().0.slots;
    for pair in old.client.scan("data/").collect().await.unwrap() {
        let key = std::str::from_utf8(&pair.key).unwrap();
        if slots.iter().any(|range| (range.start..range.end).contains(&slot_of(key))) {
            assert!(client.delete(key.to_owned()).await.unwrap());
        }
    }
    assert!(admin.read_shard(request()).await.unwrap().0.is_empty);
    restore(&client, &old.folder("first")).await.unwrap();
    assert!(admin.read_shard(request()).await.unwrap().0.is_empty);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_has_its_majority_is_replaced_during_a_restore_too() {
    let old = Small::new().await;
    let (node, client) = interrupted(&old, Stage::Writing, 75).await;
    for words in ["shard delete shard_1 --force --timeout 60s", "shard create shard_1"] {
        let ran = cli::run(&node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    }
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_end_while_a_forced_deletion_of_one_of_its_shards_is_under_way() {
    let old = Small::new().await;
    let (mut node, client) = interrupted(&old, Stage::Writing, 75).await;
    node.kill();
    node.add_env("RAFTKV_FAILPOINTS", "delete=sleep(3600000)");
    node.restart();
    let target = "/admin/shard/shard_1?force=true&timeout=0";
    let begun = node.http().request("DELETE", target, b"").unwrap();
    assert_eq!(begun.status, 202, "{}", begun.text());
    let refused = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("shard shard_1 is being deleted"), "{refused}");

    node.kill();
    node.remove_env("RAFTKV_FAILPOINTS");
    node.restart();
    let target = format!("/admin/operation/{}?timeout=20", begun.json()["id"]);
    assert_eq!(node.http().get(&target).unwrap().json()["state"], "done");
    let created = cli::run(&node.endpoint(), ["shard", "create", "shard_1"]);
    assert_eq!(created.code, 0, "{created:?}");
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}
