//! Limits per caller. Callers without a user differ by their loopback addresses.

use std::{
    io::{ErrorKind, Read},
    net::{IpAddr, TcpStream},
    time::{Duration, Instant},
};

use futures::{StreamExt, future::join_all, stream};
use raft_kv_client::{Error, Operation, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{
        self, error_detail::Detail, pipeline_request::Request, pipeline_response::Result as Reply,
    },
};
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, eventually, grpc, wait_for};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

const PATIENCE: Duration = Duration::from_secs(30);

fn options(limits: &str) -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1).config(&format!("[caller-limits]\n{limits}\n"))
}

/// A connection from `127.0.0.{host}`.
async fn channel_from(node: &Node, host: u8) -> Channel {
    let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
    endpoint.local_address(Some(IpAddr::from([127, 0, 0, host]))).connect().await.unwrap()
}

async fn patient_client(node: &Node) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(node.endpoint());
    builder.request_timeout(2 * PATIENCE).connect().await.unwrap()
}

fn get() -> v1::GetRequest {
    message!(v1::GetRequest { key: "key".into() })
}

fn batch_of(gets: usize) -> v1::BatchRequest {
    let one = message!(v1::Operation { operation: Some(v1::operation::Operation::Get(get())) });
    message!(v1::BatchRequest { operations: vec![one; gets] })
}

fn piped_get() -> v1::PipelineRequest {
    message!(v1::PipelineRequest { request: Some(Request::Get(get())) })
}

/// The time that a refusal for this limit says to wait.
#[track_caller]
fn advice(status: &Status, limit: &str) -> Duration {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    assert!(status.message().contains(&format!("({limit})")), "{status:?}");
    let Detail::ResourceExhausted(detail) = grpc::detail(status) else { panic!("{status:?}") };
    assert_eq!(detail.limit, limit);
    Duration::from_millis(detail.retry_after_ms)
}

fn refusals(node: &Node) -> f64 {
    Metrics::of(node).sum("raftkv_caller_refusals_total", &[])
}

#[tokio::test]
async fn a_batch_above_the_burst_is_served_and_its_caller_alone_is_refused_afterwards() {
    let node = options("requests-per-second = 10").start();
    let channel = node.channel().await;
    let mut kv = grpc::kv(channel.clone());
    assert_eq!(kv.batch(batch_of(1_010)).await.unwrap().into_inner().results.len(), 1_010);

    let wait = advice(&kv.get(get()).await.unwrap_err(), "caller-requests");
    assert!((60..=100).contains(&wait.as_secs()), "{wait:?}");
    let mut http = node.http();
    let refused = http.request("PUT", "/kv/key", &vec![0; 4 << 20]).unwrap();
    let seconds: u64 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!(refused.status == 429 && (60..=101).contains(&seconds), "{refused:?}");
    assert!(refused.error().1.starts_with("address 127.0.0.1 is at its limit of 10 requests"));
    let error = node.client().await.put("key", "value").await.unwrap_err();
    assert!(matches!(error, Error::ResourceExhausted { .. }), "{error:?}");

    for probe in ["/healthz", "/readyz", "/metrics"] {
        assert_eq!(http.get(probe).unwrap().status, 200, "{probe}");
    }
    HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap();
    let found = grpc::kv(channel_from(&node, 2).await).get(get()).await.unwrap();
    assert!(!found.into_inner().found, "the refused puts had no effect");
    let labels = ["bound=\"caller-requests\"", "caller=\"(address)\""];
    assert_eq!(Metrics::of(&node).sum("raftkv_caller_refusals_total", &labels), 3.0);
}

#[tokio::test]
async fn the_client_library_keeps_to_the_limit_and_each_write_takes_effect_once() {
    let node = options("requests-per-second = 100").start();
    let (client, start) = (patient_client(&node).await, Instant::now());
    let batch = vec![Operation::increment("count", 1); 150];
    assert!(client.batch(batch.clone()).await.unwrap().iter().all(Result::is_ok));
    assert!(client.batch(batch).await.unwrap().iter().all(Result::is_ok));
    for counted in join_all((0..100).map(|_| client.increment("count", 1))).await {
        counted.unwrap();
    }
    assert_eq!(client.increment("count", 0).await.unwrap(), 400);
    assert!(start.elapsed() >= Duration::from_secs(3), "{:?}", start.elapsed());
    let refused = refusals(&node);
    assert!(refused > 0.0 && refused < 2_000.0, "{refused}");
}

#[tokio::test]
async fn bytes_count_in_both_directions_also_in_a_pipeline() {
    let node = options("bytes-per-second = 1000").start();
    let mut writer = grpc::kv(channel_from(&node, 2).await);
    let value = vec![0; 100_000].into();
    let put = message!(v1::PutRequest { key: "key".into(), value });
    writer.put(put.clone()).await.unwrap();
    assert!(advice(&writer.get(get()).await.unwrap_err(), "caller-bytes").as_secs() > 60);

    let mut http = node.http();
    assert_eq!(http.get("/kv/key").unwrap().body.len(), 100_000);
    assert!(http.get("/kv/key").unwrap().error().1.contains("(caller-bytes)"));

    for (host, request) in [(3, Request::Get(get())), (4, Request::Put(put))] {
        let channel = channel_from(&node, host).await;
        let request = message!(v1::PipelineRequest { request: Some(request) });
        let answers = grpc::state_machine(channel.clone()).pipeline(stream::iter([request])).await;
        let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
        assert!(matches!(answer.result, Some(Reply::Get(_) | Reply::Put(_))), "{answer:?}");
        let refused = grpc::kv(channel).get(get()).await.unwrap_err();
        assert!(advice(&refused, "caller-bytes").as_secs() > 60);
    }
}

#[tokio::test]
async fn a_scan_is_slowed_to_its_callers_bytes() {
    let node = options("bytes-per-second = 2097152").start();
    for host in 2..18 {
        let (key, value) = (format!("key{host}").into(), vec![0; 512 << 10].into());
        let put = message!(v1::PutRequest { key, value });
        grpc::kv(channel_from(&node, host).await).put(put).await.unwrap();
    }
    let start = Instant::now();
    let pages = grpc::kv(node.channel().await).scan(v1::ScanRequest::default()).await.unwrap();
    let pairs: Vec<usize> =
        pages.into_inner().map(|page| page.unwrap().pairs.len()).collect().await;
    assert_eq!(pairs.iter().sum::<usize>(), 16);
    // Four seconds' worth, less the burst and the last page.
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?} for {pairs:?}", start.elapsed());
}

#[tokio::test]
async fn a_caller_gets_no_stream_beyond_its_limit_until_one_ends() {
    let node = options("streams = 2").start();
    let channel = node.channel().await;
    let mut machine = grpc::state_machine(channel.clone());
    let (first, requests) = futures::channel::mpsc::channel::<v1::PipelineRequest>(1);
    let _answers = machine.pipeline(requests).await.unwrap();
    let _second = machine.pipeline(stream::pending::<v1::PipelineRequest>()).await.unwrap();
    let mut kv = grpc::kv(channel);
    advice(&kv.get(get()).await.unwrap_err(), "caller-streams");
    let builder = RaftKVClient::builder().endpoints(node.endpoint());
    let hasty = builder.request_timeout(Duration::from_secs(1)).connect().await.unwrap();
    let error = hasty.get("key").await.unwrap_err();
    assert!(error.to_string().contains("(caller-streams)"), "{error:?}");
    grpc::kv(channel_from(&node, 2).await).get(get()).await.unwrap();
    drop(first);
    eventually("a free stream", PATIENCE, async || kv.get(get()).await.ok()).await;
}

#[test]
fn connections_beyond_the_limit_are_refused_and_silent_ones_are_closed() {
    let node = options("connections = 1").start();
    let mut first = node.http();
    assert_eq!(first.get("/kv/key").unwrap().status, 404);
    let mut second = node.http();
    assert!(second.get("/kv/key").unwrap().error().1.contains("(caller-connections)"));
    assert_eq!(second.get("/healthz").unwrap().status, 200);

    // Without the limit this one would stay until its keep-alive fails, after 30 seconds.
    let mut silent = TcpStream::connect(node.address()).unwrap();
    std::io::Write::write_all(&mut silent, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    silent.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
    let ended = silent.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert!(matches!(ended, Ok(_) | Err(ErrorKind::ConnectionReset)), "{ended:?}");

    assert_eq!(first.get("/kv/key").unwrap().status, 404);
    drop(first);
    let is_served = || node.http().get("/kv/key").unwrap().status == 404;
    wait_for("a free connection", PATIENCE, || is_served().then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_ignores_its_refusals_does_not_slow_another() {
    let node = options("requests-per-second = 200").start();
    let mut honest = grpc::kv(channel_from(&node, 2).await);
    let mut median = async || {
        let mut times = Vec::new();
        for _ in 0..80 {
            let start = Instant::now();
            honest.get(get()).await.unwrap();
            times.push(start.elapsed());
        }
        times.sort();
        times[times.len() / 2]
    };
    let alone = median().await;

    let (channel, start) = (node.channel().await, Instant::now());
    let mut flood = tokio::task::JoinSet::<()>::new();
    for mut kv in vec![grpc::kv(channel.clone()); 8] {
        flood.spawn(async move {
            loop {
                let _ = kv.get(get()).await;
            }
        });
    }
    wait_for("the flood to be refused", PATIENCE, || (refusals(&node) > 100.0).then_some(()));
    let beside = median().await;
    assert!(beside < 3 * alone + Duration::from_millis(5), "{alone:?} alone, {beside:?} beside");
    let (refused, seconds) = (refusals(&node), start.elapsed().as_secs_f64());
    assert!(refused <= 8.0 * (1.0 + 50.0 * seconds), "{refused} refusals in {seconds} s");
}

#[tokio::test]
async fn a_pipeline_has_single_operations_refused_and_is_read_slowly_then() {
    let node = options("requests-per-second = 10").start();
    let (mut machine, start) = (grpc::state_machine(node.channel().await), Instant::now());
    let answers = machine.pipeline(stream::iter(vec![piped_get(); 10_240])).await.unwrap();
    let answers: Vec<_> = answers.into_inner().map(|answer| answer.unwrap().result).collect().await;
    let is_refused = |reply: &&Option<Reply>| match reply {
        Some(Reply::Error(error)) => error.message.contains("(caller-requests)"),
        _ => false,
    };
    let served = answers.len() - answers.iter().filter(is_refused).count();
    let seconds = start.elapsed().as_secs_f64();
    assert_eq!(answers.len(), 10_240);
    assert!(served >= 10 && served as f64 <= 10.0 + 10.0 * seconds, "{served} in {seconds} s");
    assert!(seconds >= 0.38, "20 chunks were read in {seconds} s");
}

#[tokio::test]
async fn nodes_are_not_limited_with_a_caller_at_their_address() {
    let options = options("requests-per-second = 20\nconnections = 8\nstreams = 8");
    let cluster = ClusterOptions::new().node(options).start();
    for place in 0..cluster.size() {
        // The nodes have this address, too.
        let mut kv = grpc::kv(cluster.node(place).channel().await);
        eventually("a debt", PATIENCE, async || kv.batch(batch_of(5_000)).await.ok()).await;
    }
    let refused = || (0..cluster.size()).map(|place| refusals(cluster.node(place))).sum::<f64>();
    let before = refused();
    for place in 0..cluster.size() {
        let channel = channel_from(cluster.node(place), 2).await;
        let put = message!(v1::PutRequest { key: "key".into() });
        grpc::kv(channel.clone()).put(put).await.unwrap();
        let pages = grpc::kv(channel.clone()).scan(v1::ScanRequest::default()).await.unwrap();
        assert_eq!(pages.into_inner().message().await.unwrap().unwrap().pairs.len(), 1);
        let view =
            grpc::admin(channel).cluster(v1::ClusterRequest::default()).await.unwrap().into_inner();
        assert_eq!(view.nodes.len(), 3);
    }
    assert_eq!(cluster.node(0).http().get("/kv/key").unwrap().status, 429);
    assert_eq!(refused(), before + 1.0);
}
