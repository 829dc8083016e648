//! Peers that do not belong, and those that talk nonsense.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_proto::v1::{Hello, PeerFrame, ScanShardRequest, raft_client::RaftClient};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, http};
use rand::{Rng, RngCore};
use tonic::{Code, Status, Streaming};

async fn call(cluster: &Cluster, frames: Vec<PeerFrame>) -> Result<Streaming<PeerFrame>, Status> {
    let mut raft = RaftClient::new(cluster.node(0).channel().await);
    Ok(raft.exchange(tokio_stream::iter(frames)).await?.into_inner())
}

fn introduced(hello: Hello) -> PeerFrame {
    PeerFrame { hello: Some(hello), ..Default::default() }
}

/// What node2 says to node1.
async fn hello(cluster: &Cluster) -> Hello {
    Hello {
        protocol: 11,
        cluster_id: cluster.status(0).await.cluster_id,
        from: "node2".into(),
        to: "node1".into(),
        election_timeout_ms: 500,
        ..Hello::default()
    }
}

#[tokio::test]
async fn who_does_not_belong_is_refused_and_told_why() {
    let cluster = Cluster::start();
    let right = hello(&cluster).await;
    let refused = Code::FailedPrecondition;
    for (wrong, code, reason) in [
        (Hello { protocol: 12, ..right.clone() }, refused, "version 12"),
        (
            Hello { cluster_id: "other".into(), ..right.clone() },
            refused,
            "belongs to cluster other",
        ),
        (Hello { to: "node3".into(), ..right.clone() }, refused, "looks for node node3"),
        (Hello { from: "node9".into(), ..right.clone() }, Code::NotFound, "node9 is not a node"),
        (Hello { election_timeout_ms: 1, ..right.clone() }, refused, "election timeout of 1 ms"),
    ] {
        let status = call(&cluster, vec![introduced(wrong)]).await.unwrap_err();
        assert_eq!(status.code(), code, "{status:?}");
        assert!(status.message().contains(reason), "{status:?}");
    }
    let status = call(&cluster, vec![PeerFrame::default()]).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    let mut answers = call(&cluster, vec![introduced(right)]).await.unwrap();
    let first = answers.message().await.unwrap().unwrap();
    assert_eq!(first.hello.unwrap().from, "node1");
}

#[tokio::test]
async fn nonsense_from_a_peer_is_dropped_and_the_node_goes_on() {
    let cluster = Cluster::start();
    let client = cluster.client().await;
    client.put("before", "v").await.unwrap();
    let mut generator = raft_kv_tests::generator();
    let mut frames = vec![introduced(hello(&cluster).await)];
    for _ in 0..300 {
        let mut bytes = vec![0; generator.random_range(0..200)];
        generator.fill_bytes(&mut bytes);
        // Group, kind, to and from in their places, then whatever: some for groups
        // there are, of replicas that are not the sender's.
        let kind = generator.random_range(0..20);
        let plausible = [
            &[0x08, generator.random_range(0..6), 0x10, kind][..],
            &[0x18, generator.random_range(0..14), 0x20, generator.random_range(0..14)],
            &[0x28, generator.random_range(0..100)],
        ]
        .concat();
        let messages = vec![Bytes::from(bytes), Bytes::from(plausible)];
        frames.push(PeerFrame { messages, ..Default::default() });
    }
    let mut answers = call(&cluster, frames).await.unwrap();
    while let Ok(Some(_)) = answers.message().await {}
    for n in 0..50 {
        client.put(format!("after {n}"), "v").await.unwrap();
    }
    let ready =
        http::Connection::open(cluster.node(0).address()).unwrap().get("/readyz?verbose").unwrap();
    assert!(cluster.node(0).is_ready(), "{}", ready.text());
    cluster.assert_replicas_identical().await;
}

/// Starts a cluster of one shard with these values, and returns a request that scans all of them.
async fn to_scan(values: usize, value_bytes: usize) -> (Cluster, ScanShardRequest) {
    let cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    let client = cluster.client().await;
    for n in 0..values {
        client.put(format!("k{n}"), vec![1; value_bytes]).await.unwrap();
    }
    let (hello, slots) = (Some(hello(&cluster).await), (0..256).collect());
    (cluster, ScanShardRequest { hello, group: 1, slots, ..ScanShardRequest::default() })
}

/// The number of pairs that node1 sends for a forwarded scan.
async fn scanned(cluster: &Cluster, request: ScanShardRequest) -> Result<usize, Status> {
    let mut raft = RaftClient::new(cluster.node(0).channel().await);
    let mut pages = raft.scan_shard(request).await?.into_inner();
    let mut pairs = 0;
    while let Some(page) = pages.message().await? {
        pairs += page.pairs.len();
    }
    Ok(pairs)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_scan_ends_at_its_deadline() {
    let (cluster, request) = to_scan(8, 1 << 20).await;
    let request = ScanShardRequest { stale: true, timeout_ms: 1, ..request };
    eventually("the deadline to end a scan", Duration::from_secs(60), async || {
        let status = scanned(&cluster, request.clone()).await.err()?;
        status.message().contains("request-timeout-ms").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_scan_reads_a_repeated_slot_once() {
    let (cluster, mut request) = to_scan(1, 1).await;
    request.slots = request.slots.repeat(3);
    let pairs = eventually("a whole scan", Duration::from_secs(60), async || {
        scanned(&cluster, request.clone()).await.ok()
    })
    .await;
    assert_eq!(pairs, 1);
}
