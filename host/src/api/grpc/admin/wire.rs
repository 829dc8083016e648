//! What the service tells of nodes, shards and operations, as messages.

use raft_kv_proto::v1;

use crate::service::{
    Activation, ActiveShard, ClusterView, FailedReplica, LevelView, MemberStatus, NodeStatus,
    NodeView, OperationView, Plugin, PluginView, RebuildPreview, ReplicaView, ShardStatus,
    ShardTrial, ShardView, Slots, canary_of,
};

pub(super) fn status(status: NodeStatus) -> v1::StatusResponse {
    v1::StatusResponse {
        node_id: status.node_id,
        cluster_id: status.cluster_id,
        address: status.address,
        version: status.version.to_owned(),
        feature_level: status.feature_level,
        uptime_seconds: status.uptime_seconds,
        slots: status.slots,
        disk_usage_bytes: status.disk_usage_bytes,
        shards: status.shards.into_iter().map(shard_status).collect(),
        nodes: status.nodes.into_iter().map(member).collect(),
        clock: Some(v1::ClockStatus {
            ahead_ms: status.clock.ahead_ms,
            has_majority: status.clock.has_majority,
            is_off: status.clock.is_off,
            is_slow: status.clock.is_slow,
        }),
    }
}

fn member(node: MemberStatus) -> v1::NodeInfo {
    let MemberStatus { node_id, address, connected } = node;
    v1::NodeInfo { node_id, address, connected }
}

fn shard_status(shard: ShardStatus) -> v1::ShardStatus {
    v1::ShardStatus {
        slots: slots(&shard.slots),
        name: shard.name,
        group: shard.group,
        leader: shard.leader,
        role: shard.role.to_owned(),
        term: shard.term,
        commit_index: shard.commit_index,
        applied_index: shard.applied_index,
        epoch: shard.epoch,
        replicas: shard.replicas,
        learners: shard.learners,
        plugin: Some(plugin(shard.plugin)),
        state_hash: shard.state_hash,
        reason: shard.reason.unwrap_or_default(),
        time_ahead_ms: shard.time_ahead_ms,
        time_behind_ms: shard.time_behind_ms,
        generation: shard.generation,
    }
}

pub(super) fn cluster(view: ClusterView) -> v1::ClusterResponse {
    v1::ClusterResponse {
        cluster_id: view.cluster_id,
        version: view.version,
        slots: view.slots,
        unowned_slots: slots(&view.unowned_slots),
        balancer: view.balancer,
        level: Some(level(view.level)),
        nodes: view.nodes.into_iter().map(node).collect(),
        shards: view.shards.into_iter().map(shard).collect(),
        operations: view.operations.into_iter().map(operation).collect(),
    }
}

pub(super) fn level(view: LevelView) -> v1::LevelStatus {
    let LevelView { level, newest_level, held, waiting_for } = view;
    v1::LevelStatus { level, newest_level, held, waiting_for }
}

fn node(node: NodeView) -> v1::ClusterNode {
    v1::ClusterNode {
        node_id: node.node_id,
        address: node.address,
        state: node.state.to_owned(),
        draining: node.draining,
        catching_up: node.catching_up,
        meta: node.meta,
        replicas: node.replicas,
        leaders: node.leaders,
        disk_usage_bytes: node.disk_usage_bytes,
        disk_free_bytes: node.disk_free_bytes,
        version: node.version,
    }
}

fn shard(shard: ShardView) -> v1::ClusterShard {
    v1::ClusterShard {
        shard_id: shard.shard_id,
        group: shard.group,
        slots: slots(&shard.slots),
        epoch: shard.epoch,
        leader: shard.leader.unwrap_or_default(),
        replicas: shard.replicas,
        learners: shard.learners,
        state: shard.state.to_owned(),
        reason: shard.reason.unwrap_or_default(),
        bytes: shard.bytes,
        applied_index: shard.applied_index,
        plugin: Some(plugin(shard.plugin)),
        operation: shard.operation.unwrap_or_default(),
        failed: shard.failed.into_iter().map(failed).collect(),
    }
}

fn failed(replica: FailedReplica) -> v1::FailedReplica {
    let FailedReplica { node_id, reason, rebuilds, next_rebuild_unix_ms } = replica;
    v1::FailedReplica { node_id, reason, rebuilds, next_rebuild_unix_ms }
}

pub(super) fn preview(preview: RebuildPreview) -> v1::RebuildShardResponse {
    let replica = |replica: ReplicaView| v1::ShardReplica {
        node_id: replica.node_id,
        state: replica.state.to_owned(),
        reason: replica.reason.unwrap_or_default(),
        applied_index: replica.applied_index,
        commit_index: replica.commit_index,
        last_index: replica.last_index,
        state_hash: replica.state_hash,
    };
    v1::RebuildShardResponse {
        operation: None,
        replicas: preview.replicas.into_iter().map(replica).collect(),
        may_be_lost: preview.may_be_lost,
    }
}

pub(super) fn operation(operation: OperationView) -> v1::ClusterOperation {
    v1::ClusterOperation {
        id: operation.id,
        kind: operation.kind,
        description: operation.description,
        state: operation.state,
        step: operation.step,
        message: operation.message,
        reason: operation.reason,
        started_unix_ms: operation.started_unix_ms,
        ended_unix_ms: operation.ended_unix_ms.unwrap_or_default(),
    }
}

fn slots(slots: &[Slots]) -> Vec<v1::SlotRange> {
    let range = |slots: &Slots| v1::SlotRange { start: slots.start, end: slots.end };
    slots.iter().map(range).collect()
}

pub(super) fn plugin_list(plugins: Vec<PluginView>) -> v1::ListPluginsResponse {
    let manifest = |plugin: &PluginView| {
        let known = plugin.manifest.clone()?;
        let manifest = v1::PluginManifest {
            layout: known.layout,
            takes_over: known.takes_over,
            reuses_instances: known.reuses_instances,
        };
        Some((plugin.sha256.clone(), manifest))
    };
    let manifests = plugins.iter().filter_map(manifest).collect();
    v1::ListPluginsResponse { plugins: plugins.into_iter().map(plugin_view).collect(), manifests }
}

fn plugin_view(plugin: PluginView) -> v1::PluginView {
    let active = |shard: ActiveShard| v1::ActiveShard {
        shard: shard.shard_id,
        index: shard.index,
        fuel: shard.fuel,
        memory_bytes: shard.memory_bytes,
        fresh_instances: shard.fresh_instances,
    };
    v1::PluginView {
        name: plugin.name,
        version: plugin.version,
        sha256: plugin.sha256,
        source_hash: plugin.source_hash,
        bytes: plugin.bytes,
        migrates: plugin.migrates,
        uploaded_unix_ms: plugin.uploaded_unix_ms,
        nodes: plugin.nodes,
        refusals: plugin.refusals.into_iter().collect(),
        active: plugin.active.into_iter().map(active).collect(),
        previous: plugin.previous,
    }
}

pub(super) fn activation(request: v1::ActivatePluginRequest) -> Activation {
    Activation {
        plugin: request.name,
        version: request.version,
        shards: request.shards,
        canary: canary_of(request.canary, request.canary_ms),
        fuel: request.fuel,
        memory_bytes: request.memory_bytes,
        force: request.force,
    }
}

pub(super) fn dry_run(trials: Vec<ShardTrial>) -> v1::PluginResponse {
    let mut response = v1::PluginResponse::default();
    for trial in trials {
        let ShardTrial { shard_id: shard, refusal, slots, rows, bytes, fuel, micros, samples } =
            trial;
        response.samples.extend(samples.into_iter().map(|row| v1::RowSample {
            shard: shard.clone(),
            slot: row.slot,
            key: row.key,
            before: row.before,
            after: row.after,
        }));
        response.trials.push(v1::ShardTrial { shard, refusal, slots, rows, bytes, fuel, micros });
    }
    response
}

pub(super) fn plugin(plugin: Plugin) -> v1::PluginInfo {
    let Plugin { name, version, sha256 } = plugin;
    v1::PluginInfo { name, version, sha256 }
}
