//! Fetches `/metrics` from the nodes of one cluster.
//!
//! Behind a tunnel, a node's address may lead to another cluster, so `/status` is asked first which
//! node it is. A node that is not reached at its own address is looked for at the given endpoints.

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::{join, join_all};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{
    Request, StatusCode,
    client::conn::http1,
    header::{AUTHORIZATION, HOST},
};
use hyper_util::rt::TokioIo;
use raft_kv_client::{ClusterNode, ClusterState, Endpoint};
use raft_kv_proto::Token;
use raft_kv_tls::Connector;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

use super::load::Reading;

/// Several times the metrics of a node with thousands of shards.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// One reading of each node that answered.
#[derive(Debug, Default)]
pub struct Round {
    pub(super) readings: BTreeMap<String, Reading>,
    pub(super) warnings: Vec<String>,
}

/// The addresses, timeout and credentials for scraping nodes.
pub struct Scraper {
    pub endpoints: Vec<Endpoint>,
    /// Whether the nodes' own addresses may be used.
    pub direct: bool,
    /// For one node.
    pub timeout: Duration,
    pub token: Token,
    pub connector: Connector,
}

impl Scraper {
    /// Reads all nodes that are not known to be down.
    pub async fn round(&self, cluster: &ClusterState) -> Round {
        let mut round = Round::default();
        let mut errors: BTreeMap<&str, String> = BTreeMap::new();
        let nodes: Vec<&ClusterNode> =
            cluster.nodes.iter().filter(|node| node.state != "down").collect();
        if self.direct {
            let results = join_all(nodes.iter().map(|node| self.read(&node.address, cluster)));
            for (node, result) in nodes.iter().zip(results.await) {
                match result {
                    Ok((id, reading)) => {
                        round.readings.insert(id, reading);
                    }
                    Err(error) => {
                        errors.insert(&node.node_id, format!("{}: {error}", node.address));
                    }
                }
            }
        }
        if nodes.iter().any(|node| !round.readings.contains_key(&node.node_id)) {
            let mut others: Vec<String> = self.endpoints.iter().map(Endpoint::to_string).collect();
            others
                .retain(|other| !self.direct || cluster.nodes.iter().all(|n| n.address != *other));
            let results = join_all(others.iter().map(|address| self.read(address, cluster))).await;
            round.readings.extend(results.into_iter().flatten());
        }
        for node in nodes.iter().filter(|node| !round.readings.contains_key(&node.node_id)) {
            let why = errors.get(node.node_id.as_str());
            let why = why.map_or("no endpoint leads to it", String::as_str);
            round.warnings.push(format!("rates do not include {} ({why})", node.node_id));
        }
        round
    }

    /// The id and the counters of the node at an address.
    async fn read(&self, address: &str, cluster: &ClusterState) -> io::Result<(String, Reading)> {
        let read = timeout(self.timeout, self.read_node(address, &cluster.cluster_id)).await;
        read.map_err(|_| io::Error::other("no response in time"))?
    }

    async fn read_node(&self, address: &str, cluster_id: &str) -> io::Result<(String, Reading)> {
        let status: Value = serde_json::from_str(&get(self, address, "/status").await?)?;
        let Some(id) = status["node_id"].as_str().filter(|_| status["cluster_id"] == cluster_id)
        else {
            return Err(io::Error::other("the address leads to another cluster"));
        };
        let at = Instant::now();
        let metrics = get(self, address, "/metrics").await?;
        let uptime_seconds = status["uptime_seconds"].as_u64().unwrap_or(0);
        Ok((id.to_owned(), Reading::parse(&metrics, at, uptime_seconds)))
    }
}

/// Why a GET gave no body.
#[derive(Debug, PartialEq, thiserror::Error)]
enum FetchError {
    #[error("gave no HTTP response")]
    NoHttp,
    #[error("gave status {}", .0.as_u16())]
    Status(StatusCode),
    /// Series that are missing from one reading would count from zero in the next.
    #[error("gave an incomplete response")]
    Incomplete,
}

/// The body of a successful GET.
async fn get(scraper: &Scraper, address: &str, path: &str) -> io::Result<String> {
    let Scraper { connector, token, .. } = scraper;
    let connect = async || connector.stream(address).await.map_err(io::Error::other);
    let mut body = exchange(connect().await?, address, path, token).await;
    // A node on loopback refuses the name of a tunnel as `Host`, to keep web pages out.
    if body == Err(FetchError::Status(StatusCode::FORBIDDEN)) {
        body = exchange(connect().await?, "localhost", path, token).await;
    }
    body.map_err(|why| io::Error::other(format!("{path} {why}")))
}

/// Sends one GET over a connection, and closes it.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
    token: &Token,
) -> Result<String, FetchError> {
    let mut request = Request::get(path).header(HOST, host);
    if let Some(bearer) = token.authorization() {
        request = request.header(AUTHORIZATION, bearer);
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(|_| FetchError::NoHttp)?;
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| FetchError::NoHttp)?;
    let body = async move {
        let response = sender.send_request(request).await.map_err(|_| FetchError::NoHttp)?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|_| FetchError::Incomplete)?.to_bytes();
        Ok(String::from_utf8_lossy(&body).into_owned())
    };
    // The connection ends when the sender is dropped, and its errors reach the response too.
    join(body, connection).await.0
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// The outcome of a GET to a server that sends `response` and closes.
    async fn body_of(response: &str) -> Result<String, String> {
        let (client, mut server) = duplex(1024);
        let serve = async {
            server.read_u8().await.unwrap();
            server.write_all(response.as_bytes()).await.unwrap();
            server.shutdown().await.unwrap();
        };
        let token = Token::default();
        join(exchange(client, "localhost", "/", &token), serve)
            .await
            .0
            .map_err(|why| why.to_string())
    }

    #[tokio::test]
    async fn only_a_complete_and_successful_response_has_a_body() {
        for response in [
            "HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nab",
            "HTTP/1.0 200 OK\r\n\r\nab",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
        ] {
            assert_eq!(body_of(response).await.as_deref(), Ok("ab"), "{response:?}");
        }
        for (response, why) in [
            ("HTTP/1.0 200 OK\r\ncontent-length: 3\r\n\r\nab", "incomplete"),
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n", "incomplete"),
            ("HTTP/1.0 503 Service Unavailable\r\n\r\n", "503"),
            ("", "no HTTP response"),
        ] {
            assert!(body_of(response).await.unwrap_err().contains(why), "{response:?}");
        }
    }
}
