//! Streams that stay open: their number and their memory are bounded.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use raft_kv_proto::{
    message,
    v1::{
        PipelineRequest, PutRequest, pipeline_request::Request, pipeline_response::Result as Answer,
    },
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, grpc, wait_for};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::strangers::{MIB, SOON, frame, get, metric};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_pipelines_keep_no_memory_of_their_largest_messages() {
    let node = Node::start();
    node.client().await.put("large", vec![7; 8 * MIB]).await.unwrap();
    // It is refused, so nothing stores it.
    let put = message!(PutRequest { value: vec![7; 8 * MIB].into() });
    let put = message!(PipelineRequest { request: Some(Request::Put(put)) });
    let mut idle = Vec::new();
    let before = node.resident_bytes();
    for _ in 0..64 {
        let mut machine = grpc::state_machine(node.channel().await);
        let (requests, queue) = mpsc::channel(1);
        let mut answers = machine.pipeline(ReceiverStream::new(queue)).await.unwrap().into_inner();
        requests.send(put.clone()).await.unwrap();
        answers.message().await.unwrap().unwrap();
        requests.send(get(1, "large")).await.unwrap();
        let answer = answers.message().await.unwrap().unwrap();
        assert!(matches!(answer.result, Some(Answer::Get(got)) if got.value.len() == 8 * MIB));
        idle.push((requests, answers));
    }
    // Each direction would keep 512 MiB.
    let grown = node.resident_bytes().saturating_sub(before) >> 20;
    assert!(grown < 300, "{grown} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_for_a_stuck_shard_is_not_read_without_end() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    cluster.kill(1);
    cluster.kill(2);
    let mut machine = grpc::state_machine(cluster.node(0).channel().await);
    let put = message!(PutRequest { key: "k".into(), value: "v".into() });
    let request = |tag, put: &PutRequest, timeout_ms| {
        message!(PipelineRequest { tag, request: Some(Request::Put(put.clone())), timeout_ms })
    };
    // Once it knows of no leader, requests wait until their deadline.
    let first = tokio_stream::iter([request(0, &put, 4_000)]);
    machine.pipeline(first).await.unwrap().into_inner().message().await.unwrap();
    let put = message!(PutRequest { value: vec![7; MIB / 4].into(), ..put });
    let sent = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&sent);
    let flood = (0..1_200).map(move |_| request(counted.fetch_add(1, SeqCst), &put, 3_000));
    let mut answers = machine.pipeline(tokio_stream::iter(flood)).await.unwrap().into_inner();
    answers.message().await.unwrap().unwrap();
    // 64 groups of at most 2 MiB, and 16 MiB beyond them.
    let sent_mib = sent.load(SeqCst) / 4;
    assert!(sent_mib < 200, "{sent_mib} MiB were read before the first answer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_paused_pipeline_is_ended_when_too_many_are_paused() {
    let settings = "[server]\nmax-paused-pipelines = 1\nsilence-ms = 300000\n";
    let node = NodeOptions::new().config(settings).start();
    let client = node.client().await;
    client.put("k", vec![7; 64 << 10]).await.unwrap();
    let mut unread = Vec::new();
    for _ in 0..2 {
        let mut machine = grpc::state_machine(node.channel().await);
        let requests = tokio_stream::iter((0..200).map(|tag| get(tag, "k")));
        unread.push(machine.pipeline(requests).await.unwrap().into_inner());
    }
    let counter = r#"raftkv_bound_reached_total{bound="max-paused-pipelines"}"#;
    wait_for("a pipeline to be ended", SOON, || (metric(&node, counter) > 0.0).then_some(()));
    assert!(client.get("k").await.unwrap().is_some());
    let mut ends = Vec::new();
    for mut answers in unread {
        ends.push(loop {
            match answers.message().await {
                Ok(Some(_)) => {}
                Ok(None) => break Code::Ok,
                Err(status) => break status.code(),
            }
        });
    }
    ends.sort_by_key(|code| *code as i32);
    assert_eq!(ends, [Code::Ok, Code::Unavailable]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_of_health_are_no_more_than_twice_the_connections() {
    let node = NodeOptions::new().config("[server]\nmax-connections = 8\n").start();
    let mut health = HealthClient::new(node.channel().await);
    let mut watches = Vec::new();
    for _ in 0..16 {
        watches.push(health.watch(HealthCheckRequest::default()).await.unwrap());
    }
    let refused = health.watch(HealthCheckRequest::default()).await.unwrap_err();
    assert!(refused.message().contains("(max-connections)"), "{refused:?}");
    health.check(HealthCheckRequest::default()).await.unwrap();
}

#[test]
fn bodies_that_arrive_after_their_answers_do_not_end_a_connection() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    let node = Node::start();
    let mut connection = TcpStream::connect(node.address()).unwrap();
    connection.set_nodelay(true).unwrap();
    connection.set_read_timeout(Some(SOON)).unwrap();
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    connection.write_all(&frame(4, 0, 0, &[])).unwrap();
    // The answers are not acknowledged one by one.
    connection.write_all(&frame(8, 0, 0, &(1_u32 << 30).to_be_bytes())).unwrap();
    for stream in (1..3_000).step_by(2) {
        // Without `expect` the node would wait for the body, to drain it.
        let headers = b"\x02\x03PUT\x86\x04\x05/none\x01\x04node\x00\x06expect\x0c100-continue";
        let headers = frame(HEADERS, 4, stream, headers);
        connection.write_all(&headers).unwrap();
        // The node answers without the body, and then resets the stream.
        loop {
            let mut head = [0; 9];
            connection.read_exact(&mut head).expect("the connection stays open");
            connection
                .read_exact(&mut vec![0; usize::from(head[1]) << 8 | usize::from(head[2])])
                .unwrap();
            if head[3] == RESET && head[5..] == stream.to_be_bytes() {
                break;
            }
        }
        connection.write_all(&frame(DATA, 1, stream, b"late")).unwrap();
    }
}
