//! Plugins and their answers, for programs.

use raft_kv_client::{ClusterOperation, PluginDetails, PluginInfo, RowSample, ShardTrial};
use serde_json::{Value, json};

use super::{cluster, with_bytes, with_text};

/// A plugin, the nodes that have it, and the shards that run it.
pub fn view(PluginDetails { view: plugin, manifest, .. }: &PluginDetails) -> Value {
    let active = plugin.active.iter().map(|shard| {
        json!({
            "shard_id": shard.shard,
            "index": shard.index,
            "fuel": shard.fuel,
            "memory_bytes": shard.memory_bytes,
            "fresh_instances": shard.fresh_instances,
        })
    });
    let mut object = json!({
        "name": plugin.name,
        "version": plugin.version,
        "sha256": plugin.sha256,
        "bytes": plugin.bytes,
        "migrates": plugin.migrates,
        "uploaded_unix_ms": plugin.uploaded_unix_ms,
        "nodes": plugin.nodes,
        "active": active.collect::<Vec<_>>(),
        "previous": plugin.previous,
    });
    if let Some(manifest) = manifest {
        object["manifest"] = json!({
            "layout": manifest.layout,
            "takes_over": manifest.takes_over,
            "reuses_instances": manifest.reuses_instances,
        });
    }
    if !plugin.refusals.is_empty() {
        object["refusals"] = json!(plugin.refusals);
    }
    with_text(object, "source_hash", &plugin.source_hash)
}

/// A plugin that was uploaded, and the operation that brought it to all nodes.
pub fn uploaded(plugin: &PluginInfo, operation: &ClusterOperation) -> Value {
    json!({ "plugin": cluster::plugin(plugin), "operation": cluster::operation(operation) })
}

/// A plugin that was deleted.
pub fn deleted(name: &str, version: &str) -> Value {
    json!({ "name": name, "version": version, "deleted": true })
}

/// What switching a shard would do.
pub fn trial(trial: &ShardTrial, samples: &[RowSample]) -> Value {
    let samples = samples.iter().filter(|row| row.shard == trial.shard).map(
        |row| json!({ "slot": row.slot, "key": row.key, "before": row.before, "after": row.after }),
    );
    let object = json!({
        "shard_id": trial.shard,
        "slots": trial.slots,
        "rows": trial.rows,
        "bytes": trial.bytes,
        "fuel": trial.fuel,
        "micros": trial.micros,
        "samples": samples.collect::<Vec<_>>(),
    });
    with_text(object, "refusal", &trial.refusal)
}

/// A plugin's response; also parsed, if it is a JSON object or array.
pub fn response(key: &[u8], response: &[u8]) -> Value {
    let mut object = with_bytes(with_bytes(json!({}), "key", key), "response", response);
    if let Ok(parsed @ (Value::Object(_) | Value::Array(_))) =
        serde_json::from_slice::<Value>(response)
    {
        object["response_json"] = parsed;
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_that_is_json_is_also_given_parsed() {
        let expected = json!({ "key": "k", "response": "{\"a\":1}", "response_json": { "a": 1 } });
        assert_eq!(response(b"k", b"{\"a\":1}"), expected);
        assert_eq!(response(b"k", b"12"), json!({ "key": "k", "response": "12" }));
    }
}
