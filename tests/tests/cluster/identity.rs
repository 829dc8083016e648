//! Missing or old state is never taken for a new installation, and a copy never mixes with its original.

use std::{fs, time::Duration};

use raft_kv_client::Error;
use raft_kv_tests::{
    Cluster, ClusterOptions, Node, NodeOptions,
    files::{copy_folder, declare_moved},
    http, wait_for,
};

const WITHIN: Duration = Duration::from_secs(30);

fn small() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn cluster_id(node: &Node) -> String {
    node.status()["cluster_id"].as_str().unwrap().to_owned()
}

fn put(node: &Node, key: &str) {
    let answer = node.http().request("PUT", &format!("/kv/{key}"), b"value").unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Waits for a node's first definite answer, and says whether it has the key.
fn has(node: &Node, key: &str) -> bool {
    wait_for(format!("an answer for {key}"), WITHIN, || {
        let mut connection = http::Connection::open(node.address()).ok()?;
        let status = connection.get(&format!("/kv/{key}")).ok()?.status;
        matches!(status, 200 | 404).then_some(status == 200)
    })
}

#[track_caller]
fn assert_ends(node: &mut Node, code: i32, words: &str) {
    let status = node.wait_until_ended(WITHIN);
    let stderr = node.stderr();
    let last = stderr.lines().last().unwrap_or_default();
    assert!(status.code() == Some(code) && last.contains(words), "{status}: {stderr}");
}

/// A node that was started alone, and two that have joined it and hold everything.
fn grown() -> Cluster {
    let mut cluster = ClusterOptions::new().nodes(1).node(small()).create();
    cluster.node_mut(0).restart();
    put(cluster.node(0), "old");
    for _ in 0..2 {
        cluster.join(0);
    }
    cluster.wait_until_ready();
    wait_for("three voters in every group", WITHIN, || {
        let view = cluster.view();
        let has_meta = |node| view.node(node).is_some_and(|node| node["meta"] == true);
        let is_whole = view.replicas("shard_0")?.len() == 3 && view.running().is_empty();
        (is_whole && ["node2", "node3"].into_iter().all(has_meta)).then_some(())
    });
    cluster
}

#[test]
fn the_first_node_of_a_grown_cluster_rejoins_or_stops_once_it_is_called() {
    let mut cluster = grown();
    let id = cluster_id(cluster.node(0));
    let lose_folder = |cluster: &mut Cluster| {
        cluster.kill(0);
        fs::remove_dir_all(cluster.node(0).data_dir()).unwrap();
    };
    lose_folder(&mut cluster);
    cluster.restart(0);
    assert!(has(cluster.node(0), "old"), "its first answer is the cluster's");
    assert_eq!(cluster_id(cluster.node(0)), id);
    cluster.node_mut(0).stop();
    cluster.node_mut(0).restart();

    // While the others are down, nothing tells it from a new installation.
    (1..3).for_each(|place| cluster.kill(place));
    lose_folder(&mut cluster);
    cluster.node_mut(0).restart();
    put(cluster.node(0), "astray");
    cluster.restart(1);
    let advice = format!("--join {}", cluster.node(1).address());
    assert_ends(cluster.node_mut(0), 3, &advice);
    cluster.kill(1);
    cluster.restart(0);
    assert_ends(cluster.node_mut(0), 3, &advice);

    // Its operator can keep the new cluster.
    declare_moved(cluster.node(0).data_dir());
    cluster.node_mut(0).restart();
    cluster.restart(1);
    let refusals = |node: &Node| node.stderr().matches("refused a call: node node2").count();
    let before = refusals(cluster.node(0));
    wait_for("the old node to be refused", WITHIN, || {
        (refusals(cluster.node(0)) > before).then_some(())
    });
    assert!(has(cluster.node(0), "astray"));
}

#[tokio::test]
async fn the_only_node_on_an_old_copy_repeats_no_version() {
    let mut node = small().start();
    let (copy, id) = (node.folder().join("copy"), cluster_id(&node));
    put(&node, "old");
    node.kill();
    copy_folder(node.data_dir(), &copy);
    node.restart();
    let client = node.client().await;
    let lost = client.put("key", "Ann").await.unwrap();
    let mut seen = vec![(id, lost)];
    // The second time, the copy knows nothing of the first.
    for _ in 0..2 {
        node.kill();
        fs::remove_dir_all(node.data_dir()).unwrap();
        copy_folder(&copy, node.data_dir());
        node.restart();
        let client = node.client().await;
        let (id, version) = (cluster_id(&node), client.put("key", "Bob").await.unwrap());
        assert!(
            seen.iter().all(|seen| seen.0 != id && seen.1.0 < version.0),
            "{seen:?} {version:?}"
        );
        let stale = client.compare_and_put("key", lost, "Ann").await;
        assert!(matches!(stale, Err(Error::VersionMismatch { .. })), "{stale:?}");
        assert!(has(&node, "old"));
        seen.push((id, version));
    }
    node.kill();
    node.restart();
    assert_eq!(cluster_id(&node), seen[2].0);

    // With --join, the operator expects a cluster that has other nodes.
    node.kill();
    fs::remove_dir_all(node.data_dir()).unwrap();
    copy_folder(&copy, node.data_dir());
    let elsewhere = small().create();
    node.forget_birth();
    node.add_env("RAFT_KV_JOIN", elsewhere.address().to_string());
    node.launch();
    assert_ends(&mut node, 2, "is a copy, but no other node had shard");
    node.remove_env("RAFT_KV_JOIN");

    fs::remove_dir_all(node.data_dir()).unwrap();
    copy_folder(&copy, node.data_dir());
    for part in ["state", "raft"] {
        fs::remove_dir_all(node.data_dir().join(part)).unwrap();
    }
    node.launch();
    assert_ends(&mut node, 3, "lacks the state of its shards");
}

#[test]
fn a_staging_copy_stays_out_of_the_original_while_a_node_of_that_is_down() {
    let options = || ClusterOptions::new().node(small());
    let (mut original, mut staging) = (options().start(), options().create());
    put(original.node(0), "old");
    (0..3).for_each(|place| original.kill(place));
    for place in 0..3 {
        copy_folder(original.node(place).data_dir(), staging.node(place).data_dir());
    }
    (0..2).for_each(|place| original.restart(place));
    original.wait_until_ready();

    // The command line does not say which cluster is meant.
    staging.restart(2);
    assert_ends(staging.node_mut(2), 2, "To run a copy of the whole cluster");
    for place in [2, 1, 0] {
        declare_moved(staging.node(place).data_dir());
        staging.launch(place);
    }
    staging.wait_until_ready();
    original.restart(2);
    original.wait_until_ready();
    let ids = [&original, &staging].map(|cluster| cluster_id(cluster.node(0)));
    assert_ne!(ids[0], ids[1]);
    assert!(has(original.node(2), "old") && has(staging.node(2), "old"));
    put(staging.node(2), "staged");
    for place in 0..3 {
        assert_eq!([&original, &staging].map(|cluster| cluster_id(cluster.node(place))), ids);
        assert!(has(staging.node(place), "staged") && !has(original.node(place), "staged"));
    }
}

#[test]
fn after_the_time_for_a_bootstrap_only_a_member_with_data_ends_the_wait() {
    let mut cluster = ClusterOptions::new().node(small()).start();
    put(cluster.node(0), "old");
    let lose_folder = |cluster: &mut Cluster, place: usize| {
        cluster.kill(place);
        fs::remove_dir_all(cluster.node(place).data_dir()).unwrap();
        cluster.node_mut(place).add_env("RAFT_KV_BOOTSTRAP_UNTIL", "2020-01-01T00:00:00Z");
    };
    lose_folder(&mut cluster, 0);
    cluster.launch(0);
    assert!(has(cluster.node(0), "old"));

    (0..3).for_each(|place| lose_folder(&mut cluster, place));
    cluster.launch_all();
    wait_for("the founder to wait although all members answer", WITHIN, || {
        let answer = http::Connection::open(cluster.node(0).address()).ok()?.get("/readyz").ok()?;
        assert_eq!(answer.status, 503);
        let reason = answer.text();
        (reason.contains("--bootstrap-until") && !reason.contains(" at 127")).then_some(())
    });
}
