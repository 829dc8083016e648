//! A disk that another process fills to the last byte.

use std::time::Duration;

use raft_kv_tests::{http::Connection, wait_for};

use crate::small_disks::SmallDisks;

const WITHIN: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
fn a_node_whose_disk_was_filled_says_so_and_starts_again_once_there_is_space() {
    let small = SmallDisks::new();
    let mut node = small.node().create();
    let disk = small.mount(node.data_dir(), 384);
    node.restart();
    assert_eq!(node.http().request("PUT", "/kv/a", b"kept").unwrap().status, 200);

    // The node refuses writes if it notices in time, and stops if its log meets the full disk first.
    wait_for("the node to report the full disk", WITHIN, || {
        disk.fill();
        (node.stderr().contains("nearly full") || node.exit_status().is_some()).then_some(())
    });
    wait_for("the node to refuse writes or to stop", WITHIN, || {
        if node.exit_status().is_some() {
            return node.stderr().to_lowercase().contains("space").then_some(());
        }
        let answer = Connection::open(node.address()).ok()?.request("PUT", "/kv/b", b"v").ok()?;
        (answer.status == 507 || answer.text().contains("No space left")).then_some(())
    });
    if node.exit_status().is_some() {
        node.wait_until_ended(WITHIN);
    } else {
        node.kill();
    }

    disk.fill();
    node.launch();
    assert!(!node.wait_until_ended(WITHIN).success());
    assert!(node.stderr().contains("make room"), "{}", node.stderr());

    disk.make_room();
    node.restart();
    assert_eq!(node.http().get("/kv/a").unwrap().body, b"kept");
    assert_eq!(node.http().request("PUT", "/kv/b", b"v").unwrap().status, 200);
}
