//! Admin results whose JSON is more than the client library's `Serialize` gives.

use std::time::SystemTime;

use raft_kv_client::{ClusterShard, ClusterState, Confirmation, RebuildPreview, TimeChange};
use serde_json::{Value, json};

/// The whole cluster.
pub fn state(cluster: &ClusterState) -> Value {
    let mut object = json!(cluster);
    object["unavailable_shards"] = cluster.shards.iter().filter_map(unavailable).collect();
    object
}

fn unavailable(shard: &ClusterShard) -> Option<Value> {
    let reason = shard.reason.as_ref()?;
    Some(json!({"shard_id": shard.shard_id, "state": shard.state, "reason": reason}))
}

/// The result of `shard rebuild --dry-run`.
pub fn rebuild_preview(shard: &str, from: &str, preview: &RebuildPreview) -> Value {
    let mut object = json!(preview);
    object["shard_id"] = shard.into();
    object["from"] = from.into();
    object
}

/// A shard's old and new time.
pub fn time_change(shard: &str, change: &TimeChange) -> Value {
    let unix_ms = |time: SystemTime| {
        time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
    };
    json!({
        "shard_id": shard,
        "from_unix_ms": unix_ms(change.from),
        "to_unix_ms": unix_ms(change.to),
    })
}

/// The nodes that enforce a change, and those that may not.
pub fn confirmation(nodes: &Confirmation) -> Value {
    let unconfirmed = nodes.unconfirmed.iter().map(|node| {
        json!({"node_id": node.node_id, "reason": node.reason, "is_older_release": node.is_older_release})
    });
    json!({"confirmed": nodes.confirmed, "unconfirmed": Value::from_iter(unconfirmed), "open": nodes.open})
}

/// Whether the balancer is on.
pub fn balancer(on: bool) -> Value {
    json!({ "enabled": on })
}

pub fn join_token(node: &str, token: &raft_kv_client::JoinToken) -> Value {
    json!({
        "node_id": node,
        "token": token.secret,
        "valid_for_ms": token.valid_for.as_millis() as u64,
        "replaces_member": token.replaces_member,
    })
}
