//! Restores in place that a node runs for a request over HTTP.

use std::fs;

use raft_kv_backup::{FromHistory, Options};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, eventually, wait_for};
use serde_json::Value;

use super::{
    mark,
    preview::{ask, preview_of},
};
use crate::support::OVER_WITHIN;

const RESTORE: &str = "POST /admin/history/restore?timeout=2m";

/// Previews a moment, and gives the request that restores a time after that preview.
fn restore_of(node: &Node, moment: u64, unix_ms: u64) -> String {
    let preview = ask(node, &preview_of("default", moment), 200);
    format!("{RESTORE}&unix_ms={unix_ms}&previewed_unix_ms={}", preview["present_unix_ms"])
}

fn undo_of(answer: &Value) -> String {
    format!("{RESTORE}&unix_ms={}&undo=true", answer["restore"]["saved_unix_ms"])
}

fn last_restore(node: &Node) -> Value {
    ask(node, "GET /admin/history/restore", 200)["restore"].clone()
}

fn price_at(node: &Node) -> String {
    node.http().get("/kv/price").unwrap().text()
}

/// The number of work folders and saved states that a node has of `default`.
fn folders_of(node: &Node) -> usize {
    let entries = fs::read_dir(node.data_dir().join("restores/0")).into_iter().flatten();
    entries.filter(|entry| entry.as_ref().unwrap().path().is_dir()).count()
}

/// Changes the price from 25 to 2500, and gives the moment between.
async fn make_mistake(client: &RaftKVClient) -> u64 {
    client.put("price", "25").await.unwrap();
    let good = mark(client).await;
    client.put("price", "2500").await.unwrap();
    good
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_restores_once_and_its_undo_has_every_write() {
    let mut cluster =
        ClusterOptions::new().node(NodeOptions::new().default_plugin().shards(2)).start();
    cluster.stop_balancer();
    let joined = cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let client = cluster.client().await;
    let (node, good) = (cluster.node(joined), make_mistake(&client).await);
    let restore = restore_of(node, good, good);
    client.put("late", "after the preview").await.unwrap();
    let done = ask(node, &restore, 200);
    assert_eq!(done["restore"]["state"], "done");
    assert_eq!(price_at(node), "25");
    assert_eq!(client.get("late").await.unwrap(), None);

    client.put("price", "30").await.unwrap();
    assert_eq!(ask(node, &restore, 200), done);
    let refusal = ask(cluster.node(0), &restore, 409).to_string();
    assert!(refusal.contains("preview the moment again"), "{refusal}");
    ask(cluster.node(0), &undo_of(&done), 409);
    assert_eq!(price_at(node), "30");

    let undone = ask(node, &undo_of(&done), 200);
    assert_eq!(ask(node, &undo_of(&done), 200), undone);
    ask(node, &restore, 409);
    assert_eq!(price_at(node), "2500");
    assert_eq!(client.get("late").await.unwrap().unwrap(), "after the preview");
    assert_eq!(folders_of(node), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_outlasts_its_nodes_death_and_a_purge_waits_for_its_end() {
    let options = NodeOptions::new().default_plugin().shards(2);
    let mut node = options.env("RAFTKV_FAILPOINTS", "restore-writing=abort").start();
    let good = make_mistake(&node.client().await).await;
    let restore = restore_of(&node, good, good);
    let (method, target) = restore.split_once(' ').unwrap();
    assert!(node.http().request(method, target, b"").is_err());
    node.wait_until_ended(OVER_WITHIN);
    node.remove_env("RAFTKV_FAILPOINTS");
    node.restart();
    assert_eq!(last_restore(&node)["state"], "unfinished");
    let other = format!("{RESTORE}&unix_ms={good}&previewed_unix_ms={good}");
    assert!(ask(&node, &other, 409).to_string().contains("is unfinished"));

    let admin = node.client().await.admin();
    let purge = admin.purge_history(None).await.unwrap().purge;
    eventually("the purge to wait", OVER_WITHIN, async || {
        let nodes = admin.purge_history(Some(purge)).await.ok()?.nodes;
        nodes[0].step.contains("until its restore is finished").then_some(())
    })
    .await;
    assert_eq!(folders_of(&node), 2);
    assert_eq!(ask(&node, &restore, 200)["restore"]["state"], "done");
    assert_eq!(price_at(&node), "25");
    eventually("the end of the purge", OVER_WITHIN, async || {
        admin.purge_history(Some(purge)).await.ok()?.nodes[0].is_finished.then_some(())
    })
    .await;
    assert_eq!((folders_of(&node), &last_restore(&node)["saved_unix_ms"]), (0, &Value::Null));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_another_one_overtakes_keeps_the_later_writes() {
    let folder = tempfile::tempdir().unwrap();
    let held = folder.path().join("held");
    fs::write(&held, "").unwrap();
    let failpoint = format!("restore-starting=hold({})", held.display());
    let options = NodeOptions::new().default_plugin().shards(2);
    let node = options.env("RAFTKV_FAILPOINTS", failpoint).start();
    let client = node.client().await;
    let good = make_mistake(&client).await;
    let restore = restore_of(&node, good, good);
    ask(&node, &restore.replace("timeout=2m", "timeout=1ms"), 202);

    let (rival, saved) = (FromHistory::exactly(good, folder.path()), folder.path().join("saved"));
    Box::pin(rival.replace(&client, &saved, &Options::new())).await.unwrap();
    client.put("price", "30").await.unwrap();
    fs::remove_file(held).unwrap();
    let refusal = ask(&node, &restore, 409).to_string();
    assert!(refusal.contains("came first"), "{refusal}");
    assert_eq!(price_at(&node), "30");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_that_is_no_moment_and_a_full_disk_change_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let full = folder.path().join("full");
    let failpoint = format!("little-room=hold({})", full.display());
    let options = NodeOptions::new().default_plugin().shards(2);
    let node = options.env("RAFTKV_FAILPOINTS", failpoint).start();
    let good = make_mistake(&node.client().await).await;
    assert_eq!(last_restore(&node), Value::Null);
    for query in ["unix_ms=1", "unix_ms=1&previewed_unix_ms=2&undo=true", "undo=true"] {
        ask(&node, &format!("{RESTORE}&{query}"), 400);
    }
    let refusal = ask(&node, &restore_of(&node, good, good + 1), 409).to_string();
    assert!(refusal.contains("have no moment") && refusal.contains("is unchanged"), "{refusal}");
    assert_eq!(last_restore(&node)["state"], "failed");

    let restore = restore_of(&node, good, good);
    fs::write(full, "").unwrap();
    wait_for("a full disk", OVER_WITHIN, || node.stderr().find("is nearly full"));
    let refusal = ask(&node, &restore, 409).to_string();
    assert!(refusal.contains("raft-kv-client --keyspace default restore --before "), "{refusal}");
    assert_eq!((price_at(&node).as_str(), folders_of(&node)), ("2500", 0));
}
