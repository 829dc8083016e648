//! Callers that speak the protocol between nodes without being the node that they claim to be.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_proto::{
    FeatureLevel, decode_message, encode_message,
    v1::{self, Hello, PeerFrame, order::Kind, raft_client::RaftClient},
};
use raft_kv_tls::{PEER_PROTOCOL, Stream};
use rustls::{
    ClientConfig, RootCertStore,
    client::ResolvesClientCert,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::time::timeout;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use super::*;

/// Calls as a node does, with any certificate and any key.
pub(super) fn as_node(pki: &Pki, own: Option<(String, String)>) -> Connector {
    #[allow(deprecated, reason = "nodes use ring too")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(pki.file("ca.crt")).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = match own {
        Some((certificate, key)) => {
            let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
            let key = PrivateKeyDer::from_pem_file(key).unwrap();
            let own =
                CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
            let own: Arc<dyn ResolvesClientCert> = Arc::new(SingleCertAndKey::from(own));
            builder.with_client_cert_resolver(own)
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    Connector::new(Some(config.into()), SOON)
}

pub(super) async fn channel(connector: &Connector, address: SocketAddr) -> Channel {
    connector.channel(Endpoint::from_shared(format!("http://{address}")).unwrap()).await.unwrap()
}

/// All that a node needs to know to call node1 as `from`.
async fn hello(cluster: &Cluster, from: &str) -> Hello {
    Hello {
        protocol: 12,
        cluster_id: cluster.status(0).await.cluster_id,
        from: from.into(),
        to: "node1".into(),
        election_timeout_ms: 500,
        newest_level: FeatureLevel::NEWEST.to_wire(),
        ..Hello::default()
    }
}

/// Opens a link, on which Raft messages and commands for any group could then be sent.
async fn link(connector: &Connector, address: SocketAddr, hello: Hello) -> Result<Stream, Status> {
    let mut frame = Vec::new();
    encode_message(&PeerFrame { hello: Some(hello), ..PeerFrame::default() }, 0, &mut frame);
    let length = (frame.len() as u32).to_be_bytes();
    let mut stream = connector.stream(&address.to_string()).await.unwrap();
    stream.write_all(&[&b"\0raftkv link\r\n\r\n"[..], &length, &frame].concat()).await?;
    stream.flush().await?;
    let mut first = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut first).await?;
    match decode_message::<PeerFrame>(Bytes::from(first))?.refusal {
        Some(refusal) => Err(Status::new(Code::from_i32(refusal.code), refusal.message)),
        None => Ok(stream),
    }
}

fn member(hello: &Hello) -> Option<v1::Member> {
    Some(v1::Member { node_id: hello.from.clone(), address: "127.0.0.1:9".into(), folder: 7 })
}

fn join_request(hello: &Hello) -> v1::JoinRequest {
    let (from, newest_level) = (member(hello), hello.newest_level);
    v1::JoinRequest {
        protocol: 12,
        from,
        newest_level,
        election_timeout_ms: 500,
        ..Default::default()
    }
}

/// The outcome of each call that only members may make.
async fn members_calls(
    connector: &Connector,
    at: SocketAddr,
    hello: &Hello,
) -> Vec<Option<Status>> {
    let mut raft = RaftClient::new(channel(connector, at).await);
    let said = || Some(hello.clone());
    let mut outcomes = vec![link(connector, at, hello.clone()).await.err()];
    let moved = Hello { address: "127.0.0.1:9".into(), ..hello.clone() };
    outcomes.push(link(connector, at, moved).await.err());
    for kind in [
        Kind::Change(Default::default()),
        Kind::Move(Default::default()),
        Kind::Found(Default::default()),
        Kind::Fence(Default::default()),
        Kind::Transfer(Default::default()),
        Kind::Query(Default::default()),
    ] {
        let order = v1::OrderRequest { hello: said(), order: Some(v1::Order { kind: Some(kind) }) };
        outcomes.push(raft.order(order).await.err());
    }
    let scan =
        v1::ScanShardRequest { hello: said(), group: 1, slots: vec![0], ..Default::default() };
    outcomes.push(raft.scan_shard(scan).await.err());
    let backup = v1::ReadBackupRequest { hello: said(), ..Default::default() };
    outcomes.push(raft.read_backup(backup).await.err());
    let watch = v1::WatchMetaRequest { hello: said(), ..Default::default() };
    outcomes.push(raft.watch_meta(watch).await.err());
    let plugin = v1::FetchPluginRequest { hello: said(), ..Default::default() };
    outcomes.push(raft.fetch_plugin(plugin).await.err());
    let snapshot = v1::FetchSnapshotRequest { hello: said(), ..Default::default() };
    outcomes.push(raft.fetch_snapshot(snapshot).await.err());
    outcomes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_between_nodes_is_served_without_the_certificate_of_the_node_that_is_claimed() {
    let (pki, foreign) = (Pki::new(), Pki::new());
    pki.issue_expired("old", Some("node3"));
    let mut cluster = pki.peers();
    // Clients of the same CA are served too.
    pki.secure(cluster.node_mut(0), "node1");
    cluster.node_mut(0).add_env("RAFT_KV_TLS_MODE", "prefer");
    start(&mut cluster);
    let (at, hello) = (cluster.node(0).address(), hello(&cluster, "node3").await);
    // The id of a node that is down is the easiest to take over.
    cluster.kill(2);
    cluster.kill(0);
    cluster.node_mut(0).remove_env("RAFT_KV_TLS_MODE");
    cluster.restart(0);
    pki.wait_until_ready(cluster.node(0)).await;
    let genuine = as_node(&pki, Some(pki.pair("node3")));
    link(&genuine, at, hello.clone()).await.unwrap();
    let stolen = as_node(&pki, Some((pki.file("node3.crt"), pki.file("alice.key"))));
    let no_key = link(&stolen, at, hello.clone()).await.unwrap_err();
    assert_ne!(no_key.code(), Code::FailedPrecondition, "the handshake itself fails");

    // From here on, node3.crt belongs to a client of that name.
    fs::remove_file(pki.file("node3.crt")).unwrap();
    pki.certs(&["client", "node3", "--renew"]);
    for (stranger, reason) in [
        (Connector::new(None, SOON), "requires TLS"),
        (Connector::new(Some(pki.anonymous()), SOON), "requires a node's certificate"),
        (Connector::new(Some(pki.client_with(pki.pair("node3"))), SOON), "requires a node's"),
        (as_node(&pki, None), "has no certificate"),
        (as_node(&pki, Some(pki.pair("node3"))), "is not a node's"),
        (as_node(&pki, Some(foreign.pair("node3"))), "not signed by a trusted CA"),
        (as_node(&pki, Some(pki.pair("old"))), "expired at 2"),
        (as_node(&pki, Some(pki.pair("node2"))), "its certificate belongs to node node2"),
    ] {
        let mut outcomes = members_calls(&stranger, at, &hello).await;
        let mut raft = RaftClient::new(channel(&stranger, at).await);
        let meet = v1::MeetRequest { protocol: 12, from: member(&hello), ..Default::default() };
        outcomes.push(raft.meet(meet).await.err());
        outcomes.push(raft.join(join_request(&hello)).await.err());
        for (call, outcome) in outcomes.into_iter().enumerate() {
            let status = outcome.unwrap_or_else(|| panic!("call {call} is served: {reason}"));
            assert_eq!(status.code(), Code::FailedPrecondition, "call {call}: {status}");
            assert_says(status.message(), reason);
        }
        wait_for_log(cluster.node(0), reason);
    }
    let (_, view) = get(&pki.alice(), cluster.node(0), "/admin/cluster").await;
    assert!(view.contains(&cluster.node(2).address().to_string()), "{view}");
    let mut admin = raft_kv_tests::grpc::admin(channel(&genuine, at).await);
    let refusal = admin.status(v1::StatusRequest::default()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unauthenticated, "a node is no client");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_loses_its_link_stops_no_node_and_joins_again_only_with_a_token_until_revoked()
 {
    let pki = Pki::new();
    let mut cluster = pki.peers();
    start(&mut cluster);
    let (at, hello) = (cluster.node(0).address(), hello(&cluster, "node4").await);
    let node4 = as_node(&pki, Some(pki.pair("node4")));
    let mut raft = RaftClient::new(channel(&node4, at).await);
    raft.join(join_request(&hello)).await.unwrap();
    let open = async || link(&node4, at, hello.clone()).await.ok();
    let mut link = eventually("node1 to know node4", SOON, open).await;
    let watch = v1::WatchMetaRequest { hello: Some(hello.clone()), ..Default::default() };
    let mut copies = raft.watch_meta(watch).await.unwrap().into_inner();

    let ran = cli::run(&cluster.node(0).endpoint(), ["node", "remove", "node4"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let ended = async {
        // Each keep-alive is answered, so that the link does not end from silence.
        while link.write_all(&[0; 4]).await.is_ok() && link.read_u32().await.is_ok() {}
        while let Ok(Some(_)) = copies.message().await {}
    };
    timeout(SOON, ended).await.expect("its calls are ended");
    for outcome in members_calls(&node4, at, &hello).await {
        assert_says(outcome.expect("it is refused").message(), "not a node of this cluster");
    }

    // It claims to have joined again, and to know a newer folder of node1.
    let remembered = Some(v1::Remembered { log: None, folder: 1, version: u64::MAX });
    let lie = Hello { since: u64::MAX, remembered, ..hello.clone() };
    for outcome in members_calls(&node4, at, &lie).await {
        assert_says(outcome.expect("it is refused").message(), "not a node of this cluster");
    }
    let refusal = raft.join(join_request(&hello)).await.unwrap_err();
    assert_says(refusal.message(), "node4 was removed from the cluster");
    let token = cli::run(&cluster.node(0).endpoint(), ["node", "token", "node4"]).text();
    raft.join(v1::JoinRequest { token, ..join_request(&hello) }).await.unwrap();

    pki.certs(&["revoke", &pki.file("node4.crt")]);
    wait_for_log(cluster.node(0), "reloaded the certificates for peers");
    let mut raft = RaftClient::new(channel(&node4, at).await);
    assert_says(raft.join(join_request(&hello)).await.unwrap_err().message(), "was revoked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_fetch_a_file_outside_a_snapshots_folder() {
    let pki = Pki::new();
    let mut cluster = pki.peers();
    start(&mut cluster);
    let snapshots = cluster.node(0).data_dir().join("snapshots");
    let (folder, outside) = (snapshots.join(format!("{:016x}", u64::MAX)), snapshots.join("x"));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("x"), "inside").unwrap();
    fs::write(&outside, "outside").unwrap();

    let (node3, hello) = (as_node(&pki, Some(pki.pair("node3"))), hello(&cluster, "node3").await);
    let mut raft = RaftClient::new(channel(&node3, cluster.node(0).address()).await);
    let request = |file: &str| v1::FetchSnapshotRequest {
        hello: Some(hello.clone()),
        snapshot: u64::MAX,
        file: file.to_owned(),
        offset: 0,
    };
    let mut chunks = raft.fetch_snapshot(request("x")).await.unwrap().into_inner();
    assert_eq!(chunks.message().await.unwrap().unwrap().data, "inside");
    for name in ["../x", outside.to_str().unwrap(), ""] {
        let refusal = raft.fetch_snapshot(request(name)).await.err();
        assert_eq!(refusal.map(|status| status.code()), Some(Code::NotFound), "{name:?}");
    }
}
