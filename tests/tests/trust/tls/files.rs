//! The files of certificates: how they are made, checked at the start, reloaded and revoked.

use std::{net::Ipv4Addr, os::unix::fs::PermissionsExt, time::Instant};

use super::*;

#[test]
fn keys_are_private_and_no_file_is_replaced_by_accident() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    for key in ["ca.key", "node1.key", "alice.key"] {
        assert_eq!(fs::metadata(pki.file(key)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    for (arguments, words) in [
        (&["init"][..], "never replaced"),
        (&["node", "node1"], "--renew"),
        (&["client", "ca", "--renew"], "the CA's files"),
        (&["client", "node:node1"], "letters, digits"),
        (&["client", "../bob"], "letters, digits"),
        (&["node", "node5", "a:5001"], "without scheme"),
        (&["revoke", &foreign.file("alice.crt")], "not a certificate that this CA has issued"),
    ] {
        let ran = pki.try_certs(arguments);
        assert_eq!(ran.code, 2, "{arguments:?}");
        assert_says(ran.stderr, words);
    }
}

#[test]
fn a_node_does_not_start_with_a_certificate_that_others_would_refuse() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    pki.issue_expired("old", Some("node1"));
    for ((certificate, key), words) in [
        (pki.pair("old"), "old.crt: the certificate expired at 2"),
        (foreign.pair("node1"), "not signed by a trusted CA"),
        (pki.pair("node2"), "belongs to node node2, but this is node node1"),
        (pki.pair("alice"), "is not a node's"),
        ((pki.file("node1.crt"), pki.file("node2.key")), "node2.key: it is not the key of"),
        (pki.pair("missing"), "missing.crt: cannot read it"),
    ] {
        let mut node = NodeOptions::new().create();
        pki.secure(&mut node, "node1");
        node.add_env("RAFT_KV_PEERS_CERT", certificate);
        node.add_env("RAFT_KV_PEERS_KEY", key);
        assert_does_not_start(&mut node, words);
        assert!(!node.data_dir().exists());
    }
}

#[tokio::test]
async fn beyond_loopback_a_node_needs_tls_for_both_clients_and_peers_and_has_to_authenticate_clients()
 {
    let pki = Pki::new();
    let mut node = NodeOptions::new().create();
    let local = node.address();
    node.add_env("RAFT_KV_ADVERTISE", local.to_string());
    node.set_address(SocketAddr::from((Ipv4Addr::UNSPECIFIED, local.port())));
    pki.secure_peers(&mut node, "node1");
    assert_does_not_start(&mut node, "set --tls-cert and --tls-key for clients");
    pki.secure(&mut node, "node1");
    for name in ["RAFT_KV_PEERS_CA", "RAFT_KV_PEERS_CERT", "RAFT_KV_PEERS_KEY"] {
        node.remove_env(name);
    }
    assert_does_not_start(&mut node, "under [peers] for other nodes");
    pki.secure(&mut node, "node1");
    node.add_env("RAFT_KV_TLS_MODE", "prefer");
    assert_does_not_start(&mut node, "set --tls-mode require");
    node.remove_env("RAFT_KV_TLS_MODE");
    node.remove_env("RAFT_KV_TLS_CLIENT_CA");
    assert_does_not_start(&mut node, "would authenticate no client");
    pki.secure(&mut node, "node1");
    let everywhere = node.address();
    node.launch();
    node.set_address(local);
    pki.wait_until_ready(&node).await;

    let ((certificate, key), ca) = (pki.pair("alice"), pki.file("ca.crt"));
    let run = |line: &str| {
        let line = format!("--cacert {ca} --cert {certificate} --key {key} {line}");
        cli::run(&format!("https://{local}"), line.split(' '))
    };
    let root = run("user add root --admin").text();
    assert_eq!(run("auth on").code, 0);
    node.stop();
    node.remove_env("RAFT_KV_TLS_CLIENT_CA");
    node.set_address(everywhere);
    node.launch();
    node.set_address(local);
    pki.wait_until_ready(&node).await;
    let refused = run(&format!("--token {} auth off", root.trim()));
    assert!(refused.code == 3 && refused.stderr.contains("stays on"), "{refused:?}");
}

/// The value of the series that begins like this.
async fn metric(pki: &Pki, node: &Node, series: &str) -> f64 {
    let (_, page) = get(&pki.alice(), node, "/metrics").await;
    let line = page.lines().find(|line| line.starts_with(series)).expect(series);
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn certificates_are_reloaded_and_bad_files_leave_the_old_ones_in_use() {
    let pki = Pki::new();
    let node = pki.node().await;
    let client = connect(pki.alice(), &node).await.unwrap();
    let expiry = r#"raftkv_tls_expiry_timestamp_seconds{file="cert",for="clients"}"#;
    let first = metric(&pki, &node, expiry).await;

    fs::write(pki.file("node1.key"), "not a key").unwrap();
    wait_for_log(&node, "the previous certificates for clients stay in use");
    assert!(metric(&pki, &node, "raftkv_tls_reload_failures_total").await > 0.0);
    assert_eq!(metric(&pki, &node, expiry).await, first);

    pki.certs(&["node", "node1", "--renew", "--valid-for", "10d"]);
    wait_for_log(&node, "node1.crt expires within 10 days");
    wait_for_log(&node, "reloaded the certificates for clients");
    let days_less = (first - metric(&pki, &node, expiry).await) / 86_400.0;
    assert_eq!(days_less.round(), 355.0);

    // A client that trusts only another CA shows which certificate is served.
    let next = Pki::new();
    assert!(connect(next.anonymous(), &node).await.is_err());
    let both = [&pki, &next].map(|pki| fs::read_to_string(pki.file("ca.crt")).unwrap()).concat();
    // A file that is half written could lack the first CA.
    fs::write(pki.file("both.crt"), both).unwrap();
    fs::rename(pki.file("both.crt"), pki.file("ca.crt")).unwrap();
    for file in ["node1.crt", "node1.key"] {
        fs::copy(next.file(file), pki.file(file)).unwrap();
    }
    eventually("the new CA", SOON, async || {
        (try_get(&next.alice(), node.address(), "/status").await?.0 == 200).then_some(())
    })
    .await;
    client.put("an open connection", "stays").await.unwrap();
}

#[tokio::test]
async fn revoked_certificates_are_refused_without_a_restart() {
    let pki = Pki::new();
    let node = pki.node().await;
    for name in ["bob", "eve"] {
        pki.certs(&["client", name]);
        let tls = pki.client_with(pki.pair(name));
        assert_eq!(get(&tls, &node, "/status").await.0, 200);
        pki.certs(&["revoke", &pki.pair(name).0]);
        // A connection that is open at the moment of the reload is closed without an answer.
        eventually("the revocation", SOON, async || {
            try_get(&tls, node.address(), "/status").await?.1.contains("was revoked").then_some(())
        })
        .await;
    }
    assert_eq!(get(&pki.client_with(pki.pair("bob")), &node, "/status").await.0, 401);
    assert_eq!(get(&pki.alice(), &node, "/status").await.0, 200);
}

#[tokio::test]
async fn an_open_connection_is_closed_when_its_certificate_is_revoked_or_expires_and_others_stay() {
    let pki = Pki::new();
    let node = pki.node().await;
    pki.certs(&["client", "eve"]);
    let request = |version: &str| format!("GET /healthz HTTP/{version}\r\nhost: localhost\r\n\r\n");
    let open = async |name: &str| {
        let connector = Connector::new(Some(pki.client_with(pki.pair(name)).for_http1()), SOON);
        let mut stream = connector.stream(&node.address().to_string()).await.ok()?;
        stream.write_all(request("1.1").as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        stream.read_u8().await.ok()?;
        Some(stream)
    };
    // The connection has to be open before its certificate expires. After a stall, another one is issued.
    let began = Instant::now();
    let brief = loop {
        let until = SystemTime::now() + Duration::from_secs(4);
        pki.issue_until("brief", None, until);
        let stream = open("brief").await;
        if SystemTime::now() < until {
            break stream;
        }
        assert!(began.elapsed() < SOON, "no connection was open before its certificate expired");
    };
    let mut streams = [brief, open("eve").await, open("alice").await].map(Option::unwrap);
    pki.certs(&["revoke", &pki.file("eve.crt")]);
    let (mut rest, mut answers) = (Vec::new(), String::new());
    for (name, stream) in ["brief", "eve"].into_iter().zip(&mut streams) {
        // An idle connection is closed after 30 s in any case.
        let closed = tokio::time::timeout(Duration::from_secs(15), stream.read_to_end(&mut rest));
        assert!(closed.await.is_ok(), "the connection of {name} stays open");
    }
    streams[2].write_all(request("1.0").as_bytes()).await.unwrap();
    streams[2].flush().await.unwrap();
    streams[2].read_to_string(&mut answers).await.unwrap();
    assert_eq!(answers.matches(" 200 OK").count(), 2, "{answers}");
}
