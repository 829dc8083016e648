//! The table of metrics, from the scrape of a running cluster.

use std::time::Duration;

use super::{code, prose, table};
use crate::{ClusterOptions, Metrics, NodeOptions, wait_for};

/// The labels of the metrics that have no series in a healthy, balanced cluster without objects.
const RARE: [(&str, &[&str]); 6] = [
    ("raftkv_balancer_decisions_total", &["kind", "reason"]),
    ("raftkv_differences", &["entry", "node_id"]),
    ("raftkv_method_calls_total", &["keyspace", "method"]),
    ("raftkv_method_faults_total", &["keyspace", "method"]),
    ("raftkv_method_fuel_total", &["keyspace", "method"]),
    ("raftkv_replicas_fenced_total", &["shard"]),
];

/// Every metric with its type, labels and help, by name.
///
/// # Panics
/// If a metric has no series from which to take its labels.
pub fn metrics() -> String {
    // Some series require a peer, a zone, a keyspace, a restarted task, or a bound that was reached.
    let node = NodeOptions::new().shards(1).arg("--zone").arg("a");
    let node =
        node.env("RAFT_KV_LIMITS_KEY_BYTES", "4").env("RAFTKV_FAILPOINTS", "task-disk=panic");
    let cluster = ClusterOptions::new().node(node).start();
    assert!(cluster.request(0, "POST", "/admin/keyspace", r#"{"keyspace": "k"}"#).status < 300);
    assert_ne!(cluster.request(0, "GET", "/kv/too-long", "").status, 404);
    let late = ["task_restarts_total{", "zone_groups_at_risk{", "keyspace_shard_info{"];
    let scrape = wait_for("the late series", Duration::from_secs(60), || {
        let scrape = Metrics::of(cluster.node(0));
        late.iter().all(|series| scrape.text().contains(series)).then_some(scrape)
    });
    let mut rows: Vec<_> = scrape.text().split("# HELP ").skip(1).map(row).collect();
    rows.sort();
    table(["name", "type", "labels", "meaning"], rows.into_iter())
}

fn row(family: &str) -> [String; 4] {
    let mut lines = family.lines();
    let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
    let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
    // A histogram's last series is its count, which lacks the label of the buckets.
    let mut labels: Vec<&str> = if let Some(series) = lines.next_back() {
        series.split(['{', ',']).filter_map(|label| Some(label.split_once('=')?.0)).collect()
    } else {
        let rare = RARE.iter().find(|(rare, _)| *rare == name);
        rare.unwrap_or_else(|| panic!("{name} has no series: make one appear here")).1.to_vec()
    };
    labels.sort_unstable();
    [code(name), kind.to_owned(), labels.join(", "), prose(help.trim_end_matches('.'))]
}
