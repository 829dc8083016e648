//! Requests and streams that are open while the cluster's users change.

use etcd_client::{Client, ConnectOptions};
use raft_kv_client::Error;
use raft_kv_plugin_kv::protocol::Query;
use raft_kv_proto::{message, v1};
use raft_kv_tests::{Node, NodeOptions, WallClock, grpc, http::RawConnection, wait_for};
use tokio::time::timeout;
use tonic::{Code, Request, Status, Streaming, transport::Endpoint};

use super::{require, run};
use crate::users::{PATIENCE, client, send, signed};

/// Values of 1 MiB under `a`, which a scan cannot send ahead.
const PAGES: usize = 12;

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn from<T>(token: &str, message: T) -> Request<T> {
    if token.is_empty() { Request::new(message) } else { signed(token, message) }
}

/// One caller's open calls, all about the key `k` or the prefix `a`.
struct Open {
    watch: Streaming<v1::WatchResponse>,
    scan: Streaming<v1::ScanResponse>,
    wait: tokio::task::JoinHandle<Status>,
    /// A put whose last byte is missing.
    upload: RawConnection,
}

impl Open {
    async fn new(node: &Node, token: &str) -> Self {
        let mut upload = node.raw_http();
        let bearer = format!("authorization: Bearer {token}\r\n");
        let bearer = if token.is_empty() { "" } else { &bearer };
        let head = format!("PUT /kv/late HTTP/1.1\r\nhost: localhost\r\n{bearer}");
        upload.send(format!("{head}content-length: 2\r\n\r\n1").as_bytes()).unwrap();

        let mut machine = grpc::state_machine(node.channel().await);
        let request = Query::Get { key: b"k" }.encode().into();
        let mut wait = message!(v1::WaitRequest {
            key: "k".into(),
            request,
            after_index: 0,
            wait_ms: 300_000
        });
        wait.after_index = machine.wait(from(token, wait.clone())).await.unwrap().get_ref().index;
        let wait = from(token, wait);
        let wait = tokio::spawn(async move { machine.wait(wait).await.unwrap_err() });

        let watch = message!(v1::WatchRequest { key: "k".into(), progress_ms: 60_000 });
        let watch = grpc::kv(node.channel().await).watch(from(token, watch)).await;
        let mut watch = watch.unwrap().into_inner();
        watch.message().await.unwrap();

        // A small window keeps the node from sending far ahead.
        let endpoint = Endpoint::from_shared(node.endpoint()).unwrap();
        let channel = endpoint.initial_stream_window_size(64 << 10).connect().await.unwrap();
        let scan = from(token, message!(v1::ScanRequest { prefix: "a".into() }));
        let mut scan = grpc::kv(channel).scan(scan).await.unwrap().into_inner();
        scan.message().await.unwrap();
        Open { watch, scan, wait, upload }
    }

    async fn assert_ended(mut self, node: &Node, root: &str, code: Code, status: u16) {
        // It ends without any write.
        let ended = timeout(PATIENCE, self.wait).await.unwrap().unwrap();
        assert_eq!(ended.code(), code, "{ended:?}");
        assert_eq!(send(node, root, "PUT /kv/k", "secret").status, 200);
        assert_eq!(self.watch.message().await.unwrap_err().code(), code);
        let ended = loop {
            match self.scan.message().await {
                Ok(page) => assert!(page.is_some(), "the scan has completed"),
                Err(status) => break status,
            }
        };
        assert_eq!(ended.code(), code);
        self.upload.send(b"2").unwrap();
        assert_eq!(self.upload.receive().unwrap().status, status);
        assert_eq!(send(node, root, "GET /kv/late", "").status, 404);
    }
}

async fn fill(node: &Node) {
    let client = node.client().await;
    for page in 0..PAGES {
        client.put(format!("a{page}"), vec![0; 1 << 20]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_calls_end_with_their_role_their_token_or_its_lifetime() {
    let mut node = options().create();
    let clock = WallClock::of(&mut node);
    node.restart();
    fill(&node).await;
    let root = require(&node);
    for (name, change, code, status) in [
        ("ada", "user revoke ada --write=", Code::PermissionDenied, 403),
        ("bob", "user rotate bob", Code::Unauthenticated, 401),
        ("cy", "user remove cy", Code::Unauthenticated, 401),
        ("dan", "", Code::Unauthenticated, 401),
    ] {
        let token = run(&node, &root, &format!("user add {name} --write= --expires 1h"));
        let (open, pipeline) = (Open::new(&node, &token).await, client(&node, &token).await);
        pipeline.put("b", "1").await.unwrap();
        match change {
            "" => clock.set_ahead(7_200_000),
            change => drop(run(&node, &root, change)),
        }
        open.assert_ended(&node, &root, code, status).await;
        let error = pipeline.get("b").await.unwrap_err();
        assert!(matches!(error, Error::Unauthenticated { .. } | Error::PermissionDenied { .. }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_narrower_role_ends_only_the_watches_outside_it() {
    let node = options().start();
    let root = require(&node);
    let ada = client(&node, &run(&node, &root, "user add ada --read= --read a/")).await;
    let [mut inside, mut outside] =
        [ada.watch("a/").await.unwrap(), ada.watch("b/").await.unwrap()];
    run(&node, &root, "user revoke ada --read=");
    run(&node, &root, "put b/1 secret");
    run(&node, &root, "put a/1 tea");
    assert!(matches!(outside.next().await, Err(Error::PermissionDenied { .. })));
    assert_eq!(inside.next().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn requiring_authentication_ends_strangers_calls_and_users_carry_on() {
    let node = options().start();
    fill(&node).await;
    let root = run(&node, "", "user add root --admin");
    let shop = run(&node, "", "user add shop --write=");
    let (stranger, user) = (node.client().await, client(&node, &shop).await);
    let mut watch = user.watch_key("k").await.unwrap();
    for client in [&stranger, &user] {
        client.put("b", "1").await.unwrap();
    }
    let of_stranger = Open::new(&node, "").await;

    run(&node, &root, "auth on");
    of_stranger.assert_ended(&node, &root, Code::Unauthenticated, 401).await;
    assert!(matches!(stranger.put("b", "2").await, Err(Error::Unauthenticated { .. })));
    assert_eq!(user.increment("b", 1).await.unwrap(), 2);
    assert_eq!(watch.next().await.unwrap().len(), 1);
    // Their streams are now checked like any other.
    run(&node, &root, "user revoke shop --write=");
    assert!(matches!(user.put("b", "3").await, Err(Error::PermissionDenied { .. })));

    run(&node, &root, "auth off");
    stranger.put("b", "4").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_query_ends_when_authentication_is_required() {
    let module = wat::parse_str(include_str!("../../../../fixtures/mirror.wat")).unwrap();
    let node = NodeOptions::new().shards(1).plugin_module(module).start();
    let (mut request, mut query) = (v1::SubscribeRequest::default(), v1::LiveQuery::default());
    (query.id, query.key, query.method) = ("1".into(), "hall".into(), "count".into());
    request.queries.push(query);
    let mut live = v1::live_client::LiveClient::new(node.channel().await);
    let mut results = live.subscribe(request).await.unwrap().into_inner();
    while results.message().await.unwrap().unwrap().id.is_empty() {}
    let root = require(&node);
    assert_eq!(send(&node, &root, "POST /objects/hall/say", "").status, 200);
    assert_eq!(results.message().await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_streams_of_etcd_end_for_strangers_and_for_removed_users() {
    let node = options().start();
    run(&node, "", "keyspace create one --plugin etcd");
    let root = run(&node, "", "user add root --admin");
    let app = run(&node, "", "user add app --keyspace one --write= --home one");

    let mut stranger = node.raw_http();
    let body = r#"{"create_request":{"key":"aw=="}}"#;
    let head = "POST /ks/one/v3/watch HTTP/1.1\r\nhost: localhost";
    stranger
        .send(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .unwrap();
    wait_for("the watch", PATIENCE, || {
        send(&node, "", "GET /metrics", "").text().find("raftkv_etcd_watches 1\n")
    });
    run(&node, &root, "auth on");
    let answer = stranger.receive().unwrap();
    assert!(answer.status == 200 && answer.text().contains("invalid auth token"), "{answer:?}");

    let login = ConnectOptions::new().with_user("app", &app);
    let mut client = Client::connect([node.address().to_string()], Some(login)).await.unwrap();
    let mut watch = client.watch("k", None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    let (_keeper, mut renewals) = client.lease_keep_alive(lease).await.unwrap();
    run(&node, &root, "user remove app");
    assert!(timeout(PATIENCE, watch.message()).await.unwrap().is_err());
    assert!(timeout(PATIENCE, renewals.message()).await.unwrap().is_err());
}
