//! One wrong wall clock is reported and does not affect clients. If all clocks were wrong, the time
//! can be reset.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use raft_kv_client::{Error, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{IncrementRequest, Once, RoutingRequest},
};
use raft_kv_tests::{
    Cluster, ClusterOptions, Metrics, Node, NodeOptions, WallClock, cli, eventually, grpc, wait_for,
};

const SECOND_MS: i64 = 1000;
const HOUR_MS: i64 = 3600 * SECOND_MS;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// The deadline for nodes to exchange clock readings, on a busy machine.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// The deadline for an expired key to disappear.
const GONE_WITHIN: Duration = Duration::from_secs(20);
/// A TTL, and the shortest lifetime accepted for a key with that TTL.
const TWO_SECONDS: Duration = Duration::from_secs(2);
const NEARLY_TWO_SECONDS: Duration = Duration::from_millis(1700);
const TEN_MINUTES: Duration = Duration::from_secs(600);

/// A cluster with one shard, and the clocks of its nodes.
fn cluster_with_clocks() -> (Cluster, Vec<WallClock>) {
    cluster_with_clocks_ahead(0)
}

/// The same, bootstrapped with all clocks `ms` milliseconds ahead.
fn cluster_with_clocks_ahead(ms: i64) -> (Cluster, Vec<WallClock>) {
    let node = NodeOptions::new().shards(1);
    let mut cluster = ClusterOptions::new().node(node).create();
    let clocks: Vec<_> = (0..3).map(|place| WallClock::of(cluster.node_mut(place))).collect();
    clocks.iter().for_each(|clock| clock.set_ahead(ms));
    cluster.launch_all();
    cluster.wait_until_ready();
    (cluster, clocks)
}

/// Hands the shard's leadership to a node.
async fn lead(cluster: &Cluster, place: usize) {
    let client = cluster.client().await;
    let node = format!("node{}", place + 1);
    eventually(format!("{node} to lead"), NOTICED_WITHIN, async || {
        // Refused while another change is under way.
        let _ = client.transfer_leader("shard_0", &node).await;
        (cluster.leader_of("shard_0").await == place).then_some(())
    })
    .await;
}

/// Sends an exactly-once write through each node.
async fn assert_all_nodes_take_writes(cluster: &Cluster) {
    for place in 0..3 {
        let client: RaftKVClient = cluster.node(place).client().await;
        let written = client.put(format!("by node {place}"), "v").await;
        assert!(written.is_ok(), "node {place}: {written:?}");
    }
}

async fn assert_a_key_lives_two_seconds(client: &RaftKVClient) {
    let began = Instant::now();
    client.put_with_ttl("short", "v", TWO_SECONDS).await.unwrap();
    eventually("the key to be gone", GONE_WITHIN, async || {
        client.get("short").await.unwrap().is_none().then_some(())
    })
    .await;
    assert!(began.elapsed() >= NEARLY_TWO_SECONDS, "it was gone after {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_makes_no_write_fail_and_is_reported() {
    let (cluster, clocks) = cluster_with_clocks();
    lead(&cluster, 2).await;
    let client = cluster.client().await;
    client.put_with_ttl("long", "v", TEN_MINUTES).await.unwrap();
    // The clock of a node that leads, then that of one that follows.
    for (place, ahead_ms) in
        [(2, 120 * SECOND_MS), (2, -3 * HOUR_MS), (0, -90 * SECOND_MS), (0, 3700 * SECOND_MS)]
    {
        clocks[place].set_ahead(ahead_ms);
        assert_all_nodes_take_writes(&cluster).await;
        eventually("the clock to be reported", NOTICED_WITHIN, async || {
            let clock = cluster.status(place).await.clock.unwrap();
            (clock.is_off && clock.ahead_ms.abs_diff(ahead_ms) < 1000).then_some(())
        })
        .await;
        assert_all_nodes_take_writes(&cluster).await;
        assert_a_key_lives_two_seconds(&client).await;
        assert!(client.get("long").await.unwrap().is_some(), "{ahead_ms} ms at node {place}");
        let metrics = cluster.request(place, "GET", "/metrics", "").text();
        let offset = metrics.lines().find_map(|l| l.strip_prefix("raftkv_clock_offset_seconds "));
        let offset: f64 = offset.unwrap().parse().unwrap();
        assert!((offset * 1000.0 - ahead_ms as f64).abs() < 1000.0, "{offset} s");
        clocks[place].set_ahead(0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_jumps_for_a_moment_ends_no_keys_and_no_writes() {
    let (cluster, clocks) = cluster_with_clocks();
    lead(&cluster, 0).await;
    let client = cluster.client().await;
    client.put_with_ttl("long", "v", TEN_MINUTES).await.unwrap();
    lead(&cluster, 2).await;
    clocks[2].set_ahead(2 * HOUR_MS);
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(300) {
        client.put("k", "v").await.unwrap();
        assert!(client.get("long").await.unwrap().is_some());
    }
    clocks[2].set_ahead(0);
    lead(&cluster, 0).await;
    assert!(client.get("long").await.unwrap().is_some(), "it has ten minutes to live");
    assert_all_nodes_take_writes(&cluster).await;
    assert_a_key_lives_two_seconds(&client).await;
}

/// The cluster time that a node reports to clients.
async fn told_by(node: &Node) -> u64 {
    let mut state_machine = grpc::state_machine(node.channel().await);
    state_machine.routing(RoutingRequest::default()).await.unwrap().into_inner().unix_ms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_heard_of_no_other_clock_tells_clients_no_time() {
    let (mut cluster, clocks) = cluster_with_clocks();
    (0..3).for_each(|place| cluster.kill(place));
    clocks[0].set_ahead(-HOUR_MS);
    cluster.restart(0);
    wait_for("the node to listen", NOTICED_WITHIN, || cluster.node(0).is_listening().then_some(()));
    assert_eq!(told_by(cluster.node(0)).await, 0, "its clock is an hour behind");
    cluster.restart(1);
    cluster.restart(2);
    let unix_ms = eventually("the cluster's time", NOTICED_WITHIN, async || {
        Some(told_by(cluster.node(0)).await).filter(|unix_ms| *unix_ms != 0)
    })
    .await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    assert!(now.as_millis().abs_diff(unix_ms.into()) < NOTICED_WITHIN.as_millis());
}

/// By how much a node shows the shard's time to be ahead.
async fn time_ahead_ms(cluster: &Cluster, place: usize) -> u64 {
    cluster.status(place).await.shards[0].time_ahead_ms
}

/// Increments a counter with an exactly-once write, and returns the new value.
async fn add_once(cluster: &Cluster, place: usize, once: Once) -> i64 {
    let mut kv = grpc::kv(cluster.node(place).channel().await);
    let request = message!(IncrementRequest { key: "n".into(), delta: 1, once: Some(once) });
    kv.increment(request).await.unwrap().into_inner().value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_that_is_a_year_ahead_is_set_back_and_writes_still_take_effect_once() {
    let (mut cluster, clocks) = cluster_with_clocks_ahead(YEAR_MS);
    let client = cluster.client().await;
    client.put_with_ttl("long", "v", TEN_MINUTES).await.unwrap();
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let not_after_ms = now_ms + YEAR_MS as u64 + 600_000;
    let once = message!(Once { session: 7, sequence: 1, not_after_ms, acked_below: 0 });
    assert_eq!(add_once(&cluster, 0, once).await, 1);

    (0..3).for_each(|place| cluster.kill(place));
    clocks.iter().for_each(|clock| clock.set_ahead(0));
    (0..3).for_each(|place| cluster.restart(place));
    cluster.wait_until_ready();
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    let admin = client.admin();
    eventually("the clocks to agree", NOTICED_WITHIN, async || {
        admin.try_set_time("shard_0", None).await.ok()
    })
    .await;
    let leader = cluster.leader_of("shard_0").await;
    let ahead_ms = time_ahead_ms(&cluster, leader).await as i64;
    assert!((ahead_ms - YEAR_MS).abs() < HOUR_MS, "{ahead_ms} ms");

    let ran = cli::run(&cluster.node(0).endpoint(), ["shard", "set-time", "shard_0"]);
    assert!(ran.text().contains("the time of shard_0 was set from"), "{}", ran.text());
    for place in 0..3 {
        lead(&cluster, place).await;
        assert_eq!(add_once(&cluster, place, once).await, 1, "it took effect before");
        client.put("k", "v").await.unwrap();
        assert_eq!(time_ahead_ms(&cluster, place).await, 0, "node {place}");
    }
    assert_eq!(client.increment("n", 1).await.unwrap(), 2);
    assert!(client.get("long").await.unwrap().is_some(), "it lives longer by a year");
    assert_all_nodes_take_writes(&cluster).await;
    assert_a_key_lives_two_seconds(&client).await;

    let long_over = SystemTime::now() - 10 * TEN_MINUTES;
    let refused = admin.set_time("shard_0", Some(long_over)).await.unwrap_err();
    assert!(matches!(refused, Error::Conflict { .. }), "{refused}");

    // The meta group's time can be reset too.
    admin.set_time("meta", None).await.unwrap();
    let meta = admin.try_set_time("meta", None).await.unwrap();
    assert!(meta.from <= meta.to + TEN_MINUTES, "{meta:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_that_is_years_behind_takes_writes_and_is_reported() {
    let (cluster, clocks) = cluster_with_clocks_ahead(-2 * YEAR_MS);
    let client = cluster.client().await;
    client.put_with_ttl("long", "v", TEN_MINUTES).await.unwrap();
    let wrong = told_by(cluster.node(0)).await;
    clocks.iter().for_each(|clock| clock.set_ahead(0));
    for place in 0..3 {
        eventually("the right time", NOTICED_WITHIN, async || {
            (told_by(cluster.node(place)).await > wrong + YEAR_MS as u64).then_some(())
        })
        .await;
    }
    assert_all_nodes_take_writes(&cluster).await;
    assert!(client.get("long").await.unwrap().is_some());
    wait_for("a warning", NOTICED_WITHIN, || {
        (0..3).find(|place| cluster.node(*place).stderr().contains("s behind the nodes' clocks"))
    });
    for place in 0..3 {
        let behind_ms = cluster.status(place).await.shards[0].time_behind_ms as i64;
        assert!((behind_ms - 2 * YEAR_MS).abs() < HOUR_MS, "node {place}: {behind_ms} ms");
        let seconds = Metrics::of(cluster.node(place)).sum("raftkv_shard_time_behind_seconds", &[]);
        assert!((seconds as i64 * SECOND_MS - behind_ms).abs() < HOUR_MS, "{seconds} s");
    }
    let shown = || {
        cli::run(&cluster.node(0).endpoint(), ["status", "--node"])
            .text()
            .contains("behind and runs")
    };
    assert!(shown());
    client.admin().set_time("shard_0", None).await.unwrap();
    wait_for("the lag to be gone", NOTICED_WITHIN, || (!shown()).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_whose_times_are_far_apart_are_not_merged() {
    let cluster = ClusterOptions::new().node(NodeOptions::new().shards(2)).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    let merge = |source: &str, target: &str| {
        let body = format!(r#"{{"sources":["{source}"],"target":"{target}"}}"#);
        cluster.request(0, "POST", "/admin/shard/merge?timeout=60", &body)
    };
    let ahead = SystemTime::now() + 100 * TEN_MINUTES;
    client.admin().set_time("shard_0", Some(ahead)).await.unwrap();
    for (source, target) in [("shard_1", "shard_0"), ("shard_0", "shard_1")] {
        let refused = merge(source, target);
        assert!(refused.status == 409 && refused.text().contains("set-time"), "{}", refused.text());
    }
    client.admin().set_time("shard_0", None).await.unwrap();
    assert_eq!(merge("shard_1", "shard_0").json()["state"], "done");
}
