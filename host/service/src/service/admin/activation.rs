//! Requests to activate a plugin, and their dry runs.

use raft_kv_proto::v1::SwitchTrial;
use serde::Serialize;

use super::AdminFront;
use crate::{
    meta::{self, Canary},
    service::ServiceError,
};

/// How long a canary is watched unless the request says otherwise.
const DEFAULT_CANARY_MS: u64 = 10_000;

/// What an activation is asked for.
#[derive(Clone, Debug, Default)]
pub struct Activation {
    /// What the plugin calls itself.
    pub name: String,
    /// Its version.
    pub version: String,
    /// Names of the shards; none for all.
    pub shards: Vec<String>,
    /// The shard that is to run it first, and alone for a while.
    pub canary: String,
    /// For how long, in milliseconds; 0 for the default.
    pub canary_ms: u64,
    /// Fuel for each command; 0 for the default.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 for the default.
    pub memory_bytes: u64,
    /// Even if shards have data of another plugin that nobody carries over.
    pub force: bool,
}

impl Activation {
    /// The terms that meta keeps, with the default for the canary's time.
    pub(super) fn terms(self) -> meta::Activation {
        let Activation { name, version, shards, canary, canary_ms, fuel, memory_bytes, force } =
            self;
        let watch_ms = if canary_ms == 0 { DEFAULT_CANARY_MS } else { canary_ms };
        let canary = (!canary.is_empty()).then_some(Canary { shard: canary, watch_ms });
        meta::Activation { plugin: name, version, shards, canary, fuel, memory_bytes, force }
    }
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
        let (plugin, _) = copy.plugin_named(&activation.name, &activation.version)?;
        for name in &activation.shards {
            copy.shard_named(name)?;
        }
        let terms = activation.terms();
        terms.check_limits()?;
        let (allowance, force) = (terms.allowance(), terms.force);
        let mut trials = Vec::new();
        for shard in copy.shards_of(&terms.shards) {
            let tried = self.agent.try_switch(shard, &plugin, allowance, force).await?;
            let SwitchTrial { refusal, slots, rows, bytes, fuel, micros } = tried;
            let shard_id = shard.name.clone();
            trials.push(ShardTrial { shard_id, refusal, slots, rows, bytes, fuel, micros });
        }
        Ok(trials)
    }
}
