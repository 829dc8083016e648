//! A node whose stderr is not read.

use std::{io::Read, time::Duration};

use raft_kv_tests::{Cluster, NodeOptions, Signal, eventually, wait_for};

/// The deadline for a node to notice a change, on a busy machine.
const SOON: Duration = Duration::from_secs(30);
/// The deadline for a graceful shutdown. The exit code shows whether the node kept its own
/// deadline.
const STOPPED_WITHIN: Duration = Duration::from_secs(15);

/// Whether `node1` has a connection to `node2`.
fn sees_node2(cluster: &Cluster) -> bool {
    let metrics = cluster.node(0).http().get("/metrics").unwrap().text();
    metrics.contains("raftkv_peer_connected{peer=\"node2\"} 1")
}

#[test]
fn a_node_whose_stderr_is_closed_finds_its_peers_again() {
    let mut cluster = Cluster::start();
    cluster.node_mut(0).stop();
    drop(cluster.node_mut(0).launch_with_pipe());
    cluster.wait_until_ready();
    for _ in 0..2 {
        cluster.kill(1);
        wait_for("node1 to miss node2", SOON, || (!sees_node2(&cluster)).then_some(()));
        cluster.restart(1);
        wait_for("node1 to find node2", SOON, || sees_node2(&cluster).then_some(()));
    }
    // With the third node gone, the two have to be enough.
    cluster.wait_until_ready();
    cluster.kill(2);
    // A write that is still forwarded to the dead node has an unknown outcome.
    wait_for("a write without node3", SOON, || {
        (cluster.request(0, "PUT", "/kv/a", "v").status == 200).then_some(())
    });
    cluster.node_mut(0).stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_stderr_is_full_serves_and_stops() {
    let mut node = NodeOptions::new().arg("--log").arg("trace,raft_engine=error").create();
    let mut stderr = node.launch_with_pipe();
    node.wait_until_ready();
    // HTTP/2 requests produce log lines for each frame.
    let (client, mut connection) = (node.client().await, node.http());
    eventually("lines to be dropped", SOON, async || {
        client.put("a", "v").await.unwrap();
        for _ in 0..100 {
            client.get("a").await.unwrap();
        }
        let metrics = connection.get("/metrics").unwrap().text();
        let mut lines = metrics.lines();
        let dropped =
            lines.find_map(|line| line.strip_prefix("raftkv_log_lines_dropped_total "))?;
        (dropped != "0").then_some(())
    })
    .await;
    // Once stderr is read again, the log reports the dropped lines.
    let mut read = String::new();
    let mut piece = [0; 64 << 10];
    while !read.contains("log lines were dropped here") {
        let length = stderr.read(&mut piece).unwrap();
        assert!(length > 0, "it was not told: {read}");
        read += &String::from_utf8_lossy(&piece[..length]);
    }
    node.signal(Signal::TERM);
    assert_eq!(node.wait_until_ended(STOPPED_WITHIN).code(), Some(0));
}
