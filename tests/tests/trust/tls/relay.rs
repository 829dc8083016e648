//! TLS between two nodes that a third one connects.

use raft_kv_tests::{ClusterOptions, NodeOptions, wait_for};

use super::{Pki, SOON, start, wait_for_log};

#[test]
fn links_and_orders_pass_through_a_relay() {
    let pki = Pki::new();
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).proxies().create();
    for place in 0..3 {
        pki.secure_peers(cluster.node_mut(place), &format!("node{}", place + 1));
    }
    start(&mut cluster);
    cluster.cut(0, 1);
    cluster.cut(1, 0);
    for (place, other) in [(0, "node2"), (1, "node1")] {
        wait_for_log(cluster.node(place), "connected through node node3");
        wait_for("a put, and the other node's report", SOON, || {
            let is_put = cluster.request(place, "PUT", "/kv/k", &"v".repeat(500_000)).status < 300;
            (is_put && cluster.view_at(place).node(other)?["state"] == "up").then_some(())
        });
    }
}
