//! A carrier that reports shipments to the workflow shop by a signed webhook, each until a node accepts it.

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt, stream};
use raft_kv_tests::{Cluster, http::Connection, web::hmac, workspace};
use serde_json::json;
use tokio::{task::spawn_blocking, time::sleep};

use super::payments::{Charge, declines};

const SECRET: &str = "the carrier's signing secret";

/// Writes the example's web file with its secret, for the keyspaces `shop` and `copy`.
pub fn web_file(folder: &Path) -> PathBuf {
    let text = fs::read_to_string(workspace().join("plugins/checkout-ts/web.toml")).unwrap();
    let (text, path) = (text.replace("# secret", "secret"), folder.join("web.toml"));
    fs::write(&path, text.replace("keyspaces.shop", "keyspaces.copy") + &text).unwrap();
    path
}

pub struct Carrier {
    nodes: Vec<SocketAddr>,
    pub keyspace: &'static str,
    reported: BTreeSet<String>,
}

impl Carrier {
    pub fn new(cluster: &Cluster, keyspace: &'static str) -> Self {
        let nodes = (0..cluster.size()).map(|place| cluster.node(place).address()).collect();
        Carrier { nodes, keyspace, reported: BTreeSet::new() }
    }

    /// Tries the next node with the new orders that were paid. The shop refuses until it knows that.
    pub async fn report_paid(&mut self, charges: Vec<Charge>) {
        let paid = charges.into_iter().filter(|one| one.is_decided && !declines(&one.order));
        let paid = BTreeSet::from_iter(paid.map(|charge| charge.order));
        self.nodes.rotate_left(1);
        let (node, keyspace) = (self.nodes[0], self.keyspace);
        let attempt = |order| spawn_blocking(move || report(node, keyspace, order));
        let mut attempts = stream::iter(&paid - &self.reported).map(attempt).buffer_unordered(16);
        while let Some(accepted) = attempts.next().await {
            self.reported.extend(accepted.unwrap());
        }
        sleep(Duration::from_millis(300)).await;
    }
}

/// Gives the order back if the node has accepted its report.
fn report(node: SocketAddr, keyspace: &str, order: String) -> Option<String> {
    let body = json!({"order": order, "tracking": "Z1"}).to_string();
    let signature = hex::encode(hmac(SECRET, &body));
    let (target, headers) =
        (format!("/ks/{keyspace}/webhooks/shipped"), [("x-signature", &*signature)]);
    let mut connection = Connection::open(node).ok()?;
    let answer =
        connection.request_with_headers("POST", &target, &headers, body.as_bytes()).ok()?;
    assert!(matches!(answer.status, 200 | 409 | 429 | 503 | 504), "{order}: {}", answer.text());
    (answer.status == 200).then_some(order)
}
