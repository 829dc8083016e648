//! The dry run of a node's removal, and the check of removals while meta does not make it.

use raft_kv_topology::meta::{
    FeatureLevel, MoveRequest, Movement, REPLICAS, RemoveNodeRequest, Request,
};

use super::OperationFront;
use crate::{ServiceError, view::views};

views! {
    /// The effect that the removal of a node would have.
    #[derive(Clone, Debug)]
    pub struct RemovalPreview as RemovalPreview {
        /// The shards that have a replica on the node.
        pub shards: Vec<String>,
        /// The nodes that stay, once the removals under way are done too.
        pub nodes_left: Vec<String>,
        /// Those of them that cannot be reached. The removal waits for one if it needs it.
        pub unreachable_nodes: Vec<String>,
        /// The replicas that a shard can have afterwards.
        pub replicas: u32,
        /// The replicas that a shard should have.
        pub replicas_wanted: u32,
    }
}

impl OperationFront {
    /// The dry run of a node's removal.
    ///
    /// # Errors
    /// Those with which the removal would be refused.
    pub async fn preview_removal(
        &self,
        removal: RemoveNodeRequest,
    ) -> Result<RemovalPreview, ServiceError> {
        self.meta_client.catch_up_with_meta().await?;
        let (copy, node) = (self.meta.copy().clone(), removal.node.clone());
        copy.check_removal(&Request::RemoveNode(removal))?;
        let shards = copy.user_shards().filter(|shard| shard.nodes.values().any(|on| *on == node));
        let left = Vec::from_iter(copy.staying_nodes().filter(|id| *id != node).map(str::to_owned));
        let unreachable = left.iter().filter(|node| !self.routing.is_reachable(node));
        Ok(RemovalPreview {
            shards: shards.map(|shard| shard.name.clone()).collect(),
            unreachable_nodes: unreachable.cloned().collect(),
            replicas: REPLICAS.min(left.len()) as u32,
            replicas_wanted: copy.replicas_wanted() as u32,
            nodes_left: left,
        })
    }

    /// Meta checks removals from level 6 on. This check does not see a removal that begins at the same moment.
    pub(super) async fn check_removal(&self, request: &Request) -> Result<(), ServiceError> {
        let is_removal = matches!(
            request,
            Request::RemoveNode(_)
                | Request::Move(MoveRequest { movement: Movement::Remove { .. }, .. })
        );
        if is_removal && self.meta.level() < FeatureLevel::DEFAULTS {
            self.meta_client.catch_up_with_meta().await?;
            self.meta.copy().check_removal(request)?;
        }
        Ok(())
    }
}
