//! Halted replicas.

use std::{fs, time::Duration};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, wait_for};
use serde_json::Value;

use crate::support::{Data, SLOTS, begun, client_of, done, ended, id, slot_of};

/// The consistency check runs every few seconds, and each rebuilt replica needs a snapshot.
const REBUILT_WITHIN: Duration = Duration::from_secs(90);

/// Has a node come back without its Raft logs, so that none of its replicas works.
fn lose_raft_logs(cluster: &mut Cluster, place: usize) {
    cluster.node_mut(place).stop();
    fs::remove_dir_all(cluster.node(place).data_dir().join("raft")).unwrap();
    cluster.restart(place);
    wait_for("the node to listen", REBUILT_WITHIN, || {
        cluster.node(place).is_listening().then_some(())
    });
}

/// A leader that halts right after its group was opened announces nothing. Here the task that
/// announces never runs, which leaves the controller in the same position.
#[test]
fn a_rebuilt_group_is_announced_although_its_leader_does_not_do_it() {
    let points = "command=refuse(broken);task-shards=sleep(3600000)";
    let node = NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", points).start();
    let put = |value: &[u8]| node.http().request("PUT", "/kv/k", value).unwrap().status;
    assert_eq!(put(b"kept"), 200);
    assert_ne!(put(b"broken"), 200);
    wait_for("the replica to halt", REBUILT_WITHIN, || {
        node.http().get("/readyz?verbose").unwrap().text().contains("quarantined").then_some(())
    });
    let target = "/admin/shard/shard_0/rebuild?timeout=25";
    let rebuilt = node.http().request("POST", target, br#"{"from": "node1"}"#).unwrap();
    assert_eq!(rebuilt.json()["state"], "done", "{}", rebuilt.text());
    wait_for("the shard to serve", REBUILT_WITHIN, || node.is_ready().then_some(()));
    assert_eq!(node.http().get("/kv/k").unwrap().body, b"kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_raft_logs_gets_all_replicas_back() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(2)).start();
    cluster.stop_balancer();
    let data = Data::put(&cluster.client().await, "kept/", 50).await;
    lose_raft_logs(&mut cluster, 2);
    // The others serve its clients meanwhile.
    let client = client_of(&cluster, 2).await;
    client.put("meanwhile", "v").await.unwrap();
    assert_eq!(client.get("meanwhile").await.unwrap().as_deref(), Some(&b"v"[..]));
    eventually("all replicas to be back", REBUILT_WITHIN, async || {
        let view = cluster.view_at(0);
        let votes = |shard: &String| {
            view.replicas(shard).is_some_and(|nodes| nodes.len() == 3)
                && view.learners(shard).is_some_and(|nodes| nodes.is_empty())
        };
        let is_whole = view.shard_ids().iter().all(votes)
            && view.node(&id(2))?["meta"] == true
            && view.running().is_empty();
        (is_whole && cluster.node(2).is_ready()).then_some(())
    })
    .await;
    cluster.assert_replicas_identical().await;
    // The rebuilt replicas count towards quorums, including meta's.
    cluster.kill(0);
    cluster.wait_for_connections();
    done(&cluster, 2, "POST", "/admin/shard?timeout=30", r#"{"shard_id": "more"}"#);
    data.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_dies_while_its_replica_is_rebuilt_can_be_removed() {
    // Leaves time for a crash between removing the old replica and adding the new one.
    let node = NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", "rebuild=sleep(2000)");
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let data = Data::put(&cluster.client().await, "kept/", 50).await;
    lose_raft_logs(&mut cluster, 2);
    eventually("a replica to leave", REBUILT_WITHIN, async || {
        let view = cluster.view_at(0);
        let is_out =
            view.node(&id(2))?["meta"] == false || !view.replicas("shard_0")?.contains(&id(2));
        is_out.then_some(())
    })
    .await;
    cluster.kill(2);
    eventually("the new replica to be waited for", REBUILT_WITHIN, async || {
        let view = cluster.view_at(0);
        let running = view.running();
        (!running.is_empty() && running.iter().all(|o| o["step"] == "readmit")).then_some(())
    })
    .await;
    done(&cluster, 0, "DELETE", "/admin/node/node3?replicas=2&timeout=60", "");
    assert_eq!(cluster.view_at(0).node_ids(), [id(0), id(1)]);
    eventually("the rebuilding to end", REBUILT_WITHIN, async || {
        cluster.view_at(0).running().is_empty().then_some(())
    })
    .await;
    data.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_deletion_that_is_cancelled_ends_once_the_lost_nodes_are_being_removed() {
    let node = NodeOptions::new().shards(1).config("[balancer]\nsettle-ms = 500\n");
    let mut cluster =
        ClusterOptions::new().node(node.env("RAFTKV_FAILPOINTS", "delete=sleep(3000)")).start();
    cluster.stop_balancer();
    let lost = cluster.join(0);
    cluster.wait_until_ready();
    done(&cluster, 0, "POST", "/admin/shard", r#"{"shard_id":"s","nodes":["node1","node4"]}"#);
    let data = Data::put(&cluster.client().await, "kept/", 50).await;
    cluster.assert_replicas_identical().await;
    cluster.kill(lost);
    let deletion = cluster.request(0, "DELETE", "/admin/shard/s?force=true&timeout=0", "").json();
    let target = format!("/admin/operation/{}", deletion["id"]);
    cluster.request(0, "DELETE", &format!("{target}?timeout=0"), "");
    wait_for("advice", REBUILT_WITHIN, || {
        let operation = cluster.request(0, "GET", &format!("{target}?timeout=0"), "").text();
        operation.contains("its log may hold the deletion").then_some(())
    });
    begun(&cluster, 0, "DELETE", "/admin/node/node4", "");
    let deletion = ended(&cluster, deletion["id"].as_u64().unwrap()).await;
    assert_eq!(deletion["state"], "rolled_back", "{deletion}");
    wait_for("the shard to be rebuilt", REBUILT_WITHIN, || {
        // The removal tries to move the shard's replica meanwhile.
        for other in cluster.view().running() {
            cluster.request(
                0,
                "DELETE",
                &format!("/admin/operation/{}?timeout=0", other["id"]),
                "",
            );
        }
        let body = r#"{"from":"node1","force":true}"#;
        (cluster.request(0, "POST", "/admin/shard/s/rebuild", body).status == 200).then_some(())
    });
    data.check(&cluster).await;
}

/// The operations that rebuild node3's replica of a shard, the oldest first.
fn rebuilds_of(cluster: &Cluster, shard: &str) -> Vec<Value> {
    let description = format!("rebuild the replica of {shard} on node3");
    let view = cluster.view_at(0);
    let operations = view.json()["operations"].as_array().unwrap().iter();
    operations.filter(|operation| operation["description"] == description).cloned().collect()
}

/// Without a delay, `shard_0` would have its second turn before `shard_1` has its first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_fails_again_waits_for_its_rebuild_and_holds_up_no_other() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(2)).create();
    cluster.node_mut(2).add_env("RAFTKV_FAILPOINTS", "command=refuse(broken)");
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    cluster.stop_balancer();
    let client = client_of(&cluster, 0).await;
    for shard in ["shard_0", "shard_1"] {
        // It only saves the election after a leader has halted.
        let _ = client.transfer_leader(shard, "node1").await;
    }
    let [first, second] = [0, 1].map(|shard| {
        (0..).map(|n| format!("key{n}")).find(|key| slot_of(key) / (SLOTS / 2) == shard).unwrap()
    });
    client.put(&first, "broken").await.unwrap();
    let ended_ms = wait_for("the first rebuild", REBUILT_WITHIN, || {
        let rebuilds = rebuilds_of(&cluster, "shard_0");
        rebuilds.first().filter(|rebuild| rebuild["state"] == "done")?["ended_unix_ms"].as_u64()
    });
    client.put(&first, "broken").await.unwrap();
    let failed = wait_for("the new replica to fail", REBUILT_WITHIN, || {
        let view = cluster.view_at(0);
        view.shard("shard_0")?["failed"].as_array()?.first().cloned()
    });
    assert_eq!(failed["rebuilds"], 1, "{failed}");
    assert_eq!(failed["next_rebuild_unix_ms"], ended_ms + 10_000, "{failed}");
    client.put(&second, "broken").await.unwrap();
    wait_for("a rebuild of shard_1", REBUILT_WITHIN, || rebuilds_of(&cluster, "shard_1").pop());
    // On a slow machine the delay may be over. The controller's clock and meta's may differ a little.
    for again in &rebuilds_of(&cluster, "shard_0")[1..] {
        assert!(again["started_unix_ms"].as_u64().unwrap() >= ended_ms + 9_000, "{again}");
    }
}
