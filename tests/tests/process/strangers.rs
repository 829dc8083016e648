//! Stalled clients: the resources that they hold are bounded and reclaimed.

use std::{io::Write, net::TcpStream, time::Duration};

use raft_kv_proto::{
    message,
    v1::{self, GetRequest, PipelineRequest, operation::Operation, pipeline_request::Request},
};
use raft_kv_tests::{Node, NodeOptions, grpc, http, wait_for};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

/// The deadline for a node to react, on a busy machine.
pub(crate) const SOON: Duration = Duration::from_secs(20);
pub(crate) const MIB: usize = 1 << 20;

/// Begins to put an 8 MiB value, and stops after `bytes` bytes.
fn begin_put(node: &Node, bytes: usize) -> http::RawConnection {
    let mut connection = node.raw_http();
    let head =
        format!("PUT /kv/begun HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", 8 * MIB);
    connection.send(head.as_bytes()).unwrap();
    connection.send(&vec![7; bytes]).unwrap();
    connection
}

/// Begins a put and waits until it is admitted, which the node signals with `100 Continue`.
fn take_place(node: &Node) -> http::RawConnection {
    let mut connection = node.raw_http();
    let head = "PUT /kv/begun HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\
                expect: 100-continue\r\n\r\n";
    connection.send(head.as_bytes()).unwrap();
    assert_eq!(connection.receive().unwrap().status, 100);
    connection
}

fn put(node: &Node) -> http::Response {
    node.http().request("PUT", "/kv/whole", &vec![1; 8 * MIB]).unwrap()
}

pub(crate) fn metric(node: &Node, name: &str) -> f64 {
    let metrics = node.http().get("/metrics").unwrap().text();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.unwrap_or(0.0)
}

#[test]
fn a_request_that_does_not_go_on_is_given_up() {
    let node = NodeOptions::new().config("[server]\nsilence-ms = 300\n").start();
    let answer = begin_put(&node, 3).receive().unwrap();
    assert_eq!((answer.status, answer.error().0.as_str()), (408, "request_timeout"));
    // Calls over gRPC whose message is announced and does not come.
    let begin_call = |method: &str| {
        let mut connection = node.raw_http();
        let head = format!(
            "POST /raftkv.v1.{method} HTTP/1.1\r\nhost: localhost\r\n\
             content-type: application/grpc\r\n\
             transfer-encoding: chunked\r\n\r\n6\r\n\0\0\0\0\u{9}\n\r\n"
        );
        connection.send(head.as_bytes()).unwrap();
        connection.receive().unwrap()
    };
    for method in ["Kv/Put", "Raft/Meet", "Raft/Order"] {
        let answer = begin_call(method);
        assert_eq!(answer.header("grpc-status"), Some("4"), "{method}: {answer:?}");
    }
    // A streaming response starts immediately, and carries its status at the end.
    let answer = begin_call("StateMachine/Pipeline");
    assert_eq!((answer.status, answer.body.len()), (200, 0), "{answer:?}");
}

#[test]
fn a_request_that_trickles_is_given_up() {
    let node = NodeOptions::new().config("[server]\nsilence-ms = 1000\n").start();
    let mut connection = begin_put(&node, 1);
    // It is never silent for long.
    wait_for("it to be given up", SOON, || {
        let is_refused = connection.send(&[7]).is_err();
        is_refused.then_some(())
    });
}

pub(crate) fn get(tag: u64, key: &str) -> PipelineRequest {
    let get = message!(GetRequest { key: key.to_owned().into() });
    message!(PipelineRequest { tag, request: Some(Request::Get(get)), timeout_ms: 0 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_requests_may_rest_and_take_up_no_places() {
    let node = NodeOptions::new().config("[server]\nsilence-ms = 200\nmax-requests = 2\n").start();
    let mut streams = Vec::new();
    for _ in 0..4 {
        let mut machine = grpc::state_machine(node.channel().await);
        let (requests, queue) = mpsc::channel(4);
        let answers = machine.pipeline(ReceiverStream::new(queue)).await.unwrap().into_inner();
        streams.push((requests, answers));
    }
    for tag in 0..2 {
        for (requests, answers) in &mut streams {
            requests.send(get(tag, "k")).await.unwrap();
            let answer = timeout(SOON, answers.message()).await.expect("an answer is due");
            assert_eq!(answer.unwrap().unwrap().tag, tag);
        }
        // Many times the timeout for a stalled request.
        sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(node.http().get("/kv/k").unwrap().status, 404);
}

/// A short frame of HTTP/2.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

#[test]
fn a_request_that_is_taken_back_halfway_keeps_no_thread() {
    let node = NodeOptions::new().config("[server]\nthreads = 1\n").start();
    let mut connection = TcpStream::connect(node.address()).unwrap();
    // Method, scheme, path and authority, by their places in HPACK's table.
    let headers = b"\x02\x03PUT\x86\x04\x05/kv/k\x01\x04node";
    let (settings, begun) = (frame(4, 0, 0, &[]), frame(1, 4, 1, headers));
    let (some, reset) = (frame(0, 0, 1, b"some"), frame(3, 0, 1, &[0, 0, 0, 2]));
    let sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &begun, &some].concat();
    connection.write_all(&sent).unwrap();
    assert_eq!(node.http().get("/kv/k").unwrap().status, 404);
    connection.write_all(&reset).unwrap();
    for _ in 0..20 {
        assert_eq!(node.http().get("/kv/k").unwrap().status, 404);
    }
}

#[test]
fn what_is_on_its_way_in_takes_only_so_much_room() {
    let node = NodeOptions::new().config("[server]\nmax-incoming-bytes = 134217728\n").start();
    let mut begun: Vec<_> = (0..18).map(|_| begin_put(&node, 7 * MIB)).collect();
    let refused = wait_for("a put to be refused", SOON, || {
        let answer = put(&node);
        if answer.status == 200 {
            // It overtook one of the others, which may have been refused instead.
            assert!(begun.len() < 24, "there is room for too much");
            begun.push(begin_put(&node, 7 * MIB));
        }
        (answer.status != 200).then_some(answer)
    });
    assert_eq!(refused.status, 429, "{}", refused.text());
    assert!(refused.text().contains("max-incoming-bytes"), "{}", refused.text());
    assert!(metric(&node, "raftkv_bound_reached_total{bound=\"max-incoming-bytes\"}") >= 1.0);
    drop(begun);
    wait_for("room for a put", SOON, || (put(&node).status == 200).then_some(()));
}

#[test]
fn there_are_only_so_many_requests_at_once_and_connections() {
    let settings = "[server]\nmax-requests = 8\nmax-connections = 40\n";
    let node = NodeOptions::new().config(settings).start();
    let mut begun: Vec<_> = (0..8).map(|_| take_place(&node)).collect();
    let refused = node.http().get("/kv/k").unwrap();
    assert_eq!(refused.status, 429, "{}", refused.text());
    assert!(refused.text().contains("max-requests"), "{}", refused.text());
    begun.clear();
    wait_for("a place for a request", SOON, || {
        (node.http().get("/kv/k").unwrap().status == 404).then_some(())
    });
    // Some connection slots are reserved for peers. A client that gets one is refused with a
    // reason.
    let mut open = Vec::new();
    let refused = wait_for("a connection to be refused", SOON, || {
        let mut connection = node.http();
        let answer = connection.get("/kv/k").unwrap();
        open.push(connection);
        (answer.status != 404).then_some(answer)
    });
    assert!(refused.text().contains("max-connections"), "{}", refused.text());
    assert!((20..=40).contains(&open.len()), "{}", open.len());
    // Health checks and metrics are still served.
    for path in ["/healthz", "/readyz", "/metrics"] {
        assert_eq!(node.http().get(path).unwrap().status, 200, "{path}");
    }
}

#[test]
fn a_client_that_takes_no_answers_is_cut_off() {
    let node = NodeOptions::new().config("[server]\nsilence-ms = 1000\n").start();
    assert_eq!(put(&node).status, 200);
    // The count includes the connection that fetches the metrics.
    let await_open = |expected: f64| {
        wait_for(format!("{expected} connections"), SOON, || {
            (metric(&node, "raftkv_server_connections ") == expected).then_some(())
        });
    };
    await_open(1.0);
    let mut greedy = TcpStream::connect(node.address()).unwrap();
    // More than the system's buffers take.
    greedy
        .write_all("GET /kv/whole HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(8).as_bytes())
        .unwrap();
    // The connection is counted once an answer begins. Peeking takes none of it.
    greedy.set_read_timeout(Some(SOON)).unwrap();
    assert_eq!(greedy.peek(&mut [0]).unwrap(), 1);
    await_open(1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_goes_on_talking_and_takes_no_answers_is_cut_off_when_there_is_no_room() {
    let settings = "[server]\nsilence-ms = 1000\n[limits]\nanswer-bytes = 8388608\n";
    let log = "info,raft_engine=error,raft_kv::ingress::connection=debug";
    let node = NodeOptions::new().arg("--log").arg(log).config(settings).start();
    assert_eq!(put(&node).status, 200);
    let mut machine = grpc::state_machine(node.channel().await);
    let requests: Vec<_> = (0..4).map(|tag| get(tag, "whole")).collect();
    let _answers = machine.pipeline(tokio_stream::iter(requests)).await.unwrap();
    wait_for("the client to be cut off", SOON, || {
        node.stderr().contains("a client that takes no answers was cut off").then_some(())
    });
    wait_for("their room to be free again", SOON, || {
        (metric(&node, "raftkv_answer_bytes ") == 0.0).then_some(())
    });
    assert_eq!(node.http().get("/kv/whole").unwrap().body.len(), 8 * MIB);
}

#[test]
fn a_limit_of_open_files_that_is_too_low_is_refused_with_the_number_needed() {
    let mut node = NodeOptions::new().open_files(100).create();
    node.launch();
    assert_eq!(node.wait_until_ended(SOON).code(), Some(3));
    let said = node.stderr();
    assert!(said.contains("the limit of open files is 100, and a node needs 256"), "{said}");
}

/// Starts a node whose response budget stays exhausted until the returned stream is read.
async fn node_without_room() -> (Node, tonic::Streaming<v1::PipelineResponse>) {
    let settings = "[server]\nsilence-ms = 300000\n\
                    [limits]\nanswer-bytes = 4194304\nrequest-timeout-ms = 300000\n";
    let node = NodeOptions::new().config(settings).start();
    assert_eq!(put(&node).status, 200);
    let mut machine = grpc::state_machine(node.channel().await);
    let unread = machine.pipeline(tokio_stream::iter([get(0, "whole")])).await.unwrap();
    wait_for("the answer to wait", SOON, || {
        (metric(&node, "raftkv_answer_bytes ") >= 8e6).then_some(())
    });
    (node, unread.into_inner())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_applied_command_is_answered_while_others_take_up_the_room_for_answers() {
    let (node, _unread) = node_without_room().await;
    node.client().await.put("k", vec![7; 100_000]).await.unwrap();
    let read = Operation::Get(message!(GetRequest { key: "k".into(), consistency: 0 }));
    let delete = Operation::Delete(message!(v1::DeleteRequest { key: "k".into() }));
    let operations =
        [read, delete].map(|one| message!(v1::Operation { operation: Some(one) })).to_vec();
    let take = message!(v1::AtomicRequest { operations });
    let mut kv = grpc::kv(node.channel().await);
    assert!(kv.atomic(take.clone()).await.unwrap().into_inner().held);
    // The shard's answers are known to be long now.
    assert_eq!(kv.atomic(take).await.unwrap_err().code(), tonic::Code::ResourceExhausted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_pages_of_a_scan_and_unread_json_are_counted() {
    let node = Node::start();
    let await_held = |bytes: f64| {
        wait_for(format!("{bytes} bytes of answers"), SOON, || {
            (metric(&node, "raftkv_answer_bytes ") >= bytes).then_some(())
        });
    };
    let client = node.client().await;
    for key in ["a", "b", "c"] {
        client.put(key, vec![1; 8 * MIB]).await.unwrap();
    }
    let mut kv = grpc::kv(node.channel().await);
    let _pages = kv.scan(v1::ScanRequest::default()).await.unwrap();
    await_held(24e6);
    let body = r#"{"operations": [{"get": {"key": "a"}}]}"#;
    let head = "POST /kv-atomic HTTP/1.1\r\nhost: localhost\r\ncontent-length";
    let mut connection = node.raw_http();
    connection.send(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
    // Each byte of the value takes six in JSON.
    await_held(48e6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_waits_for_room_no_longer_than_its_caller() {
    let (node, _unread) = node_without_room().await;
    let headers = [("content-type", "application/grpc"), ("grpc-timeout", "100m")];
    let answer = node.http().request_with_headers("POST", "/raftkv.v1.Kv/Scan", &headers, &[0; 5]);
    assert_eq!(answer.unwrap().header("grpc-status"), Some("4"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_wait_hold_up_no_later_ones_of_their_pipeline() {
    let (node, _unread) = node_without_room().await;
    let mut machine = grpc::state_machine(node.channel().await);
    let (requests, sent) = mpsc::channel(2);
    let sent = ReceiverStream::new(sent);
    let mut answers = machine.pipeline(sent).await.unwrap().into_inner();
    // Each round leaves a group under way. A request without a kind is answered when it is read.
    for tag in 1..=80 {
        requests.send(get(0, "whole")).await.unwrap();
        requests.send(message!(PipelineRequest { tag })).await.unwrap();
        let answer = timeout(SOON, answers.message()).await.expect("the pipeline is read");
        assert_eq!(answer.unwrap().unwrap().tag, tag);
    }
}

#[tokio::test]
async fn a_request_of_a_pipeline_waits_no_longer_than_its_timeout() {
    let (node, _unread) = node_without_room().await;
    let mut machine = grpc::state_machine(node.channel().await);
    let request = message!(PipelineRequest { timeout_ms: 100, ..get(7, "whole") });
    let mut answers = machine.pipeline(tokio_stream::iter([request])).await.unwrap().into_inner();
    // The node's own timeout is minutes away.
    let answer = timeout(SOON, answers.message()).await.expect("an answer is due");
    assert_eq!(answer.unwrap().unwrap().tag, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_scan_ends_at_the_deadline_of_its_caller() {
    let node = Node::start();
    let client = node.client().await;
    // More pages than the buffers on the way to the client hold.
    for n in 0..8 {
        client.put(format!("k{n}"), vec![1; 4 * MIB]).await.unwrap();
    }
    let mut request = tonic::Request::new(v1::ScanRequest::default());
    request.set_timeout(Duration::from_secs(2));
    let mut kv = grpc::kv(node.channel().await);
    let mut pages = match kv.scan(request).await {
        Ok(pages) => pages.into_inner(),
        Err(status) => {
            // On a busy machine the deadline can pass before the scan is open.
            assert_ne!(status.code(), tonic::Code::Internal, "{status:?}");
            return;
        }
    };
    let counter = r#"raftkv_bound_reached_total{bound="request-timeout-ms"}"#;
    wait_for("the deadline", SOON, || (metric(&node, counter) > 0.0).then_some(()));
    let status = loop {
        match pages.message().await {
            Ok(page) => assert!(page.is_some(), "the scan ended without an error"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), tonic::Code::DeadlineExceeded, "{status:?}");
}
