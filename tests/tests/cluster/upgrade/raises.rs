//! The raise from the last release's feature level to the newest one, and what holds it back.

use std::fs;

use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, cli, wait_for};

use super::{
    HOLD, WITHIN, cluster_command, format_of,
    levels::{assert_says, greet},
    restart, strict_load,
};

const SETTLE: &str = "RAFT_KV_UPGRADE_SETTLE";

/// A node that holds level 5, and would else agree to a raise at once.
fn holding() -> NodeOptions {
    NodeOptions::new().default_plugin().env(HOLD, "5").env(SETTLE, "0s")
}

#[track_caller]
fn wait_for_level(node: &Node, level: u32) {
    wait_for(format!("level {level}"), WITHIN, || {
        (Metrics::of(node).sum("raftkv_feature_level", &[]) == f64::from(level)).then_some(())
    });
}

/// Waits until `cluster level` prints this text, among other things.
#[track_caller]
fn wait_for_reason(node: &Node, reason: &str) {
    wait_for(reason, WITHIN, || {
        cluster_command(node, "level").text().contains(reason).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_holds_the_level_and_without_its_hold_the_level_rises_under_load() {
    let mut cluster =
        ClusterOptions::new().node(NodeOptions::new().default_plugin().env(SETTLE, "0s")).create();
    cluster.node_mut(2).add_env(HOLD, "5");
    cluster.launch_all();
    cluster.wait_until_ready();
    wait_for_reason(cluster.node(0), "feature level 5 of 6, held\n  a level hold is set on node3:");
    let status = cli::run(&cluster.node(1).endpoint(), ["status"]).text();
    assert!(status.contains("a level hold is set on node3"), "{status}");
    greet(cluster.node(0), 5, 5).await.expect("the older release is talked to");
    let mut load = strict_load(&cluster).await;

    cluster.node_mut(2).stop();
    wait_for_reason(cluster.node(0), "node node3 is down");
    let refused = cluster_command(cluster.node(0), "raise-level");
    assert!(refused.code != 0 && refused.stderr.contains("node node3 is down"), "{refused:?}");
    (0..3).for_each(|place| assert_eq!(format_of(cluster.node(place)), 13));

    cluster.node_mut(2).remove_env(HOLD);
    restart(&mut cluster, 2);
    for place in 0..3 {
        wait_for_level(cluster.node(place), 6);
        assert_eq!(format_of(cluster.node(place)), 14);
    }
    assert_says(greet(cluster.node(0), 5, 5).await, &["node2", "level 5 at most"]);
    load.wait_for_acknowledged(50).await;
    load.stop().await;
    load.check(&cluster.client().await).await;
    cluster.assert_replicas_identical().await;
}

#[test]
fn the_level_waits_for_the_settling_time_and_for_a_stored_hold_until_it_is_raised() {
    let mut node = holding().start();
    node.stop();
    node.remove_env(HOLD);
    node.remove_env(SETTLE);
    node.restart();
    wait_for_reason(&node, "feature level 5 of 6\n  node node1 has to run for another");
    assert!(cluster_command(&node, "hold-level").text().starts_with("feature level 5 of 6, held"));

    node.kill();
    node.add_env(SETTLE, "0s");
    node.restart();
    wait_for_reason(&node, "a level hold is set on node1");
    assert_eq!(format_of(&node), 13);
    assert_eq!(cluster_command(&node, "raise-level").text(), "feature level 6\n");

    node.kill();
    node.add_env(HOLD, "5");
    node.restart();
    assert_eq!(cluster_command(&node, "level").text(), "feature level 6\n");
    assert_eq!(format_of(&node), 14);
}

#[test]
fn a_raise_that_is_interrupted_is_shown_and_can_be_finished() {
    let mut node = holding().env("RAFTKV_FAILPOINTS", "level-prepared=abort").start();
    let raise = |node: &Node| node.http().request("POST", "/admin/level/raise", b"");
    assert!(raise(&node).is_err());
    node.wait_until_ended(WITHIN);
    assert_eq!(format_of(&node), 14, "the folder is prepared before the level rises");
    node.remove_env("RAFTKV_FAILPOINTS");
    node.restart();
    wait_for_reason(&node, "a raise was interrupted: node node1 cannot go back");
    let refused = cluster_command(&node, "hold-level");
    assert!(refused.code != 0 && refused.stderr.contains("has begun"), "{refused:?}");
    assert_eq!(raise(&node).unwrap().json()["level"], 6);
}

#[test]
fn a_folder_that_missed_the_raise_is_prepared_when_its_node_meets_the_others() {
    let mut cluster = ClusterOptions::new().node(holding()).start();
    let names = ["identity.json", "cluster.state"];
    let files = names.map(|name| cluster.node(2).data_dir().join(name));
    let before =
        files.each_ref().map(|file| wait_for("the node's files", WITHIN, || fs::read(file).ok()));
    assert_eq!(cluster_command(cluster.node(0), "raise-level").text(), "feature level 6\n");
    cluster.kill(2);
    files.iter().zip(before).for_each(|(file, content)| fs::write(file, content).unwrap());
    assert_eq!(format_of(cluster.node(2)), 13);
    restart(&mut cluster, 2);
    assert_eq!(format_of(cluster.node(2)), 14);
}
