//! Cheap calls in such numbers that the serving thread is the bottleneck.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use h2::client::SendRequest;
use raft_kv_tests::{BadDisk, Metrics, Node, NodeOptions, cli, eventually};
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};
use tonic::codegen::http::Request;

use super::WITHIN;

const CONNECTIONS: usize = 32;
const FULL_SHARE: usize = 256;
const PIPELINES: usize = 200;

#[derive(Default)]
struct Flood {
    served: AtomicU64,
    refused: AtomicU64,
}

async fn connect(address: SocketAddr) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let mut builder = h2::client::Builder::new();
    builder.initial_max_send_streams(FULL_SHARE).max_local_error_reset_streams(None);
    // The callers read no bodies, which h2 would otherwise take for a flood of small frames.
    builder.data_frame_budget(1 << 40);
    let (calls, connection) = builder.handshake(stream).await.unwrap();
    tokio::spawn(connection);
    calls
}

async fn open_pipeline(calls: SendRequest<Bytes>) -> impl Sized {
    let request = Request::post("http://127.0.0.1/raftkv.v1.StateMachine/Pipeline");
    let request = request.header("content-type", "application/grpc").body(()).unwrap();
    let (answer, requests) = calls.ready().await.unwrap().send_request(request, false).unwrap();
    (answer.await.unwrap(), requests)
}

/// False if the put is refused.
async fn put(calls: SendRequest<Bytes>) -> Result<bool, h2::Error> {
    let request = Request::put("http://127.0.0.1/kv/key").body(()).unwrap();
    let answer = calls.ready().await?.send_request(request, true)?.0.await?;
    let is_refused = answer.status() == 429 && answer.headers()["retry-after"] == "1";
    assert!(is_refused || answer.status().is_success(), "{answer:?}");
    Ok(!is_refused)
}

async fn keep_calling(calls: SendRequest<Bytes>, flood: Arc<Flood>) {
    loop {
        let count = if put(calls.clone()).await.unwrap() { &flood.served } else { &flood.refused };
        count.fetch_add(1, Relaxed);
    }
}

/// Begins puts far faster than they are served, each of which is given up after a while. Most wait for a stream. Those
/// that a closing connection never sent count as refused.
async fn keep_giving_up(address: SocketAddr, flood: Arc<Flood>, calls_per_ms: usize) {
    let mut ticks = interval(Duration::from_millis(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let (calls, mut puts, mut is_open) = (connect(address).await, JoinSet::new(), true);
        // The first call that a closing connection fails is seldom the last.
        while is_open || !puts.is_empty() {
            ticks.tick().await;
            for _ in 0..calls_per_ms * usize::from(is_open) {
                puts.spawn(timeout(Duration::from_millis(500), put(calls.clone())));
            }
            while let Some(ended) = puts.try_join_next() {
                let Ok(answer) = ended.unwrap() else { continue };
                let is_served = answer.unwrap_or_else(|error| {
                    let is_unsent = error.reason() == Some(h2::Reason::REFUSED_STREAM);
                    assert!(is_unsent || error.is_go_away() && error.is_remote(), "{error}");
                    is_open &= is_unsent;
                    false
                });
                if is_served { &flood.served } else { &flood.refused }.fetch_add(1, Relaxed);
            }
        }
    }
}

fn share(node: &Node) -> usize {
    Metrics::of(node).sum("raftkv_server_connection_share", &[]) as usize
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, WITHIN, async || holds().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patient_callers_wait_and_a_flood_whose_callers_give_up_is_refused_alone() {
    let settings =
        "[limits]\nrequest-timeout-ms = 120000\n[server]\nthreads = 1\nmax-requests = 16384\n";
    let node = NodeOptions::new().default_plugin().shards(1).config(settings).start();
    let (flood, mut callers) = (Arc::new(Flood::default()), JoinSet::new());
    let (mut pipelines, mut beside_pipelines) = (Vec::new(), None);
    for _ in 0..CONNECTIONS {
        let calls = connect(node.address()).await;
        if pipelines.is_empty() {
            pipelines = join_all((0..PIPELINES).map(|_| open_pipeline(calls.clone()))).await;
            beside_pipelines = Some(calls.clone());
        }
        for _ in 0..FULL_SHARE {
            callers.spawn(keep_calling(calls.clone(), Arc::clone(&flood)));
        }
    }
    until("the share to fall", || share(&node) < FULL_SHARE / 4).await;
    let (served, all) = (flood.served.load(Relaxed), (CONNECTIONS * FULL_SHARE) as u64);
    until("a turn of all callers", || flood.served.load(Relaxed) > served + all).await;
    assert_eq!(flood.refused.load(Relaxed), 0);
    assert!(beside_pipelines.unwrap().current_max_send_streams() > PIPELINES);

    let hasty = Arc::new(Flood::default());
    callers.spawn(keep_giving_up(node.address(), Arc::clone(&hasty), 4));
    until("refusals", || hasty.refused.load(Relaxed) > 100).await;
    let (bystander, served) = (connect(node.address()).await, flood.served.load(Relaxed));
    for _ in 0..5 {
        let puts = try_join_all((0..16).map(|_| put(bystander.clone())));
        assert!(!puts.await.unwrap().contains(&false));
    }
    until("the flood to be served in part", || flood.served.load(Relaxed) > served + 1000).await;
    until("status to name the cause", || {
        cli::run(&node.endpoint(), ["status"]).text().contains("node1 is overloaded")
    })
    .await;

    assert_eq!(flood.refused.load(Relaxed), 0);
    assert!(callers.try_join_next().is_none(), "a caller has failed");
    callers.shutdown().await;
    until("the full share", || share(&node) == FULL_SHARE).await;
}

/// A slow disk lets one connection's streams carry about 2,000 puts a second, and leaves the threads idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_in_front_of_the_streams_of_a_calm_node_is_emptied_by_refusals() {
    let mut node = NodeOptions::new().default_plugin().shards(1).create();
    let disk = BadDisk::of(&mut node);
    node.restart();
    disk.slow(Duration::from_millis(100));
    let (flood, mut callers) = (Arc::new(Flood::default()), JoinSet::new());
    callers.spawn(keep_giving_up(node.address(), Arc::clone(&flood), 5));
    until("refusals", || flood.refused.load(Relaxed) > 100).await;
    let served = flood.served.load(Relaxed);
    until("the flood to be served in part", || flood.served.load(Relaxed) > served + 3000).await;
    assert!(callers.try_join_next().is_none(), "a caller has failed");
}
