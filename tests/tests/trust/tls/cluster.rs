//! Clusters whose nodes know each other by certificates.

use raft_kv_proto::v1::{MeetRequest, raft_client::RaftClient};
use raft_kv_tests::{Metrics, ReservedPort};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_tls_is_born_takes_a_new_node_and_sends_it_a_snapshot() {
    let (pki, mut cluster) = (Pki::new(), ClusterOptions::new().create());
    for place in 0..3 {
        pki.secure(cluster.node_mut(place), &format!("node{}", place + 1));
    }
    cluster.launch_all();
    for place in 0..3 {
        pki.wait_until_ready(cluster.node(place)).await;
    }
    let client = connect(pki.alice(), cluster.node(0)).await.unwrap();
    // Larger than a record, a frame and a socket's buffer.
    let value = |n: usize| -> Vec<u8> { (0..n * n * 10_007).map(|at| (at % 251) as u8).collect() };
    for n in 0..12 {
        client.put(format!("key{n}"), value(n)).await.unwrap();
    }

    let mut joiner = NodeOptions::new().default_plugin().arg("--node-id").arg("node4").create();
    joiner.add_env("RAFT_KV_JOIN", format!("https://{}", cluster.node(1).address()));
    pki.secure(&mut joiner, "node4");
    joiner.launch();
    pki.wait_until_ready(&joiner).await;
    let (ca, (certificate, key)) = (pki.file("ca.crt"), pki.pair("alice"));
    let remove =
        ["node", "remove", "node3", "--cacert", &ca, "--cert", &certificate, "--key", &key];
    let ran = cli::run(&cluster.node(0).address().to_string(), remove);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    wait_for_log(&joiner, "fetched a snapshot");
    assert_eq!(cluster.node_mut(2).wait_until_ended(SOON).code(), Some(0));

    // The majority now needs the new node, and the client needs addresses that it has learned.
    client.status().await.unwrap();
    cluster.kill(0);
    for n in 0..12 {
        assert!(client.get(format!("key{n}")).await.unwrap().unwrap() == value(n));
    }
    client.put("after", "value").await.unwrap();
    let (_, metrics) = get(&pki.alice(), &joiner, "/metrics").await;
    assert_says(metrics, "raftkv_tls_connections_total{outcome=\"plain\"} 0\n");
}

#[test]
fn a_certificate_admits_a_node_where_join_tokens_are_required() {
    let pki = Pki::new();
    let mut first = NodeOptions::new().shards(1).arg("--require-join-token").create();
    pki.secure_peers(&mut first, "node1");
    first.restart();
    let mut second = NodeOptions::new().default_plugin().arg("--node-id").arg("node2").create();
    second.add_env("RAFT_KV_JOIN", first.address().to_string());
    pki.secure_peers(&mut second, "node2");
    second.restart();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_changes_to_tls_node_by_node_and_loses_no_write() {
    let pki = Pki::new();
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    let client = cluster.client().await;
    for mode in ["allow", "prefer", "require"] {
        for place in 0..3 {
            let node = cluster.node_mut(place);
            node.stop();
            pki.secure_peers(node, &format!("node{}", place + 1));
            node.add_env("RAFT_KV_TLS_MODE", mode);
            client.increment("restarts", 1).await.unwrap();
            node.restart();
            cluster.wait_for_connections();
        }
        // The last node has restarted, so it counts only calls from nodes of this step.
        let metrics = Metrics::of(cluster.node(2));
        let encrypted = metrics.sum("raftkv_tls_connections_total", &["outcome=\"encrypted\""]);
        assert_eq!(encrypted > 0.0, mode != "allow", "{mode}");
        let mut plain = RaftClient::new(cluster.node(2).channel().await);
        let refusal = plain.meet(MeetRequest::default()).await.unwrap_err();
        assert_eq!(refusal.message().contains("requires TLS"), mode == "require", "{refusal}");
    }
    assert_eq!(client.increment("restarts", 0).await.unwrap(), 9);
    cluster.assert_replicas_identical().await;
}

#[tokio::test]
async fn clients_may_use_tls_or_plain_text_during_the_change() {
    let (pki, mut node) =
        (Pki::new(), NodeOptions::new().env("RAFT_KV_TLS_MODE", "allow").create());
    pki.secure(&mut node, "node1");
    node.restart();
    node.client().await.put("key", "value").await.unwrap();
    assert_eq!(get(&pki.alice(), &node, "/kv/key").await, (200, "value".to_owned()));
}

/// Two ports in a row.
pub(crate) fn neighbouring_ports() -> [ReservedPort; 2] {
    let pairs = std::iter::repeat_with(|| [ReservedPort::take(), ReservedPort::take()]);
    pairs.take(1000).find(|[low, high]| low.number() + 1 == high.number()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_peer_port_each_port_serves_only_its_own_callers() {
    let (pki, ports) = (Pki::new(), [neighbouring_ports(), neighbouring_ports()]);
    let mut nodes = [0, 1].map(|place| {
        let id = format!("node{}", place + 1);
        let mut node = NodeOptions::new().default_plugin().arg("--node-id").arg(&id).create();
        node.set_address(ports[place][0].address());
        node.add_env("RAFT_KV_PEERS_PORT_OFFSET", "1");
        pki.secure_peers(&mut node, &id);
        node
    });
    nodes[1].add_env("RAFT_KV_JOIN", ports[0][0].address().to_string());
    nodes.iter_mut().for_each(Node::restart);
    assert_eq!(nodes[1].http().request("PUT", "/kv/key", b"value").unwrap().status, 200);
    assert_eq!(nodes[0].http().get("/kv/key").unwrap().text(), "value");

    let as_node = strangers::as_node(&pki, Some(pki.pair("node2")));
    let mut raft = RaftClient::new(strangers::channel(&as_node, ports[0][0].address()).await);
    assert_says(raft.meet(MeetRequest::default()).await.unwrap_err(), "serves only clients");
    let mut http = raft_kv_tests::http::Connection::open(ports[0][1].address()).unwrap();
    assert_says(http.get("/kv/key").unwrap().error().1, "serves only other nodes");
}

#[test]
fn a_node_does_not_take_another_node_or_a_foreign_one_for_the_one_it_dials() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    let mut cluster = pki.peers();
    foreign.secure_peers(cluster.node_mut(2), "node3");
    let wrong = format!("node2={}", cluster.node(0).address());
    cluster.node_mut(0).add_env("RAFT_KV_PEERS", wrong);
    cluster.launch_all();
    wait_for_log(cluster.node(0), "its certificate belongs to node node1, not to node2");
    wait_for_log(cluster.node(0), "its certificate is not signed by a trusted CA");
    wait_for_log(cluster.node(2), "does not trust the CA of this side's certificate");
}

/// Gives node1 a short-lived certificate, and tells whether it was loaded. A node refuses an expired one, so a
/// slow machine needs a longer lifetime.
fn loads_in_time(pki: &Pki, node1: &Node, lifetime: Duration) -> bool {
    let until = SystemTime::now() + lifetime;
    pki.issue_until("node1", Some("node1"), until);
    let expiry = until.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
    wait_for("the certificate to be loaded or to expire", SOON, || {
        let has_expired = SystemTime::now() > until;
        let labels = ["for=\"peers\"", "file=\"cert\""];
        let in_use = Metrics::of(node1).sum("raftkv_tls_expiry_timestamp_seconds", &labels);
        // A certificate has whole seconds.
        let is_loaded = (in_use - expiry).abs() <= 1.0;
        (is_loaded || has_expired).then_some(is_loaded)
    })
}

#[test]
fn a_certificate_that_expires_in_use_is_named_at_both_ends_and_a_new_one_heals_the_cluster() {
    let pki = Pki::new();
    let mut cluster = pki.peers();
    start(&mut cluster);
    let is_loaded = |seconds| loads_in_time(&pki, cluster.node(0), Duration::from_secs(seconds));
    assert!([5, 15, 45].into_iter().any(is_loaded), "no certificate was loaded before it expired");
    wait_for_log(cluster.node(0), "node1.crt has expired");
    cluster.kill(1);
    cluster.restart(1);
    wait_for_log(cluster.node(1), "its certificate expired at 2");
    wait_for_log(cluster.node(0), "this side's certificate has expired");
    pki.certs(&["node", "node1", "--renew"]);
    cluster.wait_for_connections();
}
