//! A gRPC stream ends with OK only when it is complete, and no stream outlives its node.

use std::time::Duration;

use raft_kv_proto::v1::{PipelineRequest, ScanRequest, error_detail::Detail};
use raft_kv_tests::{Node, NodeOptions, Signal, grpc, wait_for};
use tokio::time::timeout;
use tonic::{Code, Request, Status, Streaming};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::strangers::{MIB, SOON, metric};

/// The remaining messages of a stream that has to fail, and its status.
pub(crate) async fn until_failure<T>(mut stream: Streaming<T>) -> (Vec<T>, Status) {
    let mut messages = Vec::new();
    loop {
        match timeout(SOON, stream.message()).await.expect("the stream goes on or ends") {
            Ok(message) => messages.push(message.expect("the stream does not end with OK")),
            Err(status) => return (messages, status),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_ends_pipelines_and_watches_of_health_as_unavailable() {
    let node = NodeOptions::new().shards(1).start();
    let mut machine = grpc::state_machine(node.channel().await);
    let pipeline = machine.pipeline(tokio_stream::pending::<PipelineRequest>()).await.unwrap();
    let mut health = HealthClient::new(node.channel().await);
    let watch = health.watch(HealthCheckRequest::default()).await.unwrap();
    node.signal(Signal::TERM);

    let (_, of_pipeline) = until_failure(pipeline.into_inner()).await;
    let (changes, of_watch) = until_failure(watch.into_inner()).await;
    assert_eq!(changes.last().unwrap().status(), ServingStatus::NotServing);
    for status in [of_pipeline, of_watch] {
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
        assert!(matches!(grpc::detail(&status), Detail::NodeUnavailable(_)), "{status:?}");
    }
}

#[tokio::test]
async fn a_pipeline_ends_at_the_deadline_of_its_stream() {
    let node = NodeOptions::new().shards(1).start();
    let mut request = Request::new(tokio_stream::pending::<PipelineRequest>());
    request.set_timeout(Duration::from_secs(1));
    let status = match grpc::state_machine(node.channel().await).pipeline(request).await {
        Ok(answers) => until_failure(answers.into_inner()).await.1,
        // On a busy machine the client's own timer can be first.
        Err(status) if status.code() == Code::Cancelled => return,
        Err(status) => status,
    };
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
    assert!(matches!(grpc::detail(&status), Detail::OutcomeUnknown(_)), "{status:?}");
}

/// How often the node has given up on a client.
fn silences(node: &Node) -> f64 {
    metric(node, r#"raftkv_bound_reached_total{bound="silence-ms"}"#)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_that_is_not_read_is_aborted_and_the_client_library_continues_it() {
    // More pages than the buffers on the way to a client hold.
    const KEYS: usize = 12;
    let node = NodeOptions::new().shards(1).config("[server]\nsilence-ms = 4000\n").start();
    let client = node.client().await;
    for n in 0..KEYS {
        client.put(format!("k{n:02}"), vec![1; 3 * MIB]).await.unwrap();
    }
    let before = silences(&node);
    let pages = grpc::kv(node.channel().await).scan(ScanRequest::default()).await.unwrap();
    let mut pairs = client.scan("").stream();
    pairs.next().await.unwrap().unwrap();
    wait_for("both scans to be ended", SOON, || (silences(&node) >= before + 2.0).then_some(()));

    let (pages, status) = until_failure(pages.into_inner()).await;
    assert_eq!(status.code(), Code::Aborted, "{status:?}");
    assert!(matches!(grpc::detail(&status), Detail::ScanInterrupted(_)), "{status:?}");
    assert!(!pages.last().unwrap().cursor.is_empty());
    for n in 1..KEYS {
        assert_eq!(pairs.next().await.unwrap().unwrap().key, format!("k{n:02}"));
    }
    assert!(pairs.next().await.is_none());
}
