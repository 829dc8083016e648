//! The replicas on this node that lag, so that their leaders answer their reads.

use std::{collections::BTreeSet, time::Duration};

use raft_lite::{GroupId, Transport};

use super::Routing;

impl Routing {
    /// A replica that is behind its leader for this long lags.
    pub(crate) fn lag_patience(&self) -> Duration {
        Duration::from_millis(self.network.election_timeout_ms())
    }

    /// How far this node's replica is behind its leader, if it lags now.
    pub(crate) fn lag_of(&self, group: GroupId) -> Option<Duration> {
        Some(self.raft.lag(group)).filter(|lag| *lag >= self.lag_patience())
    }

    pub(crate) fn avoid_replicas(&self, groups: BTreeSet<GroupId>) {
        *self.avoided.write() = groups;
    }

    /// Whether this node's replica is avoided, and its leader can answer in its place.
    pub(crate) fn leaves_to_leader(&self, group: GroupId) -> bool {
        let is_heard = |node| self.network.is_connected(node) && !self.raft.is_silent(node);
        self.avoided.read().contains(&group) && self.raft.leader(group).is_some_and(is_heard)
    }
}
