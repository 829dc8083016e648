//! The facts that a protocol front outside this crate reports to its clients.

use raft_kv_storage::node_number;
use raft_lite::{GroupStatus, NodeId};

use super::{KeyspaceRoute, Routing, ShardRoute};

/// A node of the cluster.
#[derive(Clone, Debug)]
pub struct ClusterMember {
    /// The number that Raft knows it by.
    pub number: NodeId,
    pub node_id: String,
    /// Where it is reached: `host:port`.
    pub address: String,
}

impl Routing {
    /// All nodes, as far as this one knows.
    pub fn members(&self) -> Vec<ClusterMember> {
        let copy = self.meta.copy();
        let members = copy.nodes.iter().map(|(id, node)| ClusterMember {
            number: node_number(id),
            node_id: id.clone(),
            address: node.address.clone(),
        });
        members.collect()
    }

    /// The number that Raft knows this node by.
    pub fn node_number(&self) -> NodeId {
        self.info.number
    }

    /// The Raft term and the applied index of this node's replica, if it has one.
    pub fn term_and_index(&self, route: &ShardRoute) -> Option<(u64, u64)> {
        self.raft.status(route.group).map(|status| (status.term.0, status.applied.0))
    }

    /// The state of this node's replica, if it has one.
    pub fn replica_status(&self, route: &ShardRoute) -> Option<GroupStatus> {
        self.raft.status(route.group)
    }

    /// The size of this node's replica as the byte quota counts it, once it has been counted.
    pub fn replica_bytes(&self, route: &ShardRoute) -> Option<u64> {
        let has_quota = self.table().keyspace(route.keyspace).ok()?.max_bytes().is_some();
        let shard = self.machine.shard(route.group)?;
        self.machine.data_bytes(&shard, has_quota)
    }

    /// Whether this node has a replica, and refuses new data because its disk is nearly full.
    pub fn is_on_full_disk(&self, route: &ShardRoute) -> bool {
        self.metrics.disks().is_nearly_full && self.has_working_replica(route.group)
    }

    /// Whether this node is connected to most of a shard's voters, counting itself. It allocates nothing while
    /// all are connected.
    pub fn reaches_majority(&self, route: &ShardRoute) -> bool {
        route.nodes.iter().all(|node| self.is_up(*node))
            || self.missing_votes(route.group).is_empty()
    }

    /// Whether this node's replica knows a leader. A node without a working replica sees no elections, and
    /// assumes one while it reaches a majority.
    pub fn has_leader(&self, route: &ShardRoute) -> bool {
        match self.is_elsewhere(route) {
            true => self.reaches_majority(route),
            false => self.leader_of(route).is_some(),
        }
    }

    /// For each other node with a replica, the Raft messages of all shards to it that were dropped.
    pub fn dropped_messages(&self, route: &ShardRoute) -> Vec<(NodeId, u64)> {
        let peers = self.network.peers().into_iter();
        let dropped = peers.map(|peer| (node_number(&peer.node_id), peer.dropped_messages));
        dropped.filter(|(node, _)| route.nodes.contains(node)).collect()
    }
}

impl KeyspaceRoute {
    /// Its byte quota, if it has one.
    pub fn max_bytes(&self) -> Option<u64> {
        Some(self.quota.max_bytes).filter(|bytes| *bytes != 0)
    }

    /// Whether it is above its byte quota.
    pub fn is_full(&self) -> bool {
        self.is_full
    }
}
