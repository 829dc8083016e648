//! Nodes and clients that find each other by names, while DNS is slow, down or misleading.

use std::{net::SocketAddr, process::Command, time::Duration};

use raft_kv_tests::{
    Cluster, ClusterOptions, Node, ReservedPort, Resolver, binary, http, wait_for,
};

const SOON: Duration = Duration::from_secs(60);
/// Longer than nodes and clients allow for a connection.
const SLOW: Duration = Duration::from_millis(3500);
/// Longer than any test.
const NEVER: Duration = Duration::from_secs(3600);
const HERE: &[&str] = &["127.0.0.1"];

/// Two nodes called `node1.test` and `node2.test`, launched.
fn launch_pair(resolver: &Resolver) -> Cluster {
    let mut cluster = ClusterOptions::new().nodes(2).node(resolver.node().shards(1)).create();
    let named = [0, 1]
        .map(|place| format!("node{}.test:{}", place + 1, cluster.node(place).address().port()));
    for place in 0..2 {
        cluster.node_mut(place).add_argument(format!("--advertise={}", named[place]));
        cluster.launch_with(place, &format!("node1={},node2={}", named[0], named[1]));
    }
    cluster
}

fn wait_until_it_says(node: &Node, target: &str, words: &str) {
    wait_for(format!("{target} to say {words:?}"), SOON, || {
        let answer = http::Connection::open(node.address()).ok()?.get(target).ok()?;
        answer.text().contains(words).then_some(())
    });
}

/// A write requires both nodes of a pair.
fn wait_until_it_writes(cluster: &mut Cluster) {
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    wait_for("a write", SOON, || {
        (cluster.request(0, "PUT", "/kv/key", "value").status == 200).then_some(())
    });
}

#[test]
fn nodes_bootstrap_and_reconnect_although_each_lookup_is_slow() {
    let resolver = Resolver::create();
    resolver.set("node1.test", SLOW, HERE);
    let mut cluster = launch_pair(&resolver);
    wait_until_it_says(cluster.node(0), "/readyz", "the DNS lookup of node2.test failed");
    resolver.set("node2.test", SLOW, HERE);
    wait_until_it_writes(&mut cluster);
    cluster.kill(1);
    cluster.restart(1);
    wait_until_it_writes(&mut cluster);
}

#[test]
fn the_last_known_address_serves_until_dns_gives_another_or_denies_the_name() {
    let resolver = Resolver::create();
    resolver.set("node1.test", Duration::ZERO, HERE);
    resolver.set("node2.test", Duration::ZERO, HERE);
    let mut cluster = launch_pair(&resolver);
    wait_until_it_writes(&mut cluster);
    let port = cluster.node(1).address().port();
    let old = "at the last known address: DNS is slow or down";
    // The lookup's delay and answer, and where the second node returns.
    let cases: [(Duration, &[&str], [u8; 4]); 3] = [
        (Duration::ZERO, &[], [127, 0, 0, 1]),
        (SLOW, &["127.0.0.2"], [127, 0, 0, 2]),
        (NEVER, &[], [127, 0, 0, 2]),
    ];
    cluster.kill(1);
    resolver.remove("node2.test");
    wait_until_it_says(cluster.node(0), "/readyz?verbose", "the DNS lookup of node2.test failed");
    resolver.set("node2.test", Duration::ZERO, HERE);
    cluster.restart(1);
    wait_until_it_writes(&mut cluster);
    for (delay, answer, ip) in cases {
        resolver.set("node2.test", delay, answer);
        cluster.kill(1);
        wait_until_it_says(cluster.node(0), "/readyz?verbose", old);
        cluster.node_mut(1).set_address(SocketAddr::from((ip, port)));
        cluster.restart(1);
        wait_until_it_writes(&mut cluster);
    }
}

#[test]
fn a_member_is_not_ready_until_it_has_reached_another() {
    let resolver = Resolver::create();
    resolver.set("node1.test", Duration::ZERO, HERE);
    resolver.set("node2.test", Duration::ZERO, HERE);
    let mut cluster = launch_pair(&resolver);
    wait_until_it_writes(&mut cluster);
    resolver.set("node1.test", Duration::ZERO, &[]);
    cluster.kill(1);
    cluster.restart(1);
    let reason =
        "reached no other since its start: missing are node1 (the DNS lookup of node1.test";
    wait_until_it_says(cluster.node(1), "/readyz", reason);
    assert_eq!(cluster.request(1, "GET", "/readyz", "").status, 503);
    assert_eq!(cluster.request(1, "GET", "/healthz", "").status, 200);
    resolver.set("node1.test", Duration::ZERO, HERE);
    wait_until_it_writes(&mut cluster);
    cluster.kill(0);
    wait_until_it_says(
        cluster.node(1),
        "/readyz",
        "no steady majority of most shards: missing are",
    );
}

#[test]
fn the_only_voter_is_ready_while_an_added_node_has_yet_to_start() {
    let (mut node, absent) = (Node::start(), ReservedPort::take());
    let address = absent.address().to_string();
    let added = raft_kv_tests::cli::run(&node.endpoint(), ["node", "add", "node2", &address]);
    assert_eq!(added.code, 0, "{}", added.stderr);
    node.stop();
    node.restart();
    wait_until_it_says(&node, "/status", "node2");
    assert_eq!(node.http().get("/readyz").unwrap().status, 200);
}

#[test]
fn a_node_joins_through_a_name_that_lists_itself_and_a_dead_node_first() {
    let resolver = Resolver::create();
    resolver.set("all.test", Duration::ZERO, &["127.0.0.1", "127.0.0.3", "127.0.0.2"]);
    let mut joiner = resolver.node().default_plugin().arg("--node-id=node2").create();
    let (mut member, port) = (resolver.node().shards(1).create(), joiner.address().port());
    member.set_address(SocketAddr::from(([127, 0, 0, 2], port)));
    joiner.add_argument(format!("--join=all.test:{port}"));
    joiner.launch();
    wait_until_it_says(&joiner, "/readyz", &format!("127.0.0.2:{port}: Connection refused"));
    member.restart();
    joiner.wait_until_ready();
    assert_eq!(joiner.status()["cluster_id"], member.status()["cluster_id"]);
}

#[test]
fn the_command_line_waits_for_a_slow_lookup_and_names_one_that_fails() {
    let (resolver, node) = (Resolver::create(), Node::start());
    resolver.set("slow.test", SLOW, HERE);
    resolver.set("several.test", Duration::ZERO, &["127.0.0.3", "127.0.0.1"]);
    resolver.set("down.test", Duration::ZERO, &[]);
    resolver.set("silent.test", NEVER, &[]);
    for (name, timeout, code, words) in [
        ("slow.test", "60s", 0, ""),
        ("several.test", "60s", 0, ""),
        ("unknown.test", "60s", 3, "the DNS lookup of unknown.test failed: Name or service not"),
        ("down.test", "60s", 3, "the DNS lookup of down.test failed: Temporary failure"),
        ("silent.test", "1s", 3, "the DNS lookup of silent.test failed: no answer within 1s"),
    ] {
        let mut client = Command::new(binary("raft-kv-client"));
        client.envs(resolver.environment()).args(["--timeout", timeout]);
        client.arg(format!("--endpoints={name}:{}", node.address().port()));
        let ran = client.args(["put", "key", "value"]).output().unwrap();
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.code() == Some(code) && said.contains(words), "{name}: {ran:?}");
    }
}
