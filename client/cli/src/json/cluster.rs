//! The cluster's nodes, shards and operations, under the names that they have over
//! HTTP.

use std::time::SystemTime;

use raft_kv_client::{
    ClusterNode, ClusterOperation, ClusterShard, ClusterState, FailedReplica, LevelStatus,
    PluginInfo, RebuildPreview, ShardReplica, SlotRange, TimeChange,
};
use serde_json::{Value, json};

/// All of it.
pub fn state(cluster: &ClusterState) -> Value {
    json!({
        "cluster_id": cluster.cluster_id,
        "version": cluster.version,
        "slots": cluster.slots,
        "unowned_slots": slots(&cluster.unowned_slots),
        "balancer": cluster.balancer,
        "level": cluster.level.as_ref().map(level),
        "nodes": cluster.nodes.iter().map(node).collect::<Vec<_>>(),
        "shards": cluster.shards.iter().map(shard).collect::<Vec<_>>(),
        "unavailable_shards": cluster.shards.iter().filter_map(unavailable).collect::<Vec<_>>(),
        "operations": cluster.operations.iter().map(operation).collect::<Vec<_>>(),
    })
}

/// The feature level.
pub fn level(status: &LevelStatus) -> Value {
    json!({
        "level": status.level,
        "newest_level": status.newest_level,
        "held": status.held,
        "waiting_for": status.waiting_for,
    })
}

/// A node.
pub fn node(node: &ClusterNode) -> Value {
    json!({
        "node_id": node.node_id,
        "address": node.address,
        "state": node.state,
        "draining": node.draining,
        "catching_up": node.catching_up,
        "meta": node.meta,
        "replicas": node.replicas,
        "leaders": node.leaders,
        "disk_usage_bytes": node.disk_usage_bytes,
        "disk_free_bytes": node.disk_free_bytes,
        "version": node.version,
    })
}

/// A shard.
pub fn shard(shard: &ClusterShard) -> Value {
    let mut value = json!({
        "shard_id": shard.shard_id,
        "group": shard.group,
        "slots": slots(&shard.slots),
        "epoch": shard.epoch,
        "leader": shard.leader,
        "replicas": shard.replicas,
        "learners": shard.learners,
        "state": shard.state,
        "bytes": shard.bytes,
        "applied_index": shard.applied_index,
        "plugin": shard.plugin.as_ref().map(plugin),
    });
    if let Some(reason) = &shard.reason {
        value["reason"] = reason.as_str().into();
    }
    if let Some(operation) = shard.operation {
        value["operation"] = operation.into();
    }
    if !shard.failed.is_empty() {
        value["failed"] = shard.failed.iter().map(failed).collect::<Vec<_>>().into();
    }
    value
}

fn unavailable(shard: &ClusterShard) -> Option<Value> {
    let reason = shard.reason.as_ref()?;
    Some(json!({"shard_id": shard.shard_id, "state": shard.state, "reason": reason}))
}

/// What a shard would be rebuilt from.
pub fn rebuild_preview(shard: &str, from: &str, preview: &RebuildPreview) -> Value {
    let replica = |replica: &ShardReplica| {
        let mut value = json!({
            "node_id": replica.node_id,
            "state": replica.state,
            "applied_index": replica.applied_index,
            "commit_index": replica.commit_index,
            "last_index": replica.last_index,
            "state_hash": replica.state_hash,
        });
        if !replica.reason.is_empty() {
            value["reason"] = replica.reason.as_str().into();
        }
        value
    };
    json!({
        "shard_id": shard,
        "from": from,
        "replicas": preview.replicas.iter().map(replica).collect::<Vec<_>>(),
        "may_be_lost": preview.may_be_lost,
    })
}

/// What a shard's time is set to.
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

fn failed(replica: &FailedReplica) -> Value {
    json!({
        "node_id": replica.node_id,
        "reason": replica.reason,
        "rebuilds": replica.rebuilds,
        "next_rebuild_unix_ms": replica.next_rebuild_unix_ms,
    })
}

/// An operation.
pub fn operation(operation: &ClusterOperation) -> Value {
    let mut value = json!({
        "kind": operation.kind,
        "description": operation.description,
        "state": operation.state.name(),
        "step": operation.step,
        "message": operation.message,
        "reason": operation.reason,
        "started_unix_ms": operation.started_unix_ms,
        "ended_unix_ms": operation.ended_unix_ms,
    });
    // Adding a node leaves no record, and has no id.
    if operation.id != 0 {
        value["id"] = operation.id.into();
    }
    value
}

/// Whether the balancer is on.
pub fn balancer(on: bool) -> Value {
    json!({ "enabled": on })
}

/// Ranges of slots.
pub fn slots(slots: &[SlotRange]) -> Value {
    let range = |range: &SlotRange| json!({ "start": range.start, "end": range.end });
    slots.iter().map(range).collect::<Vec<_>>().into()
}

/// A plugin's name.
pub fn plugin(plugin: &PluginInfo) -> Value {
    json!({ "name": plugin.name, "version": plugin.version, "sha256": plugin.sha256 })
}

pub fn join_token(node: &str, token: &raft_kv_client::JoinToken) -> Value {
    json!({
        "node_id": node,
        "token": token.secret,
        "valid_for_ms": token.valid_for.as_millis() as u64,
        "replaces_member": token.replaces_member,
    })
}
