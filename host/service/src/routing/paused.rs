//! Tells callers that a keyspace is paused. The shards enforce the pause by their own records.

use raft_kv_topology::KeyspaceId;

use super::RoutingTable;

impl RoutingTable {
    /// Why a keyspace's timers and messages wait, and how to end that. None unless it is paused.
    pub(crate) fn pause_notice(&self, id: KeyspaceId) -> Option<String> {
        let name = &self.keyspace(id).ok()?.name;
        let is_paused = self.shards_of(id).any(|route| route.is_paused);
        is_paused.then(|| format!("keyspace {name} is {}", Self::paused(name)))
    }

    /// The end of a sentence whose subject is a paused keyspace.
    pub(crate) fn paused(name: &str) -> String {
        format!(
            "paused since a restore: its timers, workflows, messages and outside calls wait for \
             `raft-kv-client keyspace resume {name}`"
        )
    }
}
