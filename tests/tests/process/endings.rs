//! Ctrl-C and SIGTERM end a node in whatever state it is.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use raft_kv_proto::v1::{PipelineRequest, ScanRequest};
use raft_kv_tests::{Node, NodeOptions, ReservedPort, Signal, grpc, wait_for};
use rustix::fs::{Mode, OFlags, open};

/// The exit deadline for a node that is not serving, on a busy machine. A serving node may take 8
/// s.
const AT_ONCE: Duration = Duration::from_secs(7);
/// The exit deadline for any node.
const AT_LAST: Duration = Duration::from_secs(15);
const BEGUN_WITHIN: Duration = Duration::from_secs(30);

/// Waits until the node's stderr contains `words`.
fn wait_for_words(node: &Node, words: &str) {
    wait_for(words, BEGUN_WITHIN, || node.stderr().contains(words).then_some(()));
}

#[test]
fn a_node_that_waits_for_its_cluster_ends_when_told_to() {
    let (nobody, folder) = (ReservedPort::take(), tempfile::tempdir().unwrap());
    let nobody = nobody.address().to_string();
    for signal in [Signal::INT, Signal::TERM] {
        let options = NodeOptions::new().data_dir(folder.path().join("join"));
        let mut joining = options.arg("--join").arg(&nobody).create();
        joining.launch();
        let waits = format!("has not joined its cluster yet: waiting for {nobody}");
        wait_for_words(&joining, &waits);
        let answer = joining.http().get("/readyz").unwrap();
        assert_eq!(answer.status, 503);
        assert!(answer.text().contains(&waits), "{}", answer.text());
        joining.signal(signal);
        assert_eq!(joining.wait_until_ended(AT_ONCE).code(), Some(0), "{}", joining.stderr());

        let mut founding = NodeOptions::new().data_dir(folder.path().join("found")).create();
        let list = format!("node1={},node2={nobody}", founding.address());
        founding.add_argument("--cluster");
        founding.add_argument(list);
        founding.launch();
        wait_for_words(&founding, "waiting for node2");
        founding.signal(signal);
        assert_eq!(founding.wait_until_ended(AT_ONCE).code(), Some(0), "{}", founding.stderr());
    }
}

/// Replaces the file with a FIFO, so that opening it blocks.
fn make_pipe(file: &Path) {
    fs::remove_file(file).unwrap();
    assert!(Command::new("mkfifo").arg(file).status().unwrap().success());
}

#[test]
fn a_node_that_hangs_while_it_opens_its_files_ends_when_told_to() {
    let mut node = Node::start();
    assert_eq!(node.http().request("PUT", "/kv/a", b"v").unwrap().status, 200);
    let file = node.data_dir().join("cluster.state");
    wait_for("the node to keep the cluster's state", BEGUN_WITHIN, || file.exists().then_some(()));
    node.stop();
    let kept = fs::read(&file).unwrap();
    make_pipe(&file);
    node.launch();
    // The open succeeds once the node opens the FIFO. The node then blocks on its read.
    let write = || open(&file, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok();
    let _silent = wait_for("the node to read the file", BEGUN_WITHIN, write);
    node.signal(Signal::TERM);
    assert_eq!(node.wait_until_ended(AT_ONCE).code(), Some(0), "{}", node.stderr());
    fs::remove_file(&file).unwrap();
    fs::write(&file, kept).unwrap();
    node.restart();
    assert_eq!(node.http().get("/kv/a").unwrap().body, b"v");
}

/// A node with a permanently blocked apply thread.
fn stuck() -> Node {
    let mut node = NodeOptions::new().env("RAFTKV_FAILPOINTS", "apply=sleep(3600000)").create();
    node.launch();
    wait_for_words(&node, "waiting at the point apply");
    wait_for_words(&node, "serves gRPC and HTTP");
    node
}

#[test]
fn a_node_with_a_stuck_thread_ends_in_time_and_says_so() {
    let mut node = stuck();
    node.signal(Signal::TERM);
    // A second signal, as from `timeout`, which signals both the process and its group.
    node.signal(Signal::TERM);
    let status = node.wait_until_ended(AT_LAST);
    assert_eq!(status.code(), Some(3), "{status}");
    let stderr = node.stderr();
    assert!(stderr.lines().last().unwrap().contains("nothing acknowledged is lost"), "{stderr}");
}

#[test]
fn a_node_whose_applier_is_stuck_is_not_ready_and_says_why() {
    let options = NodeOptions::new().config("[limits]\nrequest-timeout-ms = 1000\n");
    let mut node = options.env("RAFTKV_FAILPOINTS", "apply=sleep(3600000)").create();
    node.launch();
    wait_for_words(&node, "serves gRPC and HTTP");
    let status = wait_for("the reason", BEGUN_WITHIN, || {
        let answer = node.http().get("/readyz").ok()?;
        answer.text().contains("an applier is stuck").then_some(answer.status)
    });
    assert_eq!(status, 503);
}

#[test]
fn a_second_ctrl_c_ends_a_node_at_once() {
    use std::os::unix::process::ExitStatusExt;

    let mut node = stuck();
    let asked = Instant::now();
    let status = wait_for("the node to end", AT_ONCE, || {
        node.signal(Signal::INT);
        node.exit_status()
    });
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()), "{status}");
    assert!(asked.elapsed() >= Duration::from_millis(200), "the first one asks");
}

#[tokio::test]
async fn open_streams_do_not_hold_up_a_stop() {
    let mut node = Node::start();
    let (requests, queue) = tokio::sync::mpsc::channel::<PipelineRequest>(1);
    let queue = tokio_stream::wrappers::ReceiverStream::new(queue);
    let mut machine = grpc::state_machine(node.channel().await);
    let pipeline = machine.pipeline(queue).await.unwrap();
    let scan = grpc::kv(node.channel().await).scan(ScanRequest::default()).await.unwrap();
    node.signal(Signal::TERM);
    assert_eq!(node.wait_until_ended(AT_LAST).code(), Some(0));
    drop((requests, pipeline, scan));
}
