//! Which node leads a shard, and which nodes and replicas can be asked.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use raft_kv_peer::BAD_DISK;
use raft_kv_storage::node_number;
use raft_lite::{GroupId, GroupStatus, NodeId, RequestError, Transport};

use super::{Routing, ShardRoute};
use crate::ServiceError;

impl ShardRoute {
    /// Drops the hint after a failed call. A node that does not answer never names its successor.
    pub(crate) fn forget_leader(&self) {
        self.hint.store(0, Ordering::Relaxed);
    }
}

impl Routing {
    /// The node that leads a shard, as far as known here.
    pub fn leader_of(&self, route: &ShardRoute) -> Option<NodeId> {
        let known = self.raft.leader(route.group);
        let is_here = known.is_some() || self.machine.shard(route.group).is_some();
        if is_here && !self.is_halted(route) && !self.network.is_down() {
            return known;
        }
        // The hint may predate a move of the shard or the loss of its node. This node is not its own peer.
        let heard = NodeId(route.hint.load(Ordering::Relaxed));
        Some(heard).filter(|node| route.nodes.contains(node) && self.network.is_connected(*node))
    }

    /// Whether this node has a replica of a shard that works and knows no leader.
    pub(crate) fn is_leaderless(&self, route: &ShardRoute) -> bool {
        let has_none = |status: GroupStatus| status.leader.is_none() && status.halted.is_none();
        // The whole status is too costly for every proposal.
        self.raft.leader(route.group).is_none()
            && !self.network.is_down()
            && self.raft.status(route.group).is_some_and(has_none)
    }

    /// Records the node that accepted a request as the shard's leader.
    pub(crate) fn note_leader(&self, route: &ShardRoute, node: Option<NodeId>) {
        if let Some(node) = node
            && route.hint.load(Ordering::Relaxed) != node.0
        {
            route.hint.store(node.0, Ordering::Relaxed);
        }
    }

    /// Another node with a replica, if this one has no working replica. It may know the leader.
    pub(crate) fn anybody(&self, route: &ShardRoute) -> Option<NodeId> {
        match self.has_replica(route.group) {
            true => None,
            false => self.network.any_of(route.nodes.iter().copied()),
        }
    }

    /// Whether this node has a replica of a group that works and is not avoided. Otherwise requests go to other nodes.
    pub(crate) fn has_replica(&self, group: GroupId) -> bool {
        self.has_working_replica(group) && !self.leaves_to_leader(group)
    }

    /// A replica that is quarantined, waits for a module or is on a node that is down does not work.
    pub(crate) fn has_working_replica(&self, group: GroupId) -> bool {
        self.machine.shard(group).is_some()
            && !self.raft.is_halted_or_parked(group)
            && !self.network.is_down()
    }

    /// Whether requests for a shard are for other nodes to answer.
    pub(crate) fn is_elsewhere(&self, route: &ShardRoute) -> bool {
        !self.has_replica(route.group) && route.nodes.iter().any(|node| *node != self.info.number)
    }

    /// Whether the local replica is halted and all others are in `unable`, so retrying is
    /// pointless.
    pub(crate) fn is_lost(&self, route: &ShardRoute, unable: &BTreeSet<NodeId>) -> bool {
        let is_unable = |node: &NodeId| *node == self.info.number || unable.contains(node);
        self.is_halted(route) && route.nodes.iter().all(is_unable)
    }

    /// Whether this node's replica has stopped for good.
    pub(crate) fn is_halted(&self, route: &ShardRoute) -> bool {
        self.raft.is_halted(route.group)
    }

    pub(crate) fn request_error(&self, error: RequestError, route: &ShardRoute) -> ServiceError {
        let node = match &error {
            RequestError::NotLeader { leader: Some(node) } | RequestError::DiskFull { node } => {
                self.node_at(*node)
            }
            _ => None,
        };
        let mut error = ServiceError::of_request(error, &route.name, node);
        if let ServiceError::NotLeader { leader: None, lost_majority, .. } = &mut error {
            *lost_majority = self.lost_majority(route.group);
        }
        error
    }

    /// The end of an error's message if most voters of a group are out of reach; otherwise empty.
    pub(crate) fn lost_majority(&self, group: GroupId) -> String {
        match self.missing_votes(group) {
            missing if missing.is_empty() => missing,
            missing => format!("; the shard's majority is lost{missing}"),
        }
    }

    /// Id and address of a node.
    pub(crate) fn node_at(&self, node: NodeId) -> Option<(String, String)> {
        if node == self.info.number {
            return Some((self.info.node_id.clone(), self.info.address.clone()));
        }
        self.network.peer(node).map(|peer| (peer.node_id, peer.address))
    }

    /// Whether a node is this one or connected to it, and not down.
    pub(crate) fn is_reachable(&self, node: &str) -> bool {
        self.is_up(node_number(node))
    }

    pub(super) fn is_up(&self, number: NodeId) -> bool {
        match number == self.info.number {
            true => !self.network.is_down(),
            false => self.network.is_connected(number),
        }
    }

    /// Whether this node leads a group. One whose disk hangs never learns that it was replaced.
    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.raft.leads(group) && !self.network.is_down()
    }

    /// Whether this node's Raft threads are stalled. Other nodes may still serve its shards.
    pub fn stands_still(&self) -> bool {
        self.network.stands_still()
    }

    /// Which members of a group are missing, and why, if that leaves no majority: `: node2
    /// (…), node3 (…)`.
    pub(crate) fn missing_votes(&self, group: GroupId) -> String {
        let own = self.machine.shard(group).map(|shard| shard.record().shard.clone());
        let known = self.meta.copy().shards.get(&group).cloned();
        let newest = known.into_iter().chain(own).max_by_key(|record| record.epoch);
        let lacking = newest.filter(|it| !it.membership.has_majority_on(|node| self.is_up(node)));
        let Some(record) = lacking else { return String::new() };
        let voters: BTreeSet<String> =
            record.membership.halves().flat_map(|half| record.node_ids(half)).collect();
        let others = voters.iter().filter(|node| **node != self.info.node_id);
        let is_out = self.network.is_down() && voters.contains(&self.info.node_id);
        let missing: Vec<String> = others
            .filter_map(|node| Some(format!("{node} ({})", self.network.trouble_with(node)?)))
            .chain(is_out.then(|| format!("{} ({BAD_DISK})", self.info.node_id)))
            .collect();
        format!(": missing are {}", missing.join(", "))
    }
}
