//! More load than a shard can serve is refused, and a burst is not.

mod saturation;

use std::{
    thread::available_parallelism,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_client::NewKeyspace;
use raft_kv_proto::{
    message,
    v1::{QueryRequest, error_detail::Detail},
};
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, grpc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{interval, timeout},
};
use tonic::{Code, Request};

use crate::fairness::endless;

const WITHIN: Duration = Duration::from_secs(40);
const PATIENCE: Duration = Duration::from_secs(1);
/// About 25 ms.
const FUEL: u64 = 25_000_000;
const CALL_EVERY: Duration = Duration::from_millis(5);

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1).config("[limits]\nrequest-timeout-ms = 120000\n")
}

/// Each call of the keyspace `busy` runs until its fuel is spent.
async fn create_busy(node: &Node, fuel: u64) {
    let admin = node.client().await.admin();
    admin.upload(endless()).await.unwrap();
    let busy = NewKeyspace::new("busy").plugin("endless").shards(1).fuel(fuel);
    admin.create_keyspace(busy).await.unwrap();
    assert!(post(node, "apply").await.contains("out of fuel"));
}

/// The whole answer to a call on a connection of its own.
fn post(node: &Node, verb: &str) -> impl Future<Output = String> + use<> {
    let address = node.address();
    let request = format!(
        "POST /ks/busy/{verb}/key HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: 1\r\n\r\nx"
    );
    async move {
        let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }
}

/// Calls at a fixed rate, with callers that soon leave, until one gives a refusal. Also counts the calls.
async fn flood<T: Send + 'static, F>(call: impl Fn() -> F) -> (T, usize)
where
    F: Future<Output = Option<T>> + Send + 'static,
{
    let (began, mut ticks) = (Instant::now(), interval(CALL_EVERY));
    let (mut calls, mut sent) = (JoinSet::new(), 0);
    loop {
        assert!(began.elapsed() < WITHIN, "nothing is refused");
        ticks.tick().await;
        calls.spawn(timeout(PATIENCE, call()));
        sent += 1;
        while let Some(ended) = calls.try_join_next() {
            if let Ok(Some(refusal)) = ended.unwrap() {
                return (refusal, sent);
            }
        }
    }
}

async fn flood_over_http(node: &Node, verb: &str) -> usize {
    let (refusal, sent) = flood(|| {
        let answer = post(node, verb);
        async { Some(answer.await).filter(|answer| answer.contains("(queue-delay)")) }
    })
    .await;
    assert!(refusal.starts_with("HTTP/1.1 429") && refusal.contains("retry-after: 1"), "{refusal}");
    sent
}

fn commands_run(node: &Node) -> usize {
    Metrics::of(node).sum("raftkv_plugin_commands_total", &["endless"]) as usize
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_is_served_and_overload_is_refused_without_running_cancelled_commands() {
    let node = options().start();
    create_busy(&node, FUEL).await;
    for answer in join_all((0..100).map(|_| post(&node, "apply"))).await {
        assert!(answer.contains("out of fuel"), "{answer}");
    }
    let before = commands_run(&node);
    assert_eq!(before, 101);
    let sent = flood_over_http(&node, "apply").await;
    assert_eq!(node.http().request("PUT", "/kv/other-tenant", b"1").unwrap().status, 200);
    // It is applied after all that entered the log.
    let last = node.client().await.keyspace("busy").apply("key", "x").await.unwrap_err();
    assert!(last.to_string().contains("fuel"), "{last}");
    let run = commands_run(&node) - before;
    assert!(run < sent * 3 / 4, "{run} of {sent} commands ran");
    assert!(Metrics::of(&node).sum("raftkv_bound_reached_total", &["queue-delay"]) > 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_queries_are_refused_with_a_time_to_wait() {
    let node = options().start();
    // Queries run on all cores.
    create_busy(&node, FUEL * available_parallelism().unwrap().get() as u64).await;
    let machine = grpc::state_machine(node.channel().await);
    let (status, _) = flood(|| {
        let mut request = Request::new(message!(QueryRequest { key: "key".into() }));
        request.metadata_mut().insert("raftkv-keyspace", "busy".parse().unwrap());
        let mut machine = machine.clone();
        async move {
            machine.query(request).await.err().filter(|one| one.message().contains("(queue-delay)"))
        }
    })
    .await;
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(
        matches!(grpc::detail(&status), Detail::ResourceExhausted(it) if it.retry_after_ms > 0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_forwards_no_more_than_the_leader_serves() {
    let mut cluster = ClusterOptions::new().nodes(1).node(options()).start();
    cluster.stop_balancer();
    create_busy(cluster.node(0), FUEL).await;
    let outsider = cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let sent = flood_over_http(cluster.node(outsider), "apply").await;
    assert!(post(cluster.node(0), "apply").await.contains("out of fuel"));
    let run = commands_run(cluster.node(0));
    assert!(run < sent * 3 / 4, "{run} of {sent} commands ran");
    assert_eq!(commands_run(cluster.node(outsider)), 0);
}
