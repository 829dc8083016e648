//! Many streams on one connection, and the headers of old Go clients.

use etcd_client::LockOptions;
use futures::future::{join_all, try_join_all};
use raft_kv_tests::{Node, NodeOptions, etcdctl};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{recipes::contenders, support::*};

/// Opens this many keep-alive streams and as many watch streams on one connection, and uses them all.
/// Returns the node's memory while they are open.
async fn use_streams(node: &Node, count: usize) -> u64 {
    let mut client = connect(etcd_address(node)).await;
    let opening = (0..count).map(|_| async {
        let mut leases = client.lease_client();
        let lease = leases.grant(3600, None).await.unwrap().id();
        let mut watch = client.watch_client().watch("k", None).await.unwrap();
        assert!(next(&mut watch).await.created());
        (leases.keep_alive(lease).await.unwrap(), watch)
    });
    let mut streams = timeout(PATIENCE, join_all(opening)).await.expect("all streams open");
    client.put("k", "v", None).await.unwrap();
    // These come first: the client's library closes its connection at about 11,000 unread messages.
    for (_, watch) in &mut streams {
        assert_eq!(next(watch).await.events()[0].kv().unwrap().value(), b"v");
    }
    for ((keeper, _), _) in &mut streams {
        keeper.keep_alive().await.unwrap();
    }
    for ((_, renewals), _) in &mut streams {
        assert_eq!(renewals.message().await.unwrap().unwrap().ttl(), 3600);
    }
    node.resident_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn lasting_calls_leave_room_for_short_ones_and_a_burst_of_those_waits() {
    let node = bare_node(NodeOptions::new().config("[server]\nmax-requests = 400\n"));
    run(&node, "keyspace create one --plugin etcd");
    use_streams(&node, 200).await;

    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    client.lock("name", Some(LockOptions::new().with_lease(lease))).await.unwrap();
    for mut locks in vec![client.lock_client(); 150] {
        tokio::spawn(async move { locks.lock("name", None).await });
    }
    timeout(PATIENCE, contenders(&client, 151)).await.unwrap();
    let puts = (0..1000).map(|_| async { client.kv_client().put("k", "", None).await });
    try_join_all(puts).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long: scripts/test-etcd.sh"]
async fn a_connection_carries_ten_thousand_leases_and_as_many_watches() {
    let node = node();
    let before = node.resident_bytes();
    let each = use_streams(&node, 10_000).await.saturating_sub(before) / 20_000;
    println!("{each} bytes for each stream");
    assert!(each < 32 << 10, "{each} bytes for each stream");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_before_the_limit_is_known_is_served_or_refused_even_with_a_malformed_authority() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];
    let node = bare_node(NodeOptions::new());
    let mut burst = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    let call =
        b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x41\x10#initially=[a:1]\x5f\x10application/grpc";
    for stream in (1..2000_u32).step_by(2) {
        burst.extend(
            [&[0, 0, call.len() as u8, HEADERS, 5][..], &stream.to_be_bytes(), call].concat(),
        );
    }
    let mut connection = TcpStream::connect(node.address()).await.unwrap();
    connection.write_all(&burst).await.unwrap();
    let (mut served, mut refused) = (0, 0);
    while served + refused < 1000 {
        let mut head = [0; 9];
        timeout(PATIENCE, connection.read_exact(&mut head)).await.unwrap().unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        connection.read_exact(&mut payload).await.unwrap();
        served += usize::from(head[3] == HEADERS);
        if head[3] == RESET {
            assert_eq!(payload, REFUSED_STREAM);
            assert!(u16::from_be_bytes([head[7], head[8]]) > 512, "the first 256 are served");
            refused += 1;
        }
    }
    assert!(served >= 256 && refused > 0, "{served} were served");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_only_wait_raise_the_limit_before_the_next_ping() {
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    let node = bare_node(NodeOptions::new().config("[server]\nthreads = 1\n"));
    run(&node, "keyspace create one --plugin etcd");
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    client.lock("n", Some(LockOptions::new().with_lease(lease))).await.unwrap();
    let mut burst = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    let call = b"\x83\x86\x04\x13/v3lockpb.Lock/Lock\x41\x09localhost\x5f\x10application/grpc";
    for stream in (1..80).step_by(2) {
        burst.extend([0, 0, call.len() as u8, 1, 4, 0, 0, 0, stream].iter().chain(call));
        burst.extend([0, 0, 8, 0, 1, 0, 0, 0, stream].iter().chain(b"\0\0\0\0\x03\x0a\x01n"));
    }
    let mut connection = TcpStream::connect(etcd_address(&node)).await.unwrap();
    connection.write_all(&burst).await.unwrap();
    let mut limits = 0;
    while limits < 2 {
        let mut head = [0; 9];
        timeout(PATIENCE, connection.read_exact(&mut head)).await.unwrap().unwrap();
        connection.read_exact(&mut vec![0; head[2].into()]).await.unwrap();
        assert_ne!(head[3], PING);
        limits += usize::from(head[3] == SETTINGS && head[2] > 0);
    }
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn etcdctl_may_send_a_url_as_its_authority() {
    let node = node();
    let url = format!("http://{}", etcd_address(&node));
    assert!(stdout_of(&mut etcdctl(&url, &["endpoint", "status"])).starts_with(&url));
    assert!(stdout_of(&mut etcdctl(&url, &["defrag"])).contains("Finished"));
}
