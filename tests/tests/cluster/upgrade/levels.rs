//! The entrance: a node serves only from feature level 5 on, an older cluster rises by itself, and older programs are refused.

use std::fs;

use raft_kv_proto::{
    message,
    v1::{
        Hello, JoinRequest, MeetRequest, Member, OrderRequest, QueryRequest, StatusRequest,
        raft_client::RaftClient,
    },
};
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, Node, NodeOptions, cli, grpc, wait_for};
use tonic::{Code, Status};

use super::{HOLD, WITHIN, assert_at_level, clusters::Crashed, format_of, identity_of};

/// Sends node1 an empty order with the hello of node2, which supports levels up to `newest_level`.
pub async fn greet(node1: &Node, level: u32, newest_level: u32) -> Result<(), Status> {
    let hello = Hello {
        protocol: 12,
        cluster_id: identity_of(node1)["cluster_id"].as_str().unwrap().to_owned(),
        from: "node2".into(),
        to: "node1".into(),
        election_timeout_ms: 500,
        level,
        newest_level,
        ..Hello::default()
    };
    let mut raft = RaftClient::new(node1.channel().await);
    raft.order(OrderRequest { hello: Some(hello), ..OrderRequest::default() }).await.map(drop)
}

#[track_caller]
pub fn assert_says<T: std::fmt::Debug>(answer: Result<T, Status>, words: &[&str]) {
    let status = answer.unwrap_err();
    assert!(words.iter().all(|word| status.message().contains(word)), "{words:?}: {status:?}");
}

/// Checks that node1 refuses the programs below 0.3.0.
async fn assert_older_nodes_are_refused(node1: &Node) {
    // The release of level 1 sends no levels.
    for level in [0, 2, 3, 4] {
        assert_says(greet(node1, level, level).await, &["node2", "0.3.0"]);
    }
}

/// Checks that a started node answers its probes, and refuses clients and operators with the reason.
async fn assert_waits_for_the_level(node: &Node) {
    wait_for("the node to give the reason", WITHIN, || {
        node.is_listening().then(|| node.http().get("/readyz").ok())??.text().find("feature level")
    });
    for route in [
        "GET /readyz",
        "GET /kv/early/1",
        "GET /kv/early/1?stale=true",
        "PUT /kv/refused",
        "GET /admin/cluster",
        "POST /admin/level/raise",
    ] {
        let (method, target) = route.split_once(' ').unwrap();
        let answer = node.http().request(method, target, b"").unwrap();
        let text = answer.text();
        assert!(answer.status == 503 && text.contains("feature level"), "{route}: {answer:?}");
    }
    let query = message!(QueryRequest { key: "early/1".into() });
    let queried = grpc::state_machine(node.channel().await).query(query).await.unwrap_err();
    let asked =
        grpc::admin(node.channel().await).status(StatusRequest::default()).await.unwrap_err();
    for status in [queried, asked] {
        let is_explained = status.message().contains("feature level");
        assert!(status.code() == Code::Unavailable && is_explained, "{status:?}");
    }
    for probe in ["/healthz", "/metrics"] {
        assert_eq!(node.http().get(probe).unwrap().status, 200, "{probe}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_level_and_refuses_older_programs_by_name() {
    let mut cluster = Cluster::start();
    let joined = cluster.join(0);
    cluster.wait_until_ready();
    (0..=joined).for_each(|place| assert_at_level(cluster.node(place), 6));
    let node1 = cluster.node(0);
    assert_older_nodes_are_refused(node1).await;
    assert_says(greet(node1, 5, 5).await, &["node2 supports feature level 5 at most"]);
    greet(node1, 5, 6).await.expect("a node may have missed the raise");
    greet(node1, 6, 7).await.expect("the next release is talked to");
    assert_says(greet(node1, 7, 7).await, &["node1 supports feature level 6 at most"]);

    let mut raft = RaftClient::new(node1.channel().await);
    for newest_level in [0, 4] {
        let member = Member { node_id: "node9".into(), address: "127.0.0.1:9".into(), folder: 9 };
        let from = Some(member);
        let meet = MeetRequest {
            protocol: 12,
            from: from.clone(),
            newest_level,
            ..MeetRequest::default()
        };
        assert_says(raft.meet(meet).await, &["node9", "0.3.0"]);
        let join = JoinRequest {
            protocol: 12,
            from,
            election_timeout_ms: 500,
            newest_level,
            ..JoinRequest::default()
        };
        assert_says(raft.join(join).await, &["node9", "0.3.0"]);
    }
    assert!(cluster.view().node("node9").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_an_older_cluster_says_why_it_waits_and_keeps_its_format_until_a_second_starts()
{
    let mut crashed = Crashed::at_level(4);
    for _ in 0..2 {
        crashed.cluster.launch(0);
        assert_waits_for_the_level(crashed.cluster.node(0)).await;
        assert_older_nodes_are_refused(crashed.cluster.node(0)).await;
        assert_says(greet(crashed.cluster.node(0), 4, 5).await, &["node2", "cluster raise-level"]);
        crashed.cluster.kill(0);
        assert_eq!(format_of(crashed.cluster.node(0)), 12);
    }
    crashed.start(&[0, 2]);
    crashed.assert_whole(2);
}

#[test]
fn an_older_cluster_rises_despite_a_stored_hold_and_a_configured_one() {
    let mut crashed = Crashed::at_level(4);
    for place in 0..3 {
        let node = crashed.cluster.node_mut(place);
        fs::write(node.data_dir().join("level-hold"), "4\n").unwrap();
        node.add_env(HOLD, "4");
        node.add_env("RAFT_KV_UPGRADE_SETTLE", "1h");
    }
    crashed.start(&[0, 1, 2]);
    crashed.assert_whole(0);
}

#[test]
fn a_new_cluster_that_is_held_below_level_5_begins_at_level_5() {
    let node = || NodeOptions::new().default_plugin().shards(1);
    for held in [node().env(HOLD, "1"), node().config("[upgrade]\nhold-level = 4\n")] {
        let node = held.start();
        assert_at_level(&node, 5);
        let version = &node.status()["shards"][0]["plugin"]["version"];
        assert_eq!(*version, raft_kv_tests::shipped_version("kv"));
    }
}

#[test]
fn a_hold_of_a_level_that_does_not_exist_is_refused() {
    let mut node = NodeOptions::new().env(HOLD, "7").create();
    node.launch();
    assert_eq!(node.wait_until_ended(WITHIN).code(), Some(2));
    assert!(node.stderr().contains("hold-level must be between 1 and 6"), "{}", node.stderr());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_transfers_its_leaderships_before_it_stops() {
    // Without a transfer the others would wait for five seconds.
    let slow = NodeOptions::new().env("RAFT_KV_RAFT_ELECTION_TICKS", "100");
    let mut cluster = ClusterOptions::new().node(slow).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    let leader = cluster.leader_of("shard_0").await;
    for n in 0..40 {
        client.put(format!("key {n}"), "v").await.unwrap();
    }
    cluster.assert_replicas_identical().await;
    cluster.node_mut(leader).stop();
    let stopped = format!("node{}", leader + 1);
    let stderr = cluster.node(leader).stderr();
    let other = (leader + 1) % 3;
    for shard in cluster.status(other).await.shards {
        assert!(!["", stopped.as_str()].contains(&shard.leader.as_str()), "{shard:?}\n{stderr}");
    }
    assert_eq!(Metrics::of(cluster.node(other)).sum("raftkv_shards_unavailable", &[]), 0.0);
}

#[test]
fn the_status_of_a_node_has_the_level() {
    let node = Node::start();
    assert_eq!(node.status()["feature_level"], 6);
    assert_eq!(Metrics::of(&node).sum("raftkv_feature_level", &[]), 6.0);
    let json = cli::run(&node.endpoint(), ["status", "--node", "--output", "json"]).json();
    assert_eq!(json[0]["feature_level"], 6);
    let text = cli::run(&node.endpoint(), ["status", "--node"]).text();
    assert!(text.contains("\nfeature level  6\n"), "{text}");
}
