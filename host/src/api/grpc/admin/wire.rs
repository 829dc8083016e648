//! The admin messages whose shape differs from the service's. All other views convert with `From`.

use raft_kv_proto::v1;

use crate::service::{
    Activation, PluginView, RebuildPreview, ShardTrial, canary_of, current_keyspace,
};

pub(super) fn preview(preview: RebuildPreview) -> v1::RebuildShardResponse {
    v1::RebuildShardResponse {
        operation: None,
        replicas: preview.replicas.into_iter().map(Into::into).collect(),
        may_be_lost: preview.may_be_lost,
    }
}

pub(super) fn plugin_list(plugins: Vec<PluginView>) -> v1::ListPluginsResponse {
    let manifest =
        |plugin: &PluginView| Some((plugin.sha256.clone(), plugin.manifest.clone()?.into()));
    let manifests = plugins.iter().filter_map(manifest).collect();
    v1::ListPluginsResponse { plugins: plugins.into_iter().map(Into::into).collect(), manifests }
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
