//! A node's notifications to systemd over `NOTIFY_SOCKET`.

use std::{io::ErrorKind, os::unix::net::UnixDatagram, time::Duration};

use raft_kv_tests::{Node, NodeOptions};
use tempfile::TempDir;

const SOON: Duration = Duration::from_secs(60);
const SERVING: &str = "READY=1\nSTATUS=serving\n";

/// systemd's end of the protocol.
struct Manager {
    socket: UnixDatagram,
    _folder: TempDir,
}

impl Manager {
    /// A manager, and a node that reports to it once it is launched.
    fn of(options: NodeOptions) -> (Manager, Node) {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        let node = options.env("NOTIFY_SOCKET", path.to_str().unwrap()).create();
        (Manager { socket, _folder: folder }, node)
    }

    fn next(&self) -> String {
        let mut message = [0; 4096];
        let length = self.socket.recv(&mut message).unwrap();
        String::from_utf8(message[..length].to_vec()).unwrap()
    }

    fn wait_until_serving(&self) {
        while self.next() != SERVING {}
    }
}

#[test]
fn a_node_reports_that_it_serves_and_that_it_stops() {
    let (manager, mut node) = Manager::of(NodeOptions::new().shards(1));
    node.launch();
    manager.wait_until_serving();
    assert_eq!(node.http().request("PUT", "/kv/k", b"v").unwrap().status, 200);
    node.stop();
    assert_eq!(manager.next(), "STOPPING=1\nSTATUS=stopping\n");
}

#[test]
fn a_node_that_waits_for_its_cluster_has_started_and_names_the_missing_node() {
    let (manager, mut first) = Manager::of(NodeOptions::new().shards(1));
    let mut second = NodeOptions::new().shards(1).arg("--node-id").arg("node2").create();
    let cluster = format!("--cluster=node1={},node2={}", first.address(), second.address());
    first.add_argument(&cluster);
    second.add_argument(&cluster);
    first.launch();
    let waiting = manager.next();
    assert!(waiting.starts_with("READY=1\nSTATUS=not ready: "), "{waiting}");
    assert!(waiting.contains("waiting for node2"), "{waiting}");
    second.launch();
    while !manager.next().contains("the node is starting") {}
    manager.wait_until_serving();
    assert_eq!(first.http().get("/readyz").unwrap().status, 200);
}

#[test]
fn the_status_follows_the_reason_why_a_node_is_not_ready() {
    let options = NodeOptions::new().config("[limits]\nrequest-timeout-ms = 1000\n");
    let (manager, mut node) = Manager::of(options.env("RAFTKV_FAILPOINTS", "apply=sleep(3600000)"));
    node.launch();
    while !manager.next().contains("an applier is stuck") {}
    // The reason says for how long.
    assert!(manager.next().contains("an applier is stuck"));
}

#[test]
fn a_node_that_cannot_open_its_database_never_reports_a_start() {
    let (manager, mut node) = Manager::of(NodeOptions::new().shards(1));
    node.launch();
    manager.wait_until_serving();
    node.kill();
    std::fs::write(node.data_dir().join("state/CURRENT"), "damaged").unwrap();
    node.launch();
    assert_eq!(node.wait_until_ended(SOON).code(), Some(3), "{}", node.stderr());
    manager.socket.set_nonblocking(true).unwrap();
    assert_eq!(manager.socket.recv(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_node_serves_although_systemd_cannot_be_reached() {
    let node = NodeOptions::new().shards(1).env("NOTIFY_SOCKET", "/nowhere/notify").start();
    raft_kv_tests::wait_for("the warning", SOON, || {
        node.stderr().contains("cannot notify systemd").then_some(())
    });
    assert!(node.is_ready());
}
