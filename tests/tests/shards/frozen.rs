//! The clients' view of a shard that is frozen for a merge that times out and is rolled back.

use std::time::{Duration, Instant};

use raft_kv_proto::{
    message,
    v1::{self, BatchRequest, operation, operation_result},
};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, grpc};

use crate::support::{OVER_WITHIN, SLOTS, begun, client_of, done, ended, id, slot_of};

const POINTS: &str = "RAFTKV_FAILPOINTS";
const MERGE: &str = r#"{"sources":["shard_0"],"target":"shard_1"}"#;

/// A key of the first of two shards.
fn key_of_source() -> String {
    let mut keys = (0..).map(|n| format!("frozen/{n}"));
    keys.find(|key| slot_of(key) < SLOTS / 2).unwrap()
}

async fn wait_for_point(cluster: &Cluster, point: &str) {
    let said = format!("waiting at the point {point}");
    eventually(said.clone(), OVER_WITHIN, async || {
        let is_there = |place| cluster.node(place).stderr().contains(&said);
        (0..cluster.size()).any(is_there).then_some(())
    })
    .await;
}

/// The batch is cut into proposals, some of which meet the shard while it is frozen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_keeps_its_order_though_the_shard_thaws_in_the_middle_of_it() {
    const PUTS: usize = 24;
    // The second attempt is undone too: an absorb would leave the outcome of a put under way unknown.
    let points = "merge-frozen=sleep(2500);merge-absorb=sleep(60000)";
    let node = NodeOptions::new().shards(2).env(POINTS, points);
    let cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    begun(&cluster, 0, "POST", "/admin/shard/merge", MERGE);
    wait_for_point(&cluster, "merge-frozen").await;
    let key = key_of_source();
    let put = |n: usize| {
        let mut value = vec![b'x'; 600 << 10];
        value[..8].copy_from_slice(&n.to_be_bytes());
        let put = message!(v1::PutRequest { key: key.clone().into(), value: value.into() });
        message!(v1::Operation { operation: Some(operation::Operation::Put(put)) })
    };
    let mut kv = grpc::kv(cluster.node(0).channel().await);
    let operations = (0..PUTS).map(put).collect();
    let answer = kv.batch(message!(BatchRequest { operations })).await.unwrap();
    for result in answer.into_inner().results {
        assert!(matches!(result.result, Some(operation_result::Result::Put(_))), "{result:?}");
    }
    let found = client_of(&cluster, 0).await.get(&key).await.unwrap().unwrap();
    assert_eq!(found[..8], (PUTS - 1).to_be_bytes(), "the last put of the batch wins");
}

/// The frozen shard's leader rolls the merge back on its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_shard_thaws_though_the_clusters_own_group_has_no_leader() {
    // The driver steps down one election timeout after losing its quorum, and must freeze the shard
    // before that.
    let points = "merge-freeze=sleep(400);merge-frozen=sleep(1)";
    let node = NodeOptions::new().shards(1).env(POINTS, points);
    // The default of 500 ms could leave it only 100 ms for that.
    let node = node.config("[raft]\nelection-ticks = 40\n");
    let mut cluster = ClusterOptions::new().nodes(5).node(node).start();
    cluster.stop_balancer();
    // The node that drives the merge has to survive, with the one that leads the source.
    let driver = eventually("a node to drive the cluster's operations", OVER_WITHIN, async || {
        let said = |place: &usize, words| cluster.node(*place).stderr().matches(words).count();
        let drives =
            |place: &usize| said(place, "this node drives") > said(place, "another node drives");
        (0..cluster.size()).find(drives)
    })
    .await;
    let mut on = cluster.view().replicas("shard_0").unwrap();
    if !on.contains(&id(driver)) {
        let body = format!(r#"{{"from":"{}","to":"{}"}}"#, on[0], id(driver));
        done(&cluster, 0, "POST", "/admin/shard/shard_0/migrate", &body);
        on = cluster.agreed_view().replicas("shard_0").unwrap();
    }
    let split = r#"{"new_shards":["shard_0","shard_1"]}"#;
    done(&cluster, 0, "POST", "/admin/shard/shard_0/split", split);
    let leader = id(cluster.leader_of("shard_0").await);
    let other = on.into_iter().find(|node| *node != id(driver)).unwrap();
    let other = if leader == id(driver) { other } else { leader };
    begun(&cluster, driver, "POST", "/admin/shard/merge", MERGE);
    wait_for_point(&cluster, "merge-freeze").await;
    for place in (0..5).filter(|place| *place != driver && id(*place) != other) {
        cluster.kill(place);
    }
    wait_for_point(&cluster, "merge-frozen").await;
    let frozen = Instant::now();
    client_of(&cluster, driver).await.put(key_of_source(), "thawed").await.unwrap();
    // The timeout for a response from meta is longer than this bound.
    let took = frozen.elapsed();
    assert!(took < Duration::from_secs(9), "the shard was frozen for {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_shard_thaws_though_the_rollback_of_another_merge_hangs() {
    // Each point acts once: two on the first merge, and the last on the second.
    let points = ["merge-frozen", "merge-overdue", "merge-absorb"];
    let points = points.map(|point| format!("{point}=sleep(600000)")).join(";");
    let node = NodeOptions::new().shards(4).env(POINTS, points);
    let cluster = ClusterOptions::new().nodes(1).node(node).start();
    cluster.stop_balancer();
    let first = r#"{"sources":["shard_2"],"target":"shard_3"}"#;
    begun(&cluster, 0, "POST", "/admin/shard/merge", first);
    wait_for_point(&cluster, "merge-overdue").await;
    begun(&cluster, 0, "POST", "/admin/shard/merge", MERGE);
    wait_for_point(&cluster, "merge-absorb").await;
    let key = (0..).map(|n| format!("frozen/{n}")).find(|key| slot_of(key) < SLOTS / 4).unwrap();
    client_of(&cluster, 0).await.put(key, "thawed").await.unwrap();
}

/// The absorb would be refused, and a replica that applied it after the source had thawed would halt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_whose_limits_change_after_the_prepare_is_neither_frozen_nor_absorbed() {
    // The merge waits there until the node is restarted.
    let node = NodeOptions::new().shards(2).env(POINTS, "merge-freeze=sleep(600000)");
    let mut cluster = ClusterOptions::new().nodes(1).node(node).start();
    cluster.stop_balancer();
    let merge = begun(&cluster, 0, "POST", "/admin/shard/merge", MERGE);
    wait_for_point(&cluster, "merge-freeze").await;
    let plugins = cluster.request(0, "GET", "/admin/plugin", "").json();
    let version = &plugins["plugins"][0]["version"];
    let body = format!(r#"{{"version":{version},"shards":["shard_0"],"fuel":5000000}}"#);
    done(&cluster, 0, "POST", "/admin/plugin/kv/activate", &body);
    let node = cluster.node_mut(0);
    node.kill();
    node.remove_env(POINTS);
    node.add_env(POINTS, "merge-frozen=sleep(1);merge-absorb=sleep(1)");
    node.restart();
    let merge = ended(&cluster, merge).await;
    assert_eq!(merge["state"], "rolled_back", "{merge}");
    assert!(merge.to_string().contains("different limits"), "{merge}");
    let log = cluster.node(0).stderr();
    assert!(!log.contains("waiting at the point"), "{log}");
    client_of(&cluster, 0).await.put(key_of_source(), "served").await.unwrap();
}

/// The merge ends without a cancel, because its target has no leader that could take one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_was_left_prepared_is_released_by_its_own_leader() {
    // The target halts while the merge waits there.
    let points = "merge-prepared=sleep(5000);command=refuse(broken)";
    let node = NodeOptions::new().shards(2).env(POINTS, points);
    let mut cluster = ClusterOptions::new().nodes(1).node(node).start();
    cluster.stop_balancer();
    let client = client_of(&cluster, 0).await;
    let key = (0..).map(|n| format!("prepared/{n}")).find(|key| slot_of(key) >= SLOTS / 2).unwrap();
    let merge = begun(&cluster, 0, "POST", "/admin/shard/merge", MERGE);
    wait_for_point(&cluster, "merge-prepared").await;
    // The client tries again until its timeout.
    let put = tokio::spawn(async move { client.put(key, "broken").await.is_ok() });
    let merge = ended(&cluster, merge).await;
    put.abort();
    assert_eq!(merge["state"], "rolled_back", "{merge}");
    assert!(merge.to_string().contains("shard shard_1 has no leader"), "{merge}");
    let node = cluster.node_mut(0);
    node.stop();
    node.remove_env(POINTS);
    node.restart();
    // The split waits for as long as the shard is prepared.
    let split = eventually("a split to be accepted", OVER_WITHIN, async || {
        let body = r#"{"new_shards":["shard_1","shard_9"]}"#;
        let answer = cluster.request(0, "POST", "/admin/shard/shard_1/split?timeout=0", body);
        matches!(answer.status, 200 | 202).then(|| answer.json()["id"].as_u64().unwrap())
    })
    .await;
    let split = ended(&cluster, split).await;
    assert_eq!(split["state"], "done", "{split}");
}
