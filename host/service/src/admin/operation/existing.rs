//! The creation of a shard that may already exist exactly as asked. That succeeds without an operation.

use raft_kv_topology::{
    Phase,
    meta::{CreateRequest, MetaState, Request},
};

use super::{OperationFront, OperationView, done_at_once};
use crate::ServiceError;

impl OperationFront {
    /// The answer to a request that is fulfilled already.
    pub fn fulfilled(request: &Request) -> OperationView {
        let done = done_at_once(request.name(), request.to_string());
        OperationView { message: "it exists already".to_owned(), ..done }
    }

    pub(super) async fn has_shard(&self, create: &CreateRequest) -> Result<bool, ServiceError> {
        if create.nodes.is_empty() {
            return Ok(false);
        }
        let exists = || exists_as_asked(&self.meta.copy(), create);
        self.meta_client.catch_up_briefly().await;
        if !exists() {
            return Ok(false);
        }
        // Meta does not check a success, so the copy must be current.
        self.meta_client.catch_up_with_meta().await?;
        Ok(exists())
    }
}

/// A creation also asks for the slots without an owner, so there must be none.
fn exists_as_asked(state: &MetaState, create: &CreateRequest) -> bool {
    let Ok(shard) = state.shard_in(create.keyspace, &create.shard) else { return false };
    let voters = shard.node_ids(&shard.membership.voters);
    voters.len() == create.nodes.len()
        && voters.len() == shard.nodes.len()
        && voters.iter().all(|node| create.nodes.contains(node))
        && shard.phase == Phase::Serving
        && state.operation_on(shard.group).is_none()
        && state.unowned_in(create.keyspace).is_empty()
}
