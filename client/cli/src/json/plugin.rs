//! Plugins and their responses as JSON.

use raft_kv_client::{
    ClusterOperation, PluginDetails, PluginInfo, RowSample, ShardCheck, ShardTrial,
};
use serde_json::{Value, json};

use super::{of, with_bytes};

/// A plugin, the nodes that have it, and the shards that run it.
pub fn view(PluginDetails { view: plugin, manifest, .. }: &PluginDetails) -> Value {
    let mut object = json!(plugin);
    if let Some(manifest) = manifest {
        object["manifest"] = json!(manifest);
    }
    object
}

/// A plugin that was uploaded, and the operation that brought it to all nodes.
pub fn uploaded(plugin: &PluginInfo, operation: &ClusterOperation) -> Value {
    json!({ "plugin": plugin, "operation": operation })
}

pub fn deleted(name: &str, version: &str) -> Value {
    json!({ "name": name, "version": version, "deleted": true })
}

/// One shard's result in a dry run of an activation.
pub fn trial(trial: &ShardTrial, check: &ShardCheck, samples: &[RowSample]) -> Value {
    let mut object = json!(trial);
    object["breaks"] = json!(check.breaks);
    object["checked_rows"] = check.checked_rows.into();
    object["complete"] = check.complete.into();
    object["samples"] = samples.iter().filter(|row| row.shard == trial.shard).map(of).collect();
    object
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
