//! For `status`: finds endpoints that lead to different clusters, or to two copies of one.
//!
//! The client library compares ids and addresses. Copies behind port forwards agree in both, but
//! show as one node that runs twice.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_client::{ClientBuilder, StatusResponse};
use tokio::time::timeout;

/// How long an endpoint is waited for, by default.
const PATIENCE: Duration = Duration::from_secs(3);

/// A warning if the endpoints that answer do not belong together. `builder` has no endpoints yet.
pub(super) async fn disagreement(
    builder: ClientBuilder,
    endpoints: &str,
    patience: Option<Duration>,
) -> Option<String> {
    let each: Vec<&str> = endpoints.trim_end_matches(',').split(',').map(str::trim).collect();
    if each.len() < 2 {
        return None;
    }
    let (patience, began) = (patience.unwrap_or(PATIENCE), Instant::now());
    let warning = Arc::new(OnceLock::new());
    let noted = Arc::clone(&warning);
    let comparing = builder.clone().endpoints(endpoints).compare_timeout(patience);
    let comparing = comparing.on_warning(move |text| drop(noted.set(text.to_owned())));
    let asked = each.iter().map(|endpoint| async {
        let status = status_of(builder.clone().endpoints(*endpoint));
        Some((*endpoint, timeout(patience, status).await.ok()??, began.elapsed()))
    });
    let (_, answers) = tokio::join!(comparing.connect(), join_all(asked));
    let answers = Vec::from_iter(answers.into_iter().flatten());
    clusters(&answers).or_else(|| warning.get().cloned()).or_else(|| twins(&answers))
}

/// Lists the endpoints of each cluster as they were given, if there are several clusters.
fn clusters(answers: &[(&str, StatusResponse, Duration)]) -> Option<String> {
    let mut clusters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (endpoint, status, _) in answers {
        clusters.entry(&status.cluster_id).or_default().push(endpoint);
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

async fn status_of(node: ClientBuilder) -> Option<StatusResponse> {
    node.direct(false).connect().await.ok()?.status().await.ok()
}

/// Finds a node that runs twice. Each answer comes with its endpoint, and the time that it took.
fn twins(answers: &[(&str, StatusResponse, Duration)]) -> Option<String> {
    let mut pairs = answers.iter().flat_map(|one| answers.iter().map(move |other| (one, other)));
    pairs.find_map(|((here, one, took), (there, other, _))| {
        let StatusResponse { node_id, cluster_id, .. } = one;
        // Uptimes are rounded down to seconds.
        let is_older = one.uptime_seconds > other.uptime_seconds + took.as_secs() + 1;
        let is_twin = (node_id, cluster_id) == (&other.node_id, &other.cluster_id)
            && (is_older || one.address != other.address);
        is_twin.then(|| {
            format!(
                "the endpoints lead to two copies of cluster {cluster_id} ({here} and {there} each \
                 run a node {node_id}); chance decides which is used, so remove the endpoints of one"
            )
        })
    })
}
