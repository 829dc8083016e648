//! A shard that cannot serve makes no transaction lock the slots of others.

use std::{fs, time::Duration};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, Node, NodeOptions, eventually};
use tempfile::TempDir;

use crate::fixture::{create_keyspace, key_in, run};

const LIMIT: Duration = Duration::from_secs(60);
const BRIEF: Duration = Duration::from_secs(1);
/// A transaction that writes this value keeps its locks: its coordinator and the recovery both leave it open.
const DOOMED: &str = "doomed";

/// The keyspace `bank` has four shards of four slots. A command with `poison` in it halts its replicas.
fn start(nodes: usize, folder: &TempDir) -> Cluster {
    let hold = folder.path().join("hold");
    fs::write(&hold, "").unwrap();
    let points = format!(
        "decide=refuse({DOOMED});finish=refuse({DOOMED});recover=hold({});command=refuse(poison)",
        hold.display()
    );
    let node = NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", &points);
    let cluster = ClusterOptions::new().nodes(nodes).node(node).start();
    cluster.stop_balancer();
    create_keyspace(cluster.node(0), "bank", "kv", 4);
    cluster
}

async fn through(node: &Node, timeout: Duration) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(node.endpoint()).keyspace("bank");
    builder.direct(false).request_timeout(timeout).connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_lock_is_taken_beside_a_shard_without_a_majority() {
    let folder = TempDir::new().unwrap();
    let mut cluster = start(4, &folder);
    let (view, lost) = (cluster.agreed_view(), 1);
    let own = view.replicas("bank.0").unwrap();
    if view.replicas("bank.1").unwrap() == own {
        let mut nodes = (1..=4).map(|number| format!("node{number}"));
        let spare = nodes.find(|node| own.iter().all(|member| member != node)).unwrap();
        run(cluster.node(0), &format!("shard migrate bank.1 --from {} --to {spare}", own[0]));
    }
    let view = cluster.agreed_view();
    let places = |shard: u32| {
        let replicas = view.replicas(&format!("bank.{shard}")).unwrap();
        Vec::from_iter(replicas.iter().map(|node| cluster.place_of(node).unwrap()))
    };
    let (of_healthy, of_lost) = (places(0), places(lost));
    // The coordinator has no replica of the lost shard, and the healthy shard keeps two of three.
    let coordinator = *of_healthy.iter().find(|place| !of_lost.contains(place)).unwrap();
    let victims = [false, true].map(|is_shared| {
        *of_lost.iter().find(|place| of_healthy.contains(place) == is_shared).unwrap()
    });
    let patient = through(cluster.node(coordinator), LIMIT).await;
    let hasty = through(cluster.node(coordinator), BRIEF).await;
    for place in victims {
        cluster.kill(place);
    }
    cluster.wait_for_connections();
    let [healthy, down, last] = [0, 4 * lost, 15].map(|slot| key_in(slot, "key"));
    patient.put(&*healthy, "before").await.unwrap();

    // The lost shard decides the first, and only takes part in the second.
    let both = || hasty.atomic().put(&*healthy, DOOMED).put(&*down, DOOMED);
    assert!(both().send().await.is_err());
    assert!(both().put(&*last, DOOMED).send().await.is_err());
    patient.put(&*healthy, "not locked").await.unwrap();

    // This one begins in the outage, and outlasts the election.
    cluster.restart(victims[0]);
    patient.atomic().put(&*healthy, "after").put(&*down, "after").send().await.unwrap();
    assert_eq!(patient.get(&*down).await.unwrap(), Some("after".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_further_lock_is_taken_beside_a_shard_that_has_not_answered() {
    let folder = TempDir::new().unwrap();
    let cluster = start(1, &folder);
    let node = cluster.node(0);
    let (patient, hasty) = (through(node, LIMIT).await, through(node, BRIEF).await);
    let [first, second, down] = [0, 1, 15].map(|slot| key_in(slot, "key"));
    patient.put(&*down, "served").await.unwrap();
    assert!(hasty.put(&*down, "poison").await.is_err());

    let retries = || Metrics::of(node).sum("raftkv_transactions_total", &[r#"result="retried""#]);
    tokio::select! {
        ended = patient.atomic().put(&*first, "").put(&*down, "").send() => {
            panic!("it ended before an attempt had failed: {:?}", ended.map(drop));
        }
        () = eventually("a failed attempt", LIMIT, async || (retries() > 0.0).then_some(())) => {}
    }
    assert!(hasty.atomic().put(&*second, DOOMED).put(&*down, DOOMED).send().await.is_err());
    patient.put(&*second, "not locked").await.unwrap();
}
