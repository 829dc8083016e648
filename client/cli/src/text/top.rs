//! A frame of `top` as text.

use raft_kv_text::escape;

use super::{
    Layout,
    cluster::{is_running, node_state, progress, shard_size, shard_state},
    keyspace, or_dash, size,
};
use crate::top::{Frame, Load};

/// A summary, warnings, and tables of nodes, kinds of operation and the `limit` busiest shards.
pub fn frame(frame: &Frame<'_>, limit: usize, layout: Layout) -> String {
    let mut lines = vec![summary(frame), totals(frame.total.as_ref())];
    lines.extend(frame.warnings.iter().map(|warning| format!("warning: {warning}")));
    let running = frame.cluster.operations.iter().filter(|operation| is_running(operation));
    lines.extend(running.map(progress));
    let lines: Vec<_> = lines.iter().map(|line| escape(line)).collect();

    let mut parts = vec![lines.join("\n") + "\n", layout.table(&nodes(frame))];
    if !frame.kinds.is_empty() {
        parts.push(layout.table(&kinds(frame)));
    }
    parts.push(layout.table(&shards(frame, limit)));
    parts.join("\n")
}

fn summary(frame: &Frame<'_>) -> String {
    let (nodes, shards) = (&frame.cluster.nodes, &frame.cluster.shards);
    format!(
        "cluster {}: {}/{} nodes up, {}/{} shards serving",
        frame.cluster.cluster_id,
        nodes.iter().filter(|node| node.state == "up").count(),
        nodes.len(),
        shards.iter().filter(|shard| shard.state == "serving").count(),
        shards.len(),
    )
}

fn totals(load: Option<&Load>) -> String {
    let [operations, errors, p50, p99] = figures(load);
    format!("{operations} ops/s, {errors} errors/s, p50 {p50}, p99 {p99}")
}

fn nodes(frame: &Frame<'_>) -> Vec<[String; 8]> {
    let columns = ["NODE", "STATE", "LEADERS", "DISK", "OPS/S", "ERRORS/S", "P50", "P99"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(frame.cluster.nodes.iter().map(|node| {
        let [operations, errors, p50, p99] = figures(frame.nodes.get(&node.node_id));
        let (leaders, disk) = (node.leaders.to_string(), size(node.disk_usage_bytes));
        [node.node_id.clone(), node_state(node), leaders, disk, operations, errors, p50, p99]
    }));
    rows
}

fn kinds(frame: &Frame<'_>) -> Vec<[String; 5]> {
    let mut rows = vec![["OP", "OPS/S", "ERRORS/S", "P50", "P99"].map(str::to_owned)];
    rows.extend(frame.kinds.iter().map(|(kind, load)| {
        let [operations, errors, p50, p99] = figures(Some(load));
        [kind.clone(), operations, errors, p50, p99]
    }));
    rows
}

fn shards(frame: &Frame<'_>, limit: usize) -> Vec<Vec<String>> {
    let columns = ["SHARD", "KEYSPACE", "LEADER", "SIZE", "OPS/S", "ERRORS/S", "STATE"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(frame.shards.iter().take(limit).map(|(shard, load)| {
        let [operations, errors, _, _] = figures(frame.total.is_some().then_some(load));
        let leader = or_dash(shard.leader.clone().unwrap_or_default());
        let (name, keyspace) = (shard.shard_id.clone(), shard.keyspace.clone());
        [name, keyspace, leader, shard_size(shard), operations, errors, shard_state(shard)]
    }));
    keyspace::optional_column(rows, &frame.cluster.shards)
}

/// Operations and errors per second, p50 and p99; a dash for what was not measured.
fn figures(load: Option<&Load>) -> [String; 4] {
    let rate = |rate: f64| match rate > 0.0 && rate < 10.0 {
        true => format!("{rate:.1}"),
        false => format!("{rate:.0}"),
    };
    let latency = |quantile: f64| Some(format!("{:.2} ms", load?.latency_ms(quantile)?));
    let operations = load.map(|load| rate(load.operations));
    let errors = load.map(|load| rate(load.errors));
    [operations, errors, latency(0.5), latency(0.99)].map(|cell| or_dash(cell.unwrap_or_default()))
}
