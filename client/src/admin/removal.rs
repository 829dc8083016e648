//! Removals of nodes and replicas that may leave fewer replicas than wanted, and the dry run.

use raft_kv_proto::{
    message,
    v1::{self, admin_client::AdminClient},
};
use tonic::{Response, Status};

use super::Admin;
use crate::{
    error::Result,
    rpc::{Connection, admin},
};

/// The removal of a node, or of one of its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Removal {
    /// The node's id.
    pub node: String,
    /// The shard that loses its replica; `None` removes the node itself.
    pub shard: Option<String>,
    /// The fewest replicas that a shard may be left with; `None` for three.
    pub replicas: Option<u32>,
}

impl Removal {
    /// Moves all replicas off a node, and removes it from the cluster.
    pub fn node(node: impl Into<String>) -> Self {
        Removal { node: node.into(), shard: None, replicas: None }
    }

    /// Removes a node's replica of a shard.
    pub fn replica(shard: impl Into<String>, node: impl Into<String>) -> Self {
        Removal { shard: Some(shard.into()), ..Self::node(node) }
    }

    /// Accepts that a shard is left with only this many replicas.
    #[must_use]
    pub fn replicas(mut self, replicas: impl Into<Option<u32>>) -> Self {
        self.replicas = replicas.into();
        self
    }

    pub(super) async fn send(
        self,
        admin: &mut AdminClient<Connection>,
        timeout_ms: u64,
        request_id: u64,
    ) -> Result<Response<Option<v1::ClusterOperation>>, Status> {
        let (node, replicas) = (self.node, self.replicas.unwrap_or(0));
        let Some(shard) = self.shard else {
            let request =
                message!(v1::RemoveNodeRequest { node_id: node, replicas, timeout_ms, request_id });
            return Ok(admin.remove_node(request).await?.map(|answer| answer.operation));
        };
        let request =
            message!(v1::ReplicaRequest { shard, node, replicas, timeout_ms, request_id });
        Ok(admin.remove_replica(request).await?.map(|answer| answer.operation))
    }
}

impl Admin {
    /// The dry run of [`Removal::node`] with these [`Removal::replicas`].
    ///
    /// # Errors
    /// Those with which the removal would be refused.
    pub async fn preview_removal(
        &self,
        node: &str,
        replicas: Option<u32>,
    ) -> Result<v1::RemovalPreview> {
        let (node_id, replicas) = (node.to_owned(), replicas.unwrap_or(0));
        let request = message!(v1::PreviewRemovalRequest { node_id, replicas });
        let ask = |channel, request| async move { admin(channel).preview_removal(request).await };
        Ok(self.cluster.call(request, ask).await?.answer)
    }
}
