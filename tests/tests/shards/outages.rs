//! The writes, versions and time of a shard after an outage.

use std::time::Duration;

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, Signal, WallClock, wait_for};

use crate::support::{begun, client_of, done, id};

const WITHIN: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;

/// Five nodes with their clocks, and the places of the one shard's replicas, the leader first.
async fn five_nodes() -> (Cluster, Vec<WallClock>, Vec<usize>) {
    let mut cluster = ClusterOptions::new().nodes(5).node(NodeOptions::new().shards(1)).create();
    let clocks = (0..5).map(|place| WallClock::of(cluster.node_mut(place))).collect();
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    cluster.stop_balancer();
    cluster.client().await.put_with_ttl("old", "v", Duration::from_secs(600)).await.unwrap();
    cluster.assert_replicas_identical().await;
    let (leader, nodes) = (cluster.leader_of("shard_0").await, cluster.view().replicas("shard_0"));
    let mut replicas: Vec<usize> =
        nodes.unwrap().iter().map(|node| cluster.place_of(node).unwrap()).collect();
    replicas.sort_by_key(|place| *place != leader);
    (cluster, clocks, replicas)
}

/// Stops all nodes for an hour by their clocks, and starts some.
fn outage(cluster: &mut Cluster, clocks: &[WallClock], started: &[usize]) {
    for (place, clock) in clocks.iter().enumerate() {
        if cluster.node(place).is_running() {
            cluster.kill(place);
        }
        clock.set_ahead(HOUR_MS);
    }
    started.iter().for_each(|place| cluster.restart(*place));
    wait_for("the nodes to listen", WITHIN, || {
        started.iter().all(|place| cluster.node(*place).is_listening()).then_some(())
    });
}

/// The status of a linearizable get, once the shard answers.
fn status_of(cluster: &Cluster, place: usize, key: &str) -> u16 {
    wait_for("the shard to answer", WITHIN, || {
        Some(cluster.request(place, "GET", &format!("/kv/{key}"), "").status)
            .filter(|status| *status < 500)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_keeps_the_survivors_log_and_goes_on_at_the_present_time() {
    let (mut cluster, clocks, replicas) = five_nodes().await;
    let [leader, survivor, other] = replicas[..] else { panic!("{replicas:?}") };
    cluster.kill(other);
    let last = client_of(&cluster, leader).await.put("last", "v").await.unwrap();
    // The write is in the survivor's log, which has not heard of its commit.
    cluster.kill(leader);
    let left: Vec<usize> = (0..5).filter(|place| ![leader, other].contains(place)).collect();
    outage(&mut cluster, &clocks, &left);
    wait_for("the clocks to agree", WITHIN, || {
        (cluster.node(survivor).status()["clock"]["has_majority"] == true).then_some(())
    });
    let body = format!(r#"{{"from":"{}","force":true}}"#, id(survivor));
    done(&cluster, survivor, "POST", "/admin/shard/shard_0/rebuild?timeout=60", &body);

    assert_eq!(["last", "old"].map(|key| status_of(&cluster, survivor, key)), [200, 404]);
    let client = client_of(&cluster, survivor).await;
    assert_eq!(client.get_with_version("last").await.unwrap().unwrap().version, last);
    assert!(client.put("last", "w").await.unwrap().0 > last.0 + (1 << 51));
    let rebuilt = cluster.status(survivor).await.shards.pop().unwrap();
    assert_ne!(u64::from_str_radix(&rebuilt.generation, 16), Ok(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_that_starts_before_most_nodes_goes_on_at_the_present_time() {
    let (mut cluster, clocks, replicas) = five_nodes().await;
    outage(&mut cluster, &clocks, &replicas[..2]);
    wait_for("a write", WITHIN, || {
        (cluster.request(replicas[0], "PUT", "/kv/new?ttl=10m", "v").status == 200).then_some(())
    });
    assert_eq!(status_of(&cluster, replicas[0], "old"), 404);
    // A shard that lagged would jump now, past the end of the new key.
    outage(&mut cluster, &clocks, &[0, 1, 2, 3, 4]);
    cluster.wait_until_ready();
    assert_eq!(status_of(&cluster, replicas[0], "new"), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_driver_without_a_replica_finds_the_successor_of_a_silent_leader() {
    let (cluster, _clocks, replicas) = five_nodes().await;
    let driver = wait_for("a node to drive the operations", WITHIN, || {
        (0..5).find(|place| {
            let log = cluster.node(*place).stderr();
            log.rfind("this node drives") > log.rfind("another node drives")
        })
    });
    if replicas.contains(&driver) {
        let spare = (0..5).find(|place| !replicas.contains(place)).unwrap();
        let ends = format!(r#"{{"from":"{}","to":"{}"}}"#, id(driver), id(spare));
        done(&cluster, driver, "POST", "/admin/shard/shard_0/migrate?timeout=60", &ends);
    }
    // The driver learns the leader from a write, and gets no further request that could correct it.
    wait_for("a write through the driver", WITHIN, || {
        (cluster.request(driver, "PUT", "/kv/key", "v").status == 200).then_some(())
    });
    let leader = cluster.leader_of("shard_0").await;
    cluster.node(leader).signal(Signal::STOP);
    let halves = r#"{"new_shards":["shard_0","half"]}"#;
    let split = begun(&cluster, driver, "POST", "/admin/shard/shard_0/split", halves);
    let ended = wait_for("the split to end", WITHIN, || {
        let target = format!("/admin/operation/{split}?timeout=1");
        let answer = cluster.request(driver, "GET", &target, "");
        (answer.status == 200).then(|| answer.json()).filter(|split| split["state"] != "running")
    });
    assert_eq!(ended["state"], "done", "{ended}");
}
