//! The cluster's time, and the time that a shard's sessions go by.

use super::{Routing, ShardRoute};

impl Routing {
    /// The cluster's time, in milliseconds since 1970. A node's own wall clock may be
    /// wrong: nothing that is done for a request goes by it.
    pub fn unix_ms(&self) -> u64 {
        self.raft.unix_ms()
    }

    /// The same if a majority of the nodes agrees on it. A node that was just started knows its own clock
    /// only, and must not mislead clients.
    pub fn agreed_unix_ms(&self) -> Option<u64> {
        self.raft.clock_status().has_majority.then(|| self.unix_ms())
    }

    /// The time by which a shard's writes are judged that are to take effect once, as far as
    /// this node knows: the cluster's, unless the shard or its sessions are ahead of that.
    pub fn time_of(&self, route: &ShardRoute) -> u64 {
        let of_cluster = self.unix_ms().saturating_add(route.session_ahead_ms);
        of_cluster.max(self.own_time_of(route).unwrap_or(0))
    }

    /// The same by the last entry that this node's replica has applied, if it has one.
    pub(in crate::service) fn own_time_of(&self, route: &ShardRoute) -> Option<u64> {
        let shard = self.machine.shard(route.group)?;
        Some(shard.applied().time_ms.saturating_add(route.session_ahead_ms))
    }
}
