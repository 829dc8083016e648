//! Callers without credentials cannot keep users out.

use std::{net::IpAddr, time::Duration};

use raft_kv_tests::{Node, eventually, http::RawConnection};
use tokio::time::timeout;
use tonic::{Code, transport::Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use super::{PATIENCE, Users, send};

#[test]
fn refused_and_probing_connections_make_way_for_users() {
    let users = Users::new();
    let node = users.node().config("[server]\nmax-connections = 8\n").start();
    let (mut early, bearer) = (node.raw_http(), format!("Bearer {}", users.root));
    let mut ask = || {
        let head =
            format!("GET /kv/a HTTP/1.1\r\nhost: localhost\r\nauthorization: {bearer}\r\n\r\n");
        early.send(head.as_bytes()).unwrap();
        early.receive().unwrap().status
    };
    assert_eq!(ask(), 404);
    let mut strangers = Vec::new();
    for (path, status) in [("/kv/a", 401), ("/healthz", 200)].repeat(10) {
        let mut stranger = node.raw_http();
        assert_eq!(stranger.get(path).unwrap().status, status);
        strangers.push(stranger);
    }
    assert_eq!(send(&node, &users.root, "GET /kv/a", "").status, 404);
    assert_eq!(ask(), 404, "a user's connection is not displaced");
    strangers[0].get("/healthz").unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_address_cannot_keep_all_watches_of_health() {
    let users = Users::new();
    let node = users.node().config("[server]\nmax-connections = 8\n").start();
    let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
    let elsewhere = endpoint.local_address(Some(IpAddr::from([127, 255, 0, 2])));
    let mut greedy = HealthClient::new(elsewhere.connect().await.unwrap());
    let mut watches = Vec::new();
    for _ in 0..16 {
        watches.push(greedy.watch(HealthCheckRequest::default()).await.unwrap().into_inner());
    }
    let mut probe = HealthClient::new(node.channel().await);
    let mut watch = probe.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().is_some());
    let newest = async {
        loop {
            if let Err(status) = watches[15].message().await.map(Option::unwrap) {
                break status;
            }
        }
    };
    assert_eq!(timeout(PATIENCE, newest).await.unwrap().code(), Code::ResourceExhausted);
}

/// Takes the six client slots of a node with eight connections, and so displaces an older stranger.
fn crowd(node: &Node) -> [RawConnection; 6] {
    std::array::from_fn(|_| {
        let mut stranger = node.raw_http();
        assert_eq!(stranger.get("/healthz").unwrap().status, 200);
        stranger
    })
}

#[test]
fn a_displaced_http1_connection_is_closed_after_its_refusal() {
    let users = Users::new();
    let node = users.node().config("[server]\nmax-connections = 8\n").start();
    let mut displaced = node.raw_http();
    assert_eq!(displaced.get("/healthz").unwrap().status, 200);
    let _strangers = crowd(&node);
    let refused = displaced.get("/kv/a").unwrap();
    assert!(refused.text().contains("max-connections"), "{}", refused.text());
    assert_eq!(refused.header("connection"), Some("close"));
    displaced.get("/healthz").unwrap_err();
    assert_eq!(send(&node, &users.root, "GET /kv/a", "").status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_displaced_http2_client_connects_again_after_its_refusal_and_is_served() {
    let users = Users::new();
    let node = users.node().config("[server]\nmax-connections = 8\n").start();
    let channel = node.channel().await;
    let check =
        async || HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
    check().await.unwrap();
    let _strangers = crowd(&node);
    let refused = check().await.unwrap_err();
    assert!(refused.message().contains("(max-connections)"), "{refused:?}");
    // The idle strangers would lose their slots after 30 s in any case.
    eventually("a slot for the client", Duration::from_secs(15), async || check().await.ok()).await;
}
