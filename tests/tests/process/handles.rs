//! File handles: connections must not take those that the node's own files need.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use raft_kv_proto::v1::StatusRequest;
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, eventually, grpc, wait_for};
use tonic::transport::Channel;

/// The deadline for silent connections to be closed and new ones admitted.
const CLOSED_WITHIN: Duration = Duration::from_secs(30);

#[test]
fn silent_connections_do_not_end_a_node_and_are_closed() {
    let settings = "[storage]\nmemtable-bytes = 1048576\n";
    let node = NodeOptions::new().open_files(512).config(settings).start();
    let mut connection = node.http();
    assert_eq!(connection.get("/healthz").unwrap().status, 200);
    let silent: Vec<_> = (0..600).filter_map(|_| TcpStream::connect(node.address()).ok()).collect();
    assert!(silent.len() > 300, "{}", silent.len());
    // Enough for new files of the database and of the log.
    let value = vec![b'x'; 256 << 10];
    for n in 0..200 {
        let answer = connection.request("PUT", &format!("/kv/{n}"), &value).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    wait_for("a place for another connection", CLOSED_WITHIN, || node.is_ready().then_some(()));
}

#[test]
fn a_connection_is_closed_that_says_nothing_or_only_half_of_a_preface() {
    let node = Node::start();
    let connect = |said: &[u8]| {
        let mut connection = TcpStream::connect(node.address()).unwrap();
        connection.set_read_timeout(Some(CLOSED_WITHIN)).unwrap();
        connection.write_all(said).unwrap();
        connection
    };
    for mut connection in [connect(b""), connect(b"PRI * HT")] {
        let end = connection.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "{end:?}");
    }
}

/// Opens connections and sends a request on each, until the node refuses one. The clients answer
/// pings, so the connections stay open.
async fn fill(node: &Node) -> Vec<Channel> {
    let mut open = Vec::new();
    loop {
        let channel = node.channel().await;
        match grpc::admin(channel.clone()).status(StatusRequest::default()).await {
            Ok(_) => open.push(channel),
            Err(_) => return open,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_comes_back_though_clients_have_all_connections_to_the_others() {
    let node = NodeOptions::new().open_files(512);
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.kill(2);
    let clients = [fill(cluster.node(0)).await, fill(cluster.node(1)).await];
    assert!(clients.iter().all(|open| open.len() > 100), "{:?}", clients.each_ref().map(Vec::len));
    cluster.node_mut(2).restart();
    wait_for("a write by way of the node", CLOSED_WITHIN, || {
        (0..16)
            .all(|n| cluster.request(2, "PUT", &format!("/kv/{n}"), "v").status == 200)
            .then_some(())
    });
    for channel in [&clients[0][0], &clients[1][0], &cluster.node(2).channel().await] {
        eventually("each node to have dialled the others", CLOSED_WITHIN, async || {
            let status =
                grpc::admin(channel.clone()).status(StatusRequest::default()).await.unwrap();
            status.into_inner().nodes.iter().all(|node| node.connected).then_some(())
        })
        .await;
    }
}

#[test]
fn a_soft_limit_of_open_files_is_raised_to_the_hard_one() {
    let node = NodeOptions::new().soft_open_files(100).start();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process_id())).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let columns: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(columns[0], columns[1]);
}
