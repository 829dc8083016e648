//! TLS for clients and between nodes, with certificates that `raft-kv-client certs` makes.

mod backup;
mod chains;
mod clients;
pub(crate) mod cluster;
mod differences;
mod files;
mod pem;
mod relay;
mod renewal;
mod strangers;

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use raft_kv_client::{ClientTls, Error, RaftKVClient};
use raft_kv_tests::{Cluster, ClusterOptions, Node, NodeOptions, cli, eventually, wait_for};
use raft_kv_tls::{Authority, Connector, Validity};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(crate) const SOON: Duration = Duration::from_secs(60);

/// A CA in a folder, with the certificates of node1 to node4 and of the client alice.
pub(crate) struct Pki(TempDir);

impl Pki {
    pub(crate) fn new() -> Self {
        let pki = Pki(TempDir::new().unwrap());
        pki.certs(&["init"]);
        pki.certs(&["client", "alice"]);
        for node in ["node1", "node2", "node3", "node4"] {
            pki.certs(&["node", node]);
        }
        pki
    }

    fn try_certs(&self, arguments: &[&str]) -> cli::Ran {
        let folder = self.0.path().to_str().unwrap();
        cli::run("127.0.0.1:1", [&["certs", "--dir", folder], arguments].concat())
    }

    fn certs(&self, arguments: &[&str]) {
        let ran = self.try_certs(arguments);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }

    fn file(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    /// The files of a certificate and its key.
    pub(crate) fn pair(&self, name: &str) -> (String, String) {
        (self.file(&format!("{name}.crt")), self.file(&format!("{name}.key")))
    }

    /// Writes a certificate that ends at `until`: that of a node, or else of a client.
    fn issue_until(&self, name: &str, node: Option<&str>, until: SystemTime) {
        let (ca, key) = self.pair("ca");
        let authority = Authority::open(ca.as_ref(), key.as_ref()).unwrap();
        let validity = Validity { from: until - Duration::from_secs(86_400), until };
        let issued = match node {
            Some(node) => authority.node(node, &[], validity),
            None => authority.client(name, validity),
        };
        let (issued, (certificate, key)) = (issued.unwrap(), self.pair(name));
        fs::write(certificate, issued.certificate).unwrap();
        fs::write(key, issued.key).unwrap();
    }

    pub(crate) fn issue_expired(&self, name: &str, node: Option<&str>) {
        self.issue_until(name, node, SystemTime::now() - Duration::from_secs(600));
    }

    fn secure_peers(&self, node: &mut Node, name: &str) {
        let (certificate, key) = self.pair(name);
        node.add_env("RAFT_KV_PEERS_CA", self.file("ca.crt"));
        node.add_env("RAFT_KV_PEERS_CERT", certificate);
        node.add_env("RAFT_KV_PEERS_KEY", key);
    }

    /// TLS for clients, which need certificates, and for peers.
    pub(crate) fn secure(&self, node: &mut Node, name: &str) {
        let (certificate, key) = self.pair(name);
        node.add_env("RAFT_KV_TLS_CLIENT_CA", self.file("ca.crt"));
        node.add_env("RAFT_KV_TLS_CERT", certificate);
        node.add_env("RAFT_KV_TLS_KEY", key);
        self.secure_peers(node, name);
    }

    /// A client that trusts this CA, and has this certificate.
    pub(crate) fn client_with(&self, (certificate, key): (String, String)) -> ClientTls {
        let own = Some((Path::new(&certificate), Path::new(&key)));
        ClientTls::from_files(Some(self.file("ca.crt").as_ref()), own).unwrap()
    }

    fn alice(&self) -> ClientTls {
        self.client_with(self.pair("alice"))
    }

    pub(crate) fn anonymous(&self) -> ClientTls {
        ClientTls::from_files(Some(self.file("ca.crt").as_ref()), None).unwrap()
    }

    /// One node that is ready, with all of TLS.
    async fn node(&self) -> Node {
        let mut node = NodeOptions::new().shards(1).create();
        self.secure(&mut node, "node1");
        node.launch();
        self.wait_until_ready(&node).await;
        node
    }

    pub(crate) async fn wait_until_ready(&self, node: &Node) {
        let tls = self.anonymous();
        eventually("a node to be ready", SOON, async || {
            (try_get(&tls, node.address(), "/readyz").await?.0 == 200).then_some(())
        })
        .await;
    }

    /// Three nodes that are not started yet, with TLS only between them.
    fn peers(&self) -> Cluster {
        let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).create();
        for place in 0..3 {
            self.secure_peers(cluster.node_mut(place), &format!("node{}", place + 1));
        }
        cluster
    }
}

fn start(cluster: &mut Cluster) {
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
}

async fn connect(tls: ClientTls, node: &Node) -> Result<RaftKVClient, Error> {
    let builder = RaftKVClient::builder().endpoints(format!("https://{}", node.address()));
    builder.tls(tls).request_timeout(SOON).connect().await
}

/// The status and body of a GET over TLS.
async fn try_get(tls: &ClientTls, address: SocketAddr, path: &str) -> Option<(u16, String)> {
    let connector = Connector::new(Some(tls.for_http1()), SOON);
    let mut stream = connector.stream(&address.to_string()).await.ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

async fn get(tls: &ClientTls, node: &Node, path: &str) -> (u16, String) {
    try_get(tls, node.address(), path).await.expect("the node answers")
}

fn wait_for_log(node: &Node, words: &str) {
    wait_for(format!("{words:?} in the log"), SOON, || node.stderr().contains(words).then_some(()));
}

#[track_caller]
fn assert_says(text: impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "{words:?} is not in {text:?}");
}

/// The node ends at its start, as for a wrong setting.
#[track_caller]
fn assert_does_not_start(node: &mut Node, words: &str) {
    node.launch();
    assert_eq!(node.wait_until_ended(SOON).code(), Some(2));
    assert_says(node.stderr(), words);
}
