//! Requests to activate, roll back or delete a plugin's version: their defaults and their checks.

mod deletion;
mod dry_run;
mod tenant_limits;

use std::{sync::Arc, time::Duration};

use raft_kv_engine::limits_of;
use raft_kv_topology::meta::{Activation, Canary, Request};

use super::shipped::{rehearse, upload_once};
use crate::{PluginKeeper, ServiceError, agent::Orders, meta_client::AdminCall, part::part};

pub use dry_run::{DryRun, ShardTrial};
pub use tenant_limits::TenantLimits;

/// How long a canary is watched unless the request says otherwise.
const DEFAULT_CANARY_MS: u64 = 10_000;

/// The canary that a request names: none if `shard` is empty. A `watch_ms` of 0 is the default.
pub fn canary_of(shard: String, watch_ms: u64) -> Option<Canary> {
    let watch_ms = if watch_ms == 0 { DEFAULT_CANARY_MS } else { watch_ms };
    (!shard.is_empty()).then_some(Canary { shard, watch_ms })
}

/// The options of an activation or a rollback that the node applies before the operation begins.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SwitchOptions {
    /// Whether the shards' fuel replaces the activation's.
    pub keeps_fuel: bool,
    /// The same for memory.
    pub keeps_memory: bool,
    /// Whether an activation goes on despite breaking changes. A rollback always does.
    pub allow_breaking: bool,
    /// The time for which a dry run goes on checking rows.
    pub within: Duration,
}

impl SwitchOptions {
    /// The options of a switch that keeps no limits, and allows no breaking change.
    pub fn new(within: Duration) -> Self {
        SwitchOptions { within, ..Self::default() }
    }
}

part! {
    /// Handles operators' requests about the versions of plugins.
    pub struct SwitchFront {
        uses machine, meta, routing, meta_client;
        takes orders: Arc<Orders>, plugins: Arc<PluginKeeper>, tenant_limits: TenantLimits;
    }
}

impl SwitchFront {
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
        self.meta_client.catch_up_briefly().await;
        rehearse(
            &self.meta,
            &self.routing,
            Request::ActivatePlugin(activation.clone()),
            Some(shipped),
        )?;
        upload_once(
            &self.plugins,
            call,
            shipped,
            (!activation.force).then(|| activation.allowance()),
            None,
        )
        .await
    }

    /// An operation has one set of limits, so a kept limit becomes the highest among its shards.
    pub(super) async fn keep_limits(&self, activation: &mut Activation, options: SwitchOptions) {
        if !options.keeps_fuel && !options.keeps_memory {
            return;
        }
        self.meta_client.catch_up_briefly().await;
        let copy = self.meta.copy().clone();
        let shards = copy.shards_among(activation.keyspace, &activation.shards);
        let all = Vec::from_iter(shards.map(|shard| shard.allowance));
        let usual = copy.keyspace(activation.keyspace).unwrap_or_default().allowance;
        if options.keeps_fuel {
            let most = all.iter().max_by_key(|own| limits_of(**own).fuel_per_command);
            activation.fuel = most.unwrap_or(&usual).fuel;
        }
        if options.keeps_memory {
            let most = all.iter().max_by_key(|own| limits_of(**own).memory_bytes);
            activation.memory_bytes = most.unwrap_or(&usual).memory_bytes;
        }
    }
}
