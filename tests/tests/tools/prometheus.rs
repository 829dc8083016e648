//! Prometheus's own programs read a cluster's metrics.

use std::{
    fs::{self, File},
    process::{Child, Command, Stdio},
    time::Duration,
};

use raft_kv_tests::{Cluster, Metrics, ReservedPort, http, wait_for, workspace};
use serde_json::Value;
use tempfile::TempDir;

use crate::stdout_of;

/// Prometheus looks for its targets every five seconds.
const SCRAPED_WITHIN: Duration = Duration::from_secs(90);
const PUTS: u32 = 20;

/// Three nodes. The first has answered puts, a scan, and a request that exceeds a bound.
fn used_cluster() -> Cluster {
    let cluster = Cluster::start();
    cluster.stop_balancer();
    for n in 0..PUTS {
        wait_for("a put to succeed", SCRAPED_WITHIN, || {
            (cluster.request(0, "PUT", &format!("/kv/k{n}"), "v").status == 200).then_some(())
        });
    }
    cluster.request(0, "GET", "/kv?prefix=k", "");
    // The node may close the connection before it has read all of the value.
    let _ = cluster.node(0).http().request("PUT", "/kv/long", &vec![0; 9 << 20]);
    cluster
}

/// Runs `promtool` with this on its standard input, and fails if it has anything to report.
fn promtool(arguments: &[&str], input: &str) {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("input");
    fs::write(&file, input).unwrap();
    stdout_of(Command::new("promtool").args(arguments).stdin(File::open(file).unwrap()));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn promtool_finds_nothing_wrong_with_the_metrics() {
    let cluster = used_cluster();
    for place in 0..cluster.size() {
        promtool(&["check", "metrics"], Metrics::of(cluster.node(place)).text());
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn each_packaged_alert_fires_for_its_fault() {
    let folder = workspace().join("packaging/monitoring");
    stdout_of(
        Command::new("promtool").args(["test", "rules", "alerts.test.yml"]).current_dir(&folder),
    );
    let [rules, tests] = ["alerts.yml", "alerts.test.yml"]
        .map(|file| fs::read_to_string(folder.join(file)).unwrap());
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} has no test");
    }
}

/// The queries of the Grafana dashboard, with values for its variables.
fn dashboard_queries() -> Vec<String> {
    let file = workspace().join("packaging/monitoring/grafana-dashboard.json");
    let dashboard: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let query = |target: &Value| {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        query.replace("$job", "raftkv").replace("$instance", ".*")
    };
    targets.map(query).collect()
}

/// A Prometheus server. Dropping it ends the process.
struct Prometheus {
    process: Child,
    port: ReservedPort,
    _folder: TempDir,
}

impl Prometheus {
    fn scraping(cluster: &Cluster) -> Self {
        let (folder, port) = (TempDir::new().unwrap(), ReservedPort::take());
        let targets: Vec<String> =
            (0..cluster.size()).map(|place| cluster.node(place).address().to_string()).collect();
        let config = serde_json::json!({
            "global": {"scrape_interval": "1s"},
            "scrape_configs": [{"job_name": "raftkv", "static_configs": [{"targets": targets}]}],
        });
        // JSON is YAML.
        fs::write(folder.path().join("prometheus.yml"), config.to_string()).unwrap();
        let process = Command::new("prometheus")
            .current_dir(folder.path())
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"])
            .arg(format!("--web.listen-address={}", port.address()))
            .stdin(Stdio::null())
            .spawn()
            .expect("prometheus is on the PATH");
        Prometheus { process, port, _folder: folder }
    }

    /// The value of a query with one result, if there is one by now.
    fn value(&self, query: &str) -> Option<f64> {
        let target = format!("/api/v1/query?query={}", http::encoded(query.as_bytes()));
        let answer = http::Connection::open(self.port.address()).ok()?.get(&target).ok()?;
        let answer = (answer.status == 200).then(|| answer.json())?;
        answer["data"]["result"][0]["value"][1].as_str()?.parse().ok()
    }

    fn wait_until(&self, query: &str, expected: f64) {
        wait_for(format!("{query} to be {expected}"), SCRAPED_WITHIN, || {
            (self.value(query)? == expected).then_some(())
        });
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn prometheus_scrapes_a_cluster_and_sees_a_node_fail() {
    let mut cluster = used_cluster();
    let prometheus = Prometheus::scraping(&cluster);
    prometheus.wait_until("sum(up)", 3.0);
    prometheus.wait_until("count(raftkv_build_info)", 3.0);
    prometheus.wait_until("count(process_resident_memory_bytes > 0)", 3.0);
    prometheus.wait_until("sum(raftkv_raft_leader)", 4.0);
    prometheus.wait_until(r#"sum(raftkv_operations_total{op="put",result="ok"})"#, PUTS.into());
    let median = "histogram_quantile(0.5, sum by (le) (raftkv_operation_duration_seconds_bucket))";
    prometheus.wait_until(&format!("count({median} > 0)"), 1.0);
    for query in dashboard_queries() {
        // The panels of errors hide series that are 0.
        let query = format!("count({})", query.trim_end_matches(" > 0"));
        wait_for(&query, SCRAPED_WITHIN, || prometheus.value(&query));
    }
    cluster.kill(2);
    prometheus.wait_until("sum(up)", 2.0);
    let nodes_down = dashboard_queries().into_iter().find(|query| query.contains("(up{")).unwrap();
    // A pod that is gone has no series `up`.
    let without_it = format!("up{{instance!=\"{}\",", cluster.node(2).address());
    for (targets, down) in [("up{", 1.0), (&without_it, 1.0), ("up{instance=\"none\",", 3.0)] {
        prometheus.wait_until(&nodes_down.replace("up{", targets), down);
    }
    prometheus.wait_until("min(raftkv_shards_under_replicated)", 4.0);
}
