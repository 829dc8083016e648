//! Probes and metrics while shards and nodes fail, or are added and removed.

use raft_kv_tests::{Metrics, eventually, wait_for};
use serde_json::Value;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::support::{OVER_WITHIN, done, four_nodes, three_nodes};

/// The reason, if the answer lists `shard_0` as leaderless and no other shard.
fn only_shard_0(answer: &Value) -> Option<String> {
    let [shard] = &answer["unavailable_shards"].as_array()?[..] else { return None };
    let is_it = shard["shard_id"] == "shard_0" && shard["state"] == "no_leader";
    is_it.then(|| shard["reason"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_without_a_majority_is_listed_and_leaves_its_nodes_ready() {
    let mut cluster = three_nodes(2);
    done(&cluster, 0, "DELETE", "/admin/shard/shard_0/replica/node2?replicas=2", "");
    cluster.kill(2);
    for target in ["/readyz?verbose", "/admin/cluster"] {
        wait_for(format!("{target} to name the missing node"), OVER_WITHIN, || {
            let answer = cluster.request(0, "GET", target, "");
            only_shard_0(&answer.json()).filter(|why| answer.status == 200 && why.contains("node3"))
        });
    }
    assert_eq!(cluster.request(0, "GET", "/readyz", "").status, 200);
    assert_eq!(cluster.request(0, "GET", "/readyz?verbos", "").status, 400);
    let mut health = HealthClient::new(cluster.node(0).channel().await);
    for service in ["", "raftkv.v1.Kv", "raftkv.v1.StateMachine", "raftkv.v1.Admin"] {
        eventually(format!("{service:?} to be serving"), OVER_WITHIN, async || {
            let request = HealthCheckRequest { service: service.to_owned() };
            let answer = health.check(request).await.unwrap().into_inner();
            (answer.status() == ServingStatus::Serving).then_some(())
        })
        .await;
    }
    wait_for("the metrics to show the outage", OVER_WITHIN, || {
        let metrics = Metrics::of(cluster.node(0));
        let is_shown = metrics.sum("raftkv_shards_unavailable", &[r#"state="no_leader""#]) == 1.0
            && metrics.sum("raftkv_shards_under_replicated", &[]) == 2.0
            && metrics.sum("raftkv_raft_elections_total", &[]) > 0.0
            && metrics.sum("raftkv_ready", &[]) == 1.0;
        is_shown.then_some(())
    });
}

#[test]
fn snapshots_are_counted_and_the_series_of_a_removed_node_disappear() {
    let cluster = four_nodes(1);
    let names_node3 = || Metrics::of(cluster.node(0)).text().contains(r#"peer="node3""#);
    assert!(names_node3());
    done(&cluster, 0, "DELETE", "/admin/node/node3", "");
    wait_for("the series of node3 to disappear", OVER_WITHIN, || (!names_node3()).then_some(()));
    let installed = [r#"kind="install""#, r#"result="ok""#];
    assert!(Metrics::of(cluster.node(3)).sum("raftkv_snapshots_total", &installed) >= 1.0);
}
