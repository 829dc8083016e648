//! Faults that small probes miss are found by the work that they hold up, and load alone is no fault.

use std::{sync::Arc, thread, time::Duration};

use futures::future::join_all;
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, NodeOptions, cli, eventually, wait_for};
use serde_json::Value;

const SOON: Duration = Duration::from_secs(60);
const FOR_EVER: Duration = Duration::from_hours(1);

/// One shard, led by node1, whose election timeout outlasts the stalls of a busy machine.
async fn start() -> Cluster {
    let node = NodeOptions::new().shards(1).env("RAFT_KV_RAFT_ELECTION_TICKS", "40");
    let node = node.env("RAFT_KV_LIMITS_REQUEST_TIMEOUT", "18s");
    let cluster = ClusterOptions::new().node(node).proxies().start();
    cluster.stop_balancer();
    cluster.client().await.transfer_leader("shard_0", "node1").await.unwrap();
    cluster
}

fn wait_for_status(cluster: &Cluster, place: usize, words: &str) {
    wait_for(format!("status to say {words:?}"), SOON, || {
        let ran = cli::run(&cluster.node(place).endpoint(), ["--no-direct", "status"]);
        ran.text().contains(words).then_some(())
    });
}

fn put(cluster: &Cluster, place: usize, key: &str, value: &str) -> bool {
    cluster.request(place, "PUT", &format!("/kv/{key}"), value).status < 300
}

fn term(cluster: &Cluster) -> Value {
    cluster.node(2).status()["shards"][0]["term"].take()
}

fn assert_no_fault(cluster: &Cluster) {
    let faults = cluster.request(0, "GET", "/admin/cluster", "").json()["faults"].take();
    assert!(faults.as_array().is_none_or(Vec::is_empty), "{faults}");
}

/// It does not shrink when a log compresses it.
fn noise(bytes: usize) -> String {
    (0..bytes).map(|_| rand::random_range('!'..='~')).collect()
}

/// Reads the shard as it is and at a cut, by a client that reaches only this node.
async fn back_up_through(endpoint: String, least_bytes: usize) {
    let client = RaftKVClient::builder().endpoints(endpoint).direct(false).connect().await.unwrap();
    let admin = client.admin();
    let cut = eventually("a cut", SOON, async || {
        let taken = admin.take_cut(&["default".to_owned()], Duration::from_secs(1)).await.ok()?;
        Some(taken.cut).filter(|cut| *cut != 0)
    })
    .await;
    for cut in [Some(cut), None] {
        let opened = match cut {
            Some(cut) => admin.read_cut(cut, Default::default()).await,
            None => admin.read_shard(Default::default()).await,
        };
        let ((_, mut stream), mut bytes) = (opened.unwrap(), 0);
        while let Some(message) = stream.next().await.unwrap() {
            bytes += message.rows.len();
        }
        assert!(bytes > least_bytes, "{bytes}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_catches_up_forwards_its_reads_and_backups_and_shows_its_lag() {
    let mut cluster = start().await;
    cluster.kill(2);
    let value = noise(100_000);
    assert!((0..100).all(|number| put(&cluster, 0, &format!("old{number}"), &value)));
    assert!(put(&cluster, 0, "new", "latest"));
    cluster.link(0, 2)[0].limit(FOR_EVER, 100_000);
    cluster.launch(2);
    wait_for("node3 to be ready", SOON, || {
        let node = cluster.node(2);
        (node.is_listening() && node.http().get("/readyz").ok()?.status == 200).then_some(())
    });
    wait_for("node3 to hear its leader", SOON, || {
        let answer = cluster.request(2, "GET", "/readyz?verbose", "").json();
        let state = &answer["unavailable_shards"][0]["state"];
        assert!(state.is_string(), "a rolling restart would go on: {answer}");
        (state == "lagging").then_some(())
    });
    for _ in 0..40 {
        assert_eq!(cluster.request(2, "GET", "/kv/new", "").text(), "latest");
    }
    assert!(cluster.request(2, "GET", "/kv?prefix=new", "").text().contains("new"));
    wait_for_status(&cluster, 1, "node3 lags by up to");
    wait_for("the node's own reports", SOON, || {
        let metrics = Metrics::of(cluster.node(2));
        let is_shown = metrics.sum("raftkv_raft_lag_seconds", &[]) > 0.0
            && metrics.sum("raftkv_shards_under_replicated", &[]) == 1.0
            && cluster.request(2, "GET", "/readyz?verbose", "").text().contains("lagging");
        is_shown.then_some(())
    });
    back_up_through(cluster.node(2).endpoint(), 100 * value.len()).await;
    cluster.heal();
    cluster.wait_until_ready();
}

/// Hellos exceed the first size, but not the second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_path_that_loses_large_frames_is_left_and_named() {
    for most_bytes in [1400, 16_000] {
        let cluster = start().await;
        cluster.link(0, 1).iter().for_each(|link| link.stall_above(most_bytes));
        let value = noise(60_000);
        wait_for("a relay", SOON, || {
            put(&cluster, 1, "large", &value);
            (Metrics::of(cluster.node(1)).sum("raftkv_peer_relayed", &[]) > 0.0).then_some(())
        });
        wait_for_status(&cluster, 2, "cannot reach node1. Another node relays");
        wait_for("a large put", SOON, || put(&cluster, 1, "large", &value).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_is_not_ready_until_it_is_reached_again() {
    let mut cluster = start().await;
    cluster.isolate(1);
    wait_for("node2 to be unready", SOON, || {
        let answer = cluster.request(1, "GET", "/readyz", "");
        (answer.status == 503 && answer.text().contains("no steady majority")).then_some(())
    });
    assert_eq!([0, 2].map(|place| cluster.request(place, "GET", "/readyz", "").status), [200; 2]);
    cluster.heal();
    cluster.wait_until_ready();
}

/// The value needs twice the election timeout to cross a link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_pass_a_value_that_fills_the_links() {
    let cluster = start().await;
    assert!(put(&cluster, 0, "small", "v"));
    let before = term(&cluster);
    [1, 2].iter().for_each(|other| cluster.link(0, *other)[0].limit(FOR_EVER, 500_000));
    for _ in 0..2 {
        assert!(put(&cluster, 0, "large", &noise(2_500_000)));
    }
    assert_eq!(term(&cluster), before);
    assert_no_fault(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_cluster_raises_no_fault_and_moves_no_leader() {
    let cluster = start().await;
    let (client, before, value) = (cluster.client().await, term(&cluster), Arc::new(noise(4000)));
    let callers = (0..64).map(|caller| {
        let (client, value) = (client.clone(), Arc::clone(&value));
        tokio::spawn(async move {
            loop {
                client.put(format!("key{caller}"), value.as_str()).await.unwrap();
                client.get(format!("key{caller}")).await.unwrap();
            }
        })
    });
    let callers: Vec<tokio::task::JoinHandle<()>> = callers.collect();
    for _ in 0..12 {
        thread::sleep(Duration::from_millis(500));
        assert_no_fault(&cluster);
        assert!((0..3).all(|place| cluster.request(place, "GET", "/readyz", "").status == 200));
    }
    callers.iter().for_each(|caller| caller.abort());
    assert!(join_all(callers).await.into_iter().all(|ended| ended.unwrap_err().is_cancelled()));
    assert_eq!(term(&cluster), before);
}
