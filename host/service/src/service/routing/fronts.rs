//! The facts that a protocol front outside this crate reports to its clients.

use raft_lite::NodeId;

use super::{KeyspaceRoute, Routing, ShardRoute};
use crate::storage::node_number;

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
}

impl KeyspaceRoute {
    /// Whether it is above its byte quota.
    pub fn is_full(&self) -> bool {
        self.is_full
    }
}
