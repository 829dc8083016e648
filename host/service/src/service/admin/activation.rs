//! Requests to activate a plugin, and their dry runs.

use raft_kv_proto::v1::{ChangedRow, SwitchTrial};
use serde::Serialize;

use super::AdminFront;
use crate::{
    meta::{Activation, Canary},
    service::ServiceError,
};

/// How long a canary is watched unless the request says otherwise.
const DEFAULT_CANARY_MS: u64 = 10_000;

/// The canary that a request names: none if `shard` is empty. A `watch_ms` of 0 is the default.
pub fn canary_of(shard: String, watch_ms: u64) -> Option<Canary> {
    let watch_ms = if watch_ms == 0 { DEFAULT_CANARY_MS } else { watch_ms };
    (!shard.is_empty()).then_some(Canary { shard, watch_ms })
}

/// What switching a shard would do.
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
    /// What an activation would do to each shard, tried on its present state.
    ///
    /// # Errors
    /// If there is no such plugin or shard.
    pub async fn try_activation(
        &self,
        activation: Activation,
    ) -> Result<Vec<ShardTrial>, ServiceError> {
        let copy = self.meta.copy().clone();
        let (plugin, _) = copy.plugin_named(&activation.plugin, &activation.version)?;
        for name in &activation.shards {
            copy.shard_named(name)?;
        }
        activation.check_limits()?;
        let (allowance, force) = (activation.allowance(), activation.force);
        let mut trials = Vec::new();
        for shard in copy.shards_of(&activation.shards) {
            let tried = self.agent.try_switch(shard, &plugin, allowance, force).await?;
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
