//! Peers that are not members, and peers that send malformed messages.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_proto::{
    decode_message, encode_message,
    v1::{Hello, PeerFrame, ScanShardRequest, raft_client::RaftClient},
};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, http};
use rand::{Rng, RngExt};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_stream::StreamExt;
use tonic::{Code, Status};

const LINK_PREFACE: &[u8] = b"\0raftkv link\r\n\r\n";

/// Sends frames on a link to node1. Returns its hello once it has read them all and closed the link.
async fn call(cluster: &Cluster, frames: Vec<PeerFrame>) -> Result<Hello, Status> {
    let mut bytes = Vec::new();
    for frame in frames {
        let mut encoded = Vec::new();
        encode_message(&frame, 0, &mut encoded);
        bytes.extend((encoded.len() as u32).to_be_bytes());
        bytes.extend(encoded);
    }
    call_with_bytes(cluster, &bytes).await
}

async fn call_with_bytes(cluster: &Cluster, bytes: &[u8]) -> Result<Hello, Status> {
    let mut link = TcpStream::connect(cluster.node(0).address()).await?;
    link.write_all(&[LINK_PREFACE, bytes].concat()).await?;
    link.shutdown().await?;
    let mut answers = Vec::new();
    let ended = timeout(Duration::from_secs(60), link.read_to_end(&mut answers)).await;
    ended.expect("the node closes the link")?;
    let (length, rest) = answers.split_first_chunk::<4>().expect("the node answers");
    let first = Bytes::copy_from_slice(&rest[..u32::from_be_bytes(*length) as usize]);
    let first: PeerFrame = decode_message(first)?;
    match first.refusal {
        Some(refusal) => Err(Status::new(Code::from_i32(refusal.code), refusal.message)),
        None => Ok(first.hello.expect("the first frame holds the hello")),
    }
}

fn introduced(hello: Hello) -> PeerFrame {
    PeerFrame { hello: Some(hello), ..Default::default() }
}

/// The hello that node2 sends to node1.
async fn hello(cluster: &Cluster) -> Hello {
    Hello {
        protocol: 12,
        cluster_id: cluster.status(0).await.cluster_id,
        from: "node2".into(),
        to: "node1".into(),
        election_timeout_ms: 500,
        newest_level: raft_kv_proto::FeatureLevel::NEWEST.to_wire(),
        ..Hello::default()
    }
}

#[tokio::test]
async fn who_does_not_belong_is_refused_and_told_why() {
    let cluster = Cluster::start();
    let right = hello(&cluster).await;
    let refused = Code::FailedPrecondition;
    for (wrong, code, reason) in [
        (Hello { protocol: 13, ..right.clone() }, refused, "version 13"),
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
    let status = call_with_bytes(&cluster, &(1u32 << 20).to_be_bytes()).await.unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange, "{status:?}");
    assert_eq!(call(&cluster, vec![introduced(right)]).await.unwrap().from, "node1");
}

#[tokio::test]
async fn a_node_that_sends_its_messages_over_grpc_is_told_to_run_the_same_version() {
    let cluster = Cluster::start();
    let first = introduced(hello(&cluster).await);
    // Such a node keeps its call open.
    let frames = tokio_stream::iter([first]).chain(tokio_stream::pending());
    let mut raft = RaftClient::new(cluster.node(0).channel().await);
    let status = raft.exchange(frames).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    assert!(status.message().contains("run the same version of RaftKV"), "{status:?}");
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
        // Well-formed group, kind, recipient and sender fields, then random bytes. Some messages
        // name existing groups, and replicas that are not the sender's.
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
    call(&cluster, frames).await.unwrap();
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
