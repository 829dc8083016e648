//! The cluster's time, and a shard's session time.

use super::{Routing, ShardRoute};

impl Routing {
    /// The cluster's time in Unix milliseconds. Requests use it instead of the local wall clock,
    /// which may be wrong.
    pub fn unix_ms(&self) -> u64 {
        self.raft.unix_ms()
    }

    /// The cluster's time, if a majority of nodes agrees on it. A freshly started node knows only
    /// its own clock, and must not mislead clients.
    pub fn agreed_unix_ms(&self) -> Option<u64> {
        self.raft.clock_status().has_majority.then(|| self.unix_ms())
    }

    /// This node's estimate of a shard's session time, against which retryable writes expire. It is
    /// the cluster's time unless the shard or its sessions are ahead.
    pub fn time_of(&self, route: &ShardRoute) -> u64 {
        let of_cluster = self.unix_ms().saturating_add(route.session_ahead_ms);
        of_cluster.max(self.own_time_of(route).unwrap_or(0))
    }

    /// The session time at the local replica's last applied entry, if there is a replica.
    pub(crate) fn own_time_of(&self, route: &ShardRoute) -> Option<u64> {
        let shard = self.machine.shard(route.group).filter(|_| !self.network.is_down())?;
        Some(shard.applied().time_ms.saturating_add(route.session_ahead_ms))
    }
}
