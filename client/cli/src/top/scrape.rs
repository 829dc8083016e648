//! Fetches `/metrics` from the nodes of one cluster.
//!
//! Behind a tunnel, a node's address may lead to another cluster, so `/status` is asked first which
//! node it is. A node that is not reached at its own address is looked for at the given endpoints.

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_client::{ClusterNode, ClusterState, Endpoint};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::load::Reading;

/// Several times the metrics of a node with thousands of shards.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// One reading of each node that answered.
#[derive(Debug, Default)]
pub struct Round {
    pub(super) readings: BTreeMap<String, Reading>,
    pub(super) warnings: Vec<String>,
}

/// Where and how patiently nodes are scraped.
pub struct Scraper {
    pub endpoints: Vec<Endpoint>,
    /// Whether the nodes' own addresses may be used.
    pub direct: bool,
    /// For one node.
    pub timeout: Duration,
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
        let read = timeout(self.timeout, read_node(address, &cluster.cluster_id)).await;
        read.map_err(|_| io::Error::other("no response in time"))?
    }
}

async fn read_node(address: &str, cluster_id: &str) -> io::Result<(String, Reading)> {
    let status: Value = serde_json::from_str(&get(address, "/status").await?)?;
    let Some(id) = status["node_id"].as_str().filter(|_| status["cluster_id"] == cluster_id) else {
        return Err(io::Error::other("the address leads to another cluster"));
    };
    let at = Instant::now();
    let metrics = get(address, "/metrics").await?;
    let uptime_seconds = status["uptime_seconds"].as_u64().unwrap_or(0);
    Ok((id.to_owned(), Reading::parse(&metrics, at, uptime_seconds)))
}

/// The body of a successful GET.
async fn get(address: &str, path: &str) -> io::Result<String> {
    let mut response = exchange(address, address, path).await?;
    // A node on loopback refuses the name of a tunnel as `Host`, to keep web pages out.
    if response.split(' ').nth(1) == Some("403") {
        response = exchange(address, "localhost", path).await?;
    }
    body_of(&response).map(str::to_owned).map_err(|why| io::Error::other(format!("{path} {why}")))
}

/// The response to a GET. With HTTP/1.0 it is never chunked, and ends with the connection.
async fn exchange(address: &str, host: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut response).await?;
    Ok(response)
}

fn body_of(response: &str) -> Result<&str, String> {
    let Some((head, body)) = response.split_once("\r\n\r\n") else {
        return Err("gave no HTTP response".to_owned());
    };
    match head.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok()) {
        Some(200) => {}
        Some(status) => return Err(format!("gave status {status}")),
        None => return Err("gave no HTTP response".to_owned()),
    }
    // Series that are missing from one reading would count from zero in the next.
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    match headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length")) {
        Some((_, length)) if length.trim() != body.len().to_string() => {
            Err("gave an incomplete response".to_owned())
        }
        _ => Ok(body),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_and_successful_response_has_a_body() {
        assert_eq!(body_of("HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nab"), Ok("ab"));
        assert_eq!(body_of("HTTP/1.0 200 OK\r\n\r\nab"), Ok("ab"));
        for (response, why) in [
            ("HTTP/1.0 200 OK\r\ncontent-length: 3\r\n\r\nab", "incomplete"),
            ("HTTP/1.0 503 Service Unavailable\r\n\r\n", "503"),
            ("", "no HTTP response"),
        ] {
            assert!(body_of(response).unwrap_err().contains(why), "{response:?}");
        }
    }
}
