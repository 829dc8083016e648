//! The admin messages whose shape differs from the service's. All other views convert with `From`.

use raft_kv_proto::{message, v1};
use raft_kv_service::{
    Activation, DryRun, PluginView, RebuildPreview, ShardTrial, canary_of, current_keyspace,
};
use raft_kv_topology::meta::RollBackRequest;

pub(super) fn preview(preview: RebuildPreview) -> v1::RebuildShardResponse {
    message!(v1::RebuildShardResponse {
        operation: None,
        replicas: preview.replicas.into_iter().map(Into::into).collect(),
        may_be_lost: preview.may_be_lost,
    })
}

pub(super) fn plugin_list(plugins: Vec<PluginView>) -> v1::ListPluginsResponse {
    let manifest =
        |plugin: &PluginView| Some((plugin.sha256.clone(), plugin.manifest.clone()?.into()));
    let manifests = plugins.iter().filter_map(manifest).collect();
    message!(v1::ListPluginsResponse {
        plugins: plugins.into_iter().map(Into::into).collect(),
        manifests
    })
}

/// Whether a request keeps the fuel, and the memory.
pub(super) fn kept_limits(request: &v1::ActivatePluginRequest) -> (bool, bool) {
    // The restore of an older client repeats its request until the shards have exactly these limits.
    let is_restore = request.force && !request.shards.is_empty();
    let keeps = |limit: u64, default: Option<bool>| limit == 0 && !default.unwrap_or(is_restore);
    (keeps(request.fuel, request.default_fuel), keeps(request.memory_bytes, request.default_memory))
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
        keyspace: current_keyspace(),
        config: request.config,
        ..Activation::default()
    }
}

pub(super) fn rollback(request: v1::RollBackPluginRequest) -> RollBackRequest {
    let v1::RollBackPluginRequest { name, shards, force, .. } = request;
    RollBackRequest { keyspace: current_keyspace(), plugin: name, shards, force }
}

pub(super) fn dry_run(DryRun { trials, breaks, .. }: DryRun) -> v1::PluginResponse {
    let mut response = message!(v1::PluginResponse { breaks });
    for trial in trials {
        let ShardTrial { shard_id: shard, refusal, slots, rows, bytes, fuel, micros, .. } = trial;
        let ShardTrial { samples, breaks, checked_rows, complete, .. } = trial;
        response.checks.push(message!(v1::ShardCheck {
            shard: shard.clone(),
            breaks,
            checked_rows,
            complete,
        }));
        response.samples.extend(samples.into_iter().map(|row| {
            message!(v1::RowSample {
                shard: shard.clone(),
                slot: row.slot,
                key: row.key,
                before: row.before,
                after: row.after,
            })
        }));
        response.trials.push(message!(v1::ShardTrial {
            shard,
            refusal,
            slots,
            rows,
            bytes,
            fuel,
            micros
        }));
    }
    response
}

pub(super) fn switch_preview(mut tried: DryRun) -> v1::SwitchPreview {
    let mut preview = v1::SwitchPreview::default();
    for found in tried.findings.drain(..) {
        let mut finding = v1::SwitchFinding::default();
        (finding.kind, finding.text) = (found.kind, found.text);
        preview.findings.push(finding);
    }
    preview.dry_run = Some(dry_run(tried));
    preview
}
