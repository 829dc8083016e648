//! The creation of a shard that may already exist exactly as asked. That succeeds without an operation.

use raft_kv_topology::{
    Phase,
    meta::{Change, CreateRequest, MetaState, Observe, OperationId, Request},
};

use super::{AdminFront, OperationView, SwitchOptions, check_begin, done_at_once};
use crate::ServiceError;

impl AdminFront {
    /// Starts an operation and returns its id, or none if the request is fulfilled already. A retry with the
    /// same non-zero `request_id` returns the same id.
    ///
    /// # Errors
    /// If a named object does not exist, or a precondition fails. Nothing has changed then.
    pub async fn begin(
        &self,
        request: Request,
        request_id: u64,
        options: SwitchOptions,
    ) -> Result<Option<OperationId>, ServiceError> {
        let call = self.call_to_begin(&request, options);
        let checked = match &request {
            // This command changes nothing, and leaves a receipt for retries.
            Request::Create(create)
                if !self.has_begun(request_id) && self.has_shard(create).await? =>
            {
                Ok(Change::Observe(Observe::default()))
            }
            _ => check_begin(self, &call, request, request_id, options).await,
        };
        Ok(Some(call.apply(checked).await?).filter(|id| id.0 != 0))
    }

    /// The answer to a request that is fulfilled already.
    pub fn fulfilled(request: &Request) -> OperationView {
        let done = done_at_once(request.name(), request.to_string());
        OperationView { message: "it exists already".to_owned(), ..done }
    }

    async fn has_shard(&self, create: &CreateRequest) -> Result<bool, ServiceError> {
        if create.nodes.is_empty() {
            return Ok(false);
        }
        let exists = || exists_as_asked(&self.meta.copy(), create);
        self.catch_up_briefly().await;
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
