//! A frame of `top` as JSON.

use serde_json::{Value, json};

use super::of;
use crate::top::{Frame, Load};

/// The cluster's load, by node, by kind of operation and for the `limit` busiest shards.
pub fn frame(frame: &Frame<'_>, limit: usize) -> Value {
    let nodes = frame.cluster.nodes.iter();
    let nodes = nodes.map(|node| with_load(of(node), frame.nodes.get(&node.node_id)));
    let kinds = frame.kinds.iter().map(|(kind, load)| with_load(json!({ "op": kind }), Some(load)));
    let shards = frame
        .shards
        .iter()
        .take(limit)
        .map(|(shard, load)| with_rates(of(shard), frame.total.is_some().then_some(load)));
    json!({
        "cluster_id": frame.cluster.cluster_id,
        "total": with_load(json!({}), frame.total.as_ref()),
        "nodes": nodes.collect::<Vec<_>>(),
        "ops": kinds.collect::<Vec<_>>(),
        "shards": shards.collect::<Vec<_>>(),
        "warnings": frame.warnings,
    })
}

/// Adds rates and latencies to an object; null for what was not measured.
fn with_load(mut object: Value, load: Option<&Load>) -> Value {
    object["p50_ms"] = json!(load.and_then(|load| load.latency_ms(0.5)));
    object["p99_ms"] = json!(load.and_then(|load| load.latency_ms(0.99)));
    with_rates(object, load)
}

fn with_rates(mut object: Value, load: Option<&Load>) -> Value {
    object["ops_per_second"] = json!(load.map(|load| load.operations));
    object["errors_per_second"] = json!(load.map(|load| load.errors));
    object
}
