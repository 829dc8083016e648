//! Requests to activate a plugin, and their dry runs.

use std::collections::BTreeSet;

use raft_kv_controller::Call;
use raft_kv_proto::v1::{ChangedRow, SwitchTrial};
use serde::Serialize;

use super::AdminFront;
use crate::{
    meta::{Activation, Canary, Request},
    service::{ServiceError, router::AdminCall},
    storage::{PluginId, ShardDescriptor},
};

/// How long a canary is watched unless the request says otherwise.
const DEFAULT_CANARY_MS: u64 = 10_000;

/// The canary that a request names: none if `shard` is empty. A `watch_ms` of 0 is the default.
pub fn canary_of(shard: String, watch_ms: u64) -> Option<Canary> {
    let watch_ms = if watch_ms == 0 { DEFAULT_CANARY_MS } else { watch_ms };
    (!shard.is_empty()).then_some(Canary { shard, watch_ms })
}

/// The dry-run result of an activation on one shard.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct ShardTrial {
    /// The shard.
    pub shard_id: String,
    /// Why it would be refused; empty if it would not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub refusal: String,
    /// Slots with data that `migrate` was asked to carry over.
    pub slots: u64,
    /// Rows it wrote.
    pub rows: u64,
    /// Bytes of keys and values it wrote.
    pub bytes: u64,
    /// Fuel it used.
    pub fuel: u64,
    /// Microseconds it took.
    pub micros: u64,
    /// The first rows that it changed, at most 3.
    pub samples: Vec<RowSample>,
}

/// A row that a migration would change. Bytes outside printable ASCII are escaped, and `…` marks a cut.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct RowSample {
    /// The row's slot.
    pub slot: u32,
    /// Its key.
    pub key: String,
    /// Its value before; null if the row is new.
    pub before: Option<String>,
    /// Its value afterwards; null if the row is removed.
    pub after: Option<String>,
}

impl AdminFront {
    /// Uploads an activation's plugin, if it is a shipped one that the cluster does not know yet.
    pub(super) async fn prepare_activation(
        &self,
        call: &AdminCall<'_>,
        activation: &Activation,
    ) -> Result<(), ServiceError> {
        let Some(shipped) = self.plugins.shipped_only(&activation.plugin, &activation.version)
        else {
            return Ok(());
        };
        self.catch_up_briefly().await;
        self.rehearse(Request::ActivatePlugin(activation.clone()), Some(shipped))?;
        self.upload_once(call, shipped, (!activation.force).then(|| activation.allowance())).await
    }

    /// The plugin of a dry run. A shipped one is uploaded, because the shards' leaders have to run it.
    async fn plugin_to_try(
        &self,
        name: &str,
        version: &str,
        shards: &[&ShardDescriptor],
    ) -> Result<PluginId, ServiceError> {
        let Some(shipped) = self.plugins.shipped_only(name, version) else {
            return Ok(self.meta.copy().plugin_named(name, version)?.0);
        };
        self.plugins.upload_shipped(shipped, None).await?;
        let mut nodes: BTreeSet<&str> =
            shards.iter().flat_map(|shard| shard.nodes.values()).map(String::as_str).collect();
        nodes.retain(|node| self.routing.is_reachable(node));
        self.plugins.await_plugin(name, version, &Vec::from_iter(nodes)).await
    }

    /// Dry-runs an activation on each shard's current state.
    ///
    /// # Errors
    /// If there is no such plugin, or no such shard in the keyspace.
    pub async fn try_activation(
        &self,
        activation: Activation,
    ) -> Result<Vec<ShardTrial>, ServiceError> {
        let Activation { keyspace, plugin, version, shards, canary, config, .. } = &activation;
        Request::ActivatePlugin(activation.clone()).check_level(self.meta.level())?;
        let copy = self.meta.copy().clone();
        let canary = canary.iter().map(|canary| &canary.shard);
        for name in shards.iter().chain(canary.filter(|name| copy.shard_named(name).is_ok())) {
            copy.shard_in(*keyspace, name)?;
        }
        activation.check_limits()?;
        let shards: Vec<&ShardDescriptor> = copy.shards_among(*keyspace, shards).collect();
        let plugin = self.plugin_to_try(plugin, version, &shards).await?;
        let (allowance, force) = (activation.allowance(), activation.force);
        let mut trials = Vec::new();
        for shard in shards {
            let config = config.as_ref().unwrap_or(&shard.config).clone();
            let tried = self
                .agent
                .try_switch(shard, Call::try_switch(shard.group, &plugin, allowance, config, force))
                .await?;
            let SwitchTrial { refusal, slots, rows, bytes, fuel, micros, samples } = tried;
            let row =
                |ChangedRow { slot, key, before, after }| RowSample { slot, key, before, after };
            let samples = samples.into_iter().map(row).collect();
            let shard_id = shard.name.clone();
            trials.push(ShardTrial {
                shard_id,
                refusal,
                slots,
                rows,
                bytes,
                fuel,
                micros,
                samples,
            });
        }
        Ok(trials)
    }
}
