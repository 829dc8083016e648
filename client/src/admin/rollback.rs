//! The options of a plugin's rollback.

use raft_kv_proto::{message, v1};

/// Switches shards back to the plugin that they ran before the last activation, also if that breaks
/// something. [`Admin::preview_rollback`](super::Admin::preview_rollback) lists the breaks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rollback {
    /// The name of the plugin that the shards run now.
    pub name: String,
    /// The shards; none for all of the client's keyspace that run it.
    pub shards: Vec<String>,
    /// Whether to roll back even if shards have data that is not migrated.
    pub force: bool,
}

impl Rollback {
    /// The rollback of a plugin on all shards that run it.
    pub fn new(name: impl Into<String>) -> Self {
        Rollback { name: name.into(), ..Self::default() }
    }

    /// Limits the rollback to these shards.
    #[must_use]
    pub fn shards(mut self, shards: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.shards = shards.into_iter().map(Into::into).collect();
        self
    }

    /// Rolls back even if shards have data that is not migrated.
    #[must_use]
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    pub(super) fn request(self, timeout_ms: u64, request_id: u64) -> v1::RollBackPluginRequest {
        let Rollback { name, shards, force } = self;
        message!(v1::RollBackPluginRequest { name, shards, timeout_ms, request_id, force })
    }
}
