//! Clients of a node with TLS.

use std::{process::Command, time::Instant};

use raft_kv_tests::binary;
use tokio::{net::TcpStream, time::timeout};

use super::*;

#[tokio::test]
async fn a_refused_upload_is_read_to_its_end_and_its_connection_is_closed() {
    let pki = Pki::new();
    let node = pki.node().await;
    let body = vec![0; 16 << 20];
    let head =
        format!("PUT /kv/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", body.len());
    let request = [head.as_bytes(), &body].concat();
    // The node reads a refused body for 2 s, so only a failure within that time is a defect.
    let (answer, mut connection) = eventually("an upload without a stall", SOON, async || {
        let (began, mut connection) = (Instant::now(), node.raw_http());
        let answer = connection.send(&request).and_then(|()| connection.receive());
        (answer.is_ok() || began.elapsed() < Duration::from_secs(2)).then_some((answer, connection))
    })
    .await;
    assert_eq!(answer.unwrap().status, 400);
    connection.get("/healthz").unwrap_err();
}

#[tokio::test]
async fn plain_text_to_a_tls_port_is_told_to_use_https() {
    let pki = Pki::new();
    let node = pki.node().await;
    let answer = node.http().get("/kv/key").unwrap();
    assert_eq!((answer.status, answer.error().0.as_str()), (400, "tls_required"));
    for command in [&["put", "key", "value"][..], &["status"]] {
        let ran = cli::run(&node.endpoint(), command);
        assert_ne!(ran.code, 0);
        assert_says(ran.stderr, "requires TLS: connect with https://");
    }
    assert_eq!(get(&pki.alice(), &node, "/kv/key").await.0, 404);
}

#[tokio::test]
async fn a_client_with_tls_never_falls_back_to_plain_text() {
    let (pki, plain) = (Pki::new(), Node::start());
    let mut for_peers_only = NodeOptions::new().create();
    pki.secure_peers(&mut for_peers_only, "node1");
    for_peers_only.restart();
    for node in [plain, for_peers_only] {
        let builder = RaftKVClient::builder().endpoints(node.endpoint()).tls(pki.alice());
        let error = builder.connect().await.unwrap_err();
        assert!(matches!(error, Error::Tls { .. }), "{error:?}");
        assert_says(error, "does not speak TLS");
    }
}

#[tokio::test]
async fn a_client_without_a_valid_certificate_gets_only_the_probes_and_both_ends_say_why() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    pki.issue_expired("old", None);
    let node = pki.node().await;
    for (tls, reason) in [
        (pki.anonymous(), "requires a client's certificate"),
        (pki.client_with(pki.pair("old")), "certificate expired at 2"),
        (pki.client_with(foreign.pair("alice")), "not signed by a trusted CA"),
        (pki.client_with(pki.pair("node2")), "certificate is a node's"),
    ] {
        for path in ["/kv/key", "/status", "/metrics", "/admin/cluster"] {
            let (status, body) = get(&tls, &node, path).await;
            assert_eq!(status, 401, "{path}: {body}");
            assert_says(body, reason);
        }
        assert_eq!(get(&tls, &node, "/healthz").await.0, 200);
        let error = connect(tls, &node).await.unwrap().put("key", "value").await.unwrap_err();
        assert!(!error.may_have_taken_effect(), "{error:?}");
        assert_says(error, reason);
        wait_for_log(&node, reason);
    }
    assert_eq!(connect(pki.alice(), &node).await.unwrap().get("key").await.unwrap(), None);
}

#[tokio::test]
async fn a_client_refuses_a_foreign_node_and_a_host_that_the_certificate_does_not_name() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    let node = pki.node().await;
    assert_says(connect(foreign.alice(), &node).await.unwrap_err(), "not signed by a trusted CA");
    wait_for_log(&node, "does not trust the CA");

    let mut other = NodeOptions::new().create();
    other.set_address(SocketAddr::from(([127, 0, 0, 2], other.address().port())));
    pki.secure(&mut other, "node1");
    other.launch();
    wait_for_log(&other, "--tls-cert does not name 127.0.0.2");
    wait_for_log(&other, "serves gRPC");
    assert_says(
        connect(pki.alice(), &other).await.unwrap_err(),
        "not valid for the host 127.0.0.2",
    );
}

#[tokio::test]
async fn a_stalled_handshake_is_closed_and_keeps_no_client_out() {
    let pki = Pki::new();
    let node = pki.node().await;
    let mut stalled = TcpStream::connect(node.address()).await.unwrap();
    stalled.write_all(&[22, 3, 1, 2, 0, 1]).await.unwrap();
    assert_eq!(get(&pki.alice(), &node, "/status").await.0, 200);
    assert_eq!(timeout(SOON, stalled.read(&mut [0])).await.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn the_command_line_and_the_load_generator_take_certificates() {
    let pki = Pki::new();
    let node = pki.node().await;
    let (endpoint, ca) = (format!("https://{}", node.address()), pki.file("ca.crt"));
    let (certificate, key) = pki.pair("alice");
    let options = ["--cacert", &ca, "--cert", &certificate, "--key", &key];
    let run = |command: &[&str]| {
        let ran = cli::run(&endpoint, [command, &options].concat());
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        ran.text()
    };
    run(&["put", "key", "value"]);
    assert_eq!(run(&["get", "key"]), "value\n");
    let frame = run(&["top", "--interval", "100ms"]);
    assert!(!frame.contains("rates do not include"), "{frame}");
    assert_eq!(cli::run(&endpoint, ["get", "key", "--cert", &certificate]).code, 2);

    for way in [&["--via", "client"][..], &[], &["--route", "leader"]] {
        let mut load = Command::new(binary("raft-kv-benchmark"));
        load.args(["--endpoints", &endpoint, "--ops", "put", "--duration", "200ms"]);
        let ran = load.args(["--concurrency", "2"]).args(options).args(way).output().unwrap();
        assert!(ran.status.success(), "{way:?}: {ran:?}");
    }
}

#[tokio::test]
async fn with_users_a_certificate_names_a_user_and_a_token_needs_none() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    let users = pki.file("users.toml");
    let add = |arguments: &[&str]| {
        let command = ["user", "add", "--auth-file", &users, "--output", "json"];
        let ran = cli::run("127.0.0.1:1", [&command[..], arguments].concat());
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        ran.json().remove(0)
    };
    add(&["alice", "--write", "a/", "--certificate", "alice"]);
    let bob = add(&["bob", "--write", "b/"]);
    let mut node = NodeOptions::new().env("RAFT_KV_AUTH_FILE", &users).create();
    pki.secure(&mut node, "node1");
    node.launch();
    pki.wait_until_ready(&node).await;

    let alice = connect(pki.alice(), &node).await.unwrap();
    alice.put("a/key", "value").await.unwrap();
    assert!(matches!(alice.put("b/key", "value").await, Err(Error::PermissionDenied { .. })));
    let builder = RaftKVClient::builder().endpoints(node.address().to_string());
    let builder = builder.tls(pki.anonymous()).token(bob["token"].as_str().unwrap());
    builder.connect().await.unwrap().put("b/key", "value").await.unwrap();
    for tls in [pki.anonymous(), pki.client_with(foreign.pair("alice"))] {
        let put = connect(tls, &node).await.unwrap().put("a/key", "value").await;
        assert!(matches!(put, Err(Error::Unauthenticated { .. })), "{put:?}");
    }
}

#[tokio::test]
async fn without_users_the_audit_log_names_the_certificate() {
    let pki = Pki::new();
    let log = pki.0.path().join("audit.log");
    let mut node = NodeOptions::new().shards(1).arg("--audit-file").arg(&log).create();
    pki.secure(&mut node, "node1");
    node.launch();
    pki.wait_until_ready(&node).await;
    let (endpoint, ca) = (format!("https://{}", node.address()), pki.file("ca.crt"));
    let (certificate, key) = pki.pair("alice");
    let command = ["balancer", "off", "--cacert", &ca, "--cert", &certificate, "--key", &key];
    let ran = cli::run(&endpoint, command);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let text = wait_for("the audit log", SOON, || {
        fs::read_to_string(&log).ok().filter(|text| text.contains("SetBalancer"))
    });
    assert_says(text, r#""user":"alice""#);
}
