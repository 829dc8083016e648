//! Finds endpoints that lead to different clusters, as after a recovery whose lost nodes came back.
//! A command uses the cluster that answers first, so its results would depend on chance.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use raft_kv_client::{ClientBuilder, Error};
use tokio::time::timeout;

/// How long an endpoint is waited for, by default.
const PATIENCE: Duration = Duration::from_secs(3);

/// A warning if the endpoints that answer belong to several clusters. `builder` has no endpoints yet.
pub(super) async fn disagreement(
    builder: ClientBuilder,
    endpoints: &str,
    patience: Option<Duration>,
) -> Option<String> {
    let endpoints: Vec<&str> = endpoints.trim_end_matches(',').split(',').map(str::trim).collect();
    if endpoints.len() < 2 {
        return None;
    }
    let asked = endpoints.iter().map(|endpoint| {
        timeout(patience.unwrap_or(PATIENCE), cluster_at(builder.clone().endpoints(*endpoint)))
    });
    let mut clusters: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (endpoint, answer) in endpoints.iter().zip(join_all(asked).await) {
        if let Ok(Ok(cluster)) = answer {
            clusters.entry(cluster).or_default().push(endpoint);
        }
    }
    let each: Vec<String> =
        clusters.iter().map(|(cluster, at)| format!("{cluster} at {}", at.join(", "))).collect();
    (each.len() > 1).then(|| {
        format!(
            "the endpoints lead to different clusters ({}); a command uses the one that answers \
             first, so remove the others' endpoints",
            each.join("; ")
        )
    })
}

async fn cluster_at(node: ClientBuilder) -> Result<String, Error> {
    Ok(node.direct(false).connect().await?.status().await?.cluster_id)
}
