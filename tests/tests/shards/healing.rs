//! The cluster repairs itself even if nodes involved in the repair fail.

use std::time::Duration;

use raft_kv_tests::{ClusterOptions, NodeOptions, ReservedPort, Signal, eventually};
use serde_json::Value;

use crate::support::{Data, begun, done, ended, id, three_nodes};

/// A node counts as down after some seconds of silence, and is replaced after some more.
const MENDED_WITHIN: Duration = Duration::from_secs(90);

/// The test begins the moves, because the balancer may choose others. Until they are rolled back, the
/// balancer cannot replace a replica of their shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_are_whole_again_after_a_node_died_that_two_replicas_were_moving_to() {
    let node = NodeOptions::new().shards(8).config("[balancer]\nsettle-ms = 500\n");
    let node = node.arg("--replace-after").arg("2");
    let mut cluster = ClusterOptions::new().nodes(4).node(node).start();
    cluster.stop_balancer();
    let data = Data::put(&cluster.client().await, "kept/", 200).await;
    let fifth = cluster.join(0);
    cluster.wait_until_ready();
    // The node is paused, so neither move can complete.
    cluster.node(fifth).signal(Signal::STOP);
    let moves = ["shard_1", "shard_2"].map(|shard| {
        let target = format!("/admin/shard/{shard}/migrate");
        begun(&cluster, 0, "POST", &target, r#"{"from": "node4", "to": "node5"}"#)
    });
    cluster.kill(fifth);
    cluster.kill(3);
    for operation in moves {
        let operation = ended(&cluster, operation).await;
        assert_eq!(operation["state"], "rolled_back", "{operation}");
    }
    cluster.set_balancer(true);
    let left = [id(0), id(1), id(2)];
    eventually("three replicas of each shard", MENDED_WITHIN, async || {
        let view = cluster.view_at(0);
        let is_whole = |shard: String| {
            Some(view.replicas(&shard)? == left && view.learners(&shard)?.is_empty())
        };
        view.shard_ids().into_iter().all(|shard| is_whole(shard) == Some(true)).then_some(())
    })
    .await;
    for place in [fifth, 3] {
        done(&cluster, 0, "DELETE", &format!("/admin/node/{}", id(place)), "");
    }
    assert_eq!(cluster.view_at(0).node_ids(), left);
    data.check(&cluster).await;
    cluster.assert_every_slot_is_owned_once().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_never_came_holds_up_neither_new_shards_nor_its_own_removal() {
    let cluster = three_nodes(2);
    let port = ReservedPort::take();
    let body = format!(r#"{{"node_id": "node9", "address": "{}"}}"#, port.address());
    done(&cluster, 0, "POST", "/admin/node", &body);
    // It has the fewest replicas of all.
    done(&cluster, 0, "POST", "/admin/shard", r#"{"shard_id": "new"}"#);
    assert_eq!(cluster.agreed_view().replicas("new").unwrap(), [id(0), id(1), id(2)]);
    let migrate = r#"{"from": "node1", "to": "node9"}"#;
    let migration = begun(&cluster, 0, "POST", "/admin/shard/shard_0/migrate", migrate);
    done(&cluster, 0, "DELETE", "/admin/node/node9", "");
    let migration = ended(&cluster, migration).await;
    assert_eq!(migration["state"], "rolled_back", "{migration}");
    let message = migration["message"].as_str().unwrap();
    // The removal may be over by then.
    let reasons = ["node9 is being removed", "node9 does not belong to the cluster any more"];
    assert!(reasons.iter().any(|reason| message.contains(reason)), "{message}");
    assert!(cluster.agreed_view().learners("shard_0").unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_to_come_to_a_full_disk_ends_no_writes() {
    let cluster = three_nodes(1);
    // This node's disk reserve exceeds its free space.
    let full = NodeOptions::new().arg("--node-id").arg("node4").arg("--join");
    let full = full.arg(cluster.node(0).address().to_string());
    let mut full = full.config("[storage]\ndisk-reserve-bytes = 1000000000000000000\n").start();
    let add = r#"{"node": "node4"}"#;
    // A node that does not answer is not known to be full.
    full.signal(Signal::STOP);
    let id = begun(&cluster, 0, "POST", "/admin/shard/shard_0/replica", add);
    full.signal(Signal::CONT);
    let operation: Value = eventually("it to be given up", MENDED_WITHIN, async || {
        let answer = cluster.request(0, "PUT", "/kv/k", "v");
        assert_eq!(answer.status, 200, "{}", answer.text());
        let operation = cluster.request(0, "GET", &format!("/admin/operation/{id}"), "").json();
        (operation["state"] != "running").then_some(operation)
    })
    .await;
    assert_eq!(operation["state"], "rolled_back", "{operation}");
    let message = operation["message"].as_str().unwrap();
    assert!(message.contains("disk of node node4 is nearly full"), "{message}");
    eventually("it to be refused at once", MENDED_WITHIN, async || {
        let answer = cluster.request(0, "POST", "/admin/shard/shard_0/replica", add);
        (answer.status == 409 && answer.text().contains("make room first")).then_some(())
    })
    .await;
    // A node that reports too late passes, so each attempt needs another name.
    let mut attempt = 0;
    eventually("a new shard there to be refused", MENDED_WITHIN, async || {
        attempt += 1;
        let create = format!(r#"{{"shard_id": "new{attempt}", "nodes": ["node4"]}}"#);
        let answer = cluster.request(0, "POST", "/admin/shard?timeout=0", &create);
        (answer.status == 409 && answer.text().contains("make room first")).then_some(())
    })
    .await;
    full.kill();
}

/// A replica fetches one snapshot at a time, so a fetch that never ends would block all later ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_arrives_after_a_fetch_that_panics_and_one_that_is_never_answered() {
    let points = "snapshot-fetch=panic;snapshot-send=sleep(600000)";
    let node = NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", points);
    let mut cluster = ClusterOptions::new().nodes(1).node(node.env("RUST_BACKTRACE", "0")).start();
    cluster.stop_balancer();
    Data::put(&cluster.client().await, "kept/", 20).await;
    let second = cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let adding = begun(&cluster, 0, "POST", "/admin/shard/shard_0/replica", r#"{"node": "node2"}"#);
    let added = ended(&cluster, adding).await;
    assert_eq!(added["state"], "done", "{added}");
    assert!(cluster.node(second).stderr().contains("fetching it panicked"));
    assert!(cluster.node(0).stderr().contains("waiting at the point snapshot-send"));
    cluster.assert_replicas_identical().await;
}
