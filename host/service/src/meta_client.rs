//! Proposes commands to meta and reads its version, with retries across changes of its leader.

mod admin_call;
mod catch_up;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use raft_kv_engine::Machine;
use raft_kv_pacing::Backoff;
use raft_kv_peer::Network;
use raft_kv_topology::meta::{Change, META_GROUP, MetaReply};
use raft_lite::{MultiRaft, NodeId};
use tokio::{sync::Mutex, time::timeout_at};

use super::{
    Admission, LocalNode, MetaWatch, Routing, ServiceError, ShardRoute, caller,
    proposals::Proposals,
};

pub(super) use admin_call::{AdminCall, Claim};

/// Delay between retries.
const PAUSE: Duration = Duration::from_millis(50);

/// Changes the cluster's state, which [`MetaWatch`] only follows.
pub(super) struct MetaClient {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    here: NodeId,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    proposals: Arc<Proposals>,
    question: Mutex<catch_up::Question>,
}

impl MetaClient {
    pub(super) fn new(
        node: &LocalNode,
        meta: Arc<MetaWatch>,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
        proposals: Arc<Proposals>,
    ) -> Self {
        MetaClient {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            here: node.info.number,
            meta,
            routing,
            admission,
            proposals,
            question: Mutex::default(),
        }
    }

    /// Proposes a command to the meta group.
    pub(super) fn tell_meta(
        &self,
        change: Change,
    ) -> BoxFuture<'_, Result<MetaReply, ServiceError>> {
        Box::pin(self.propose_to_meta(change.to_bytes()))
    }

    fn route(&self) -> Result<Arc<ShardRoute>, ServiceError> {
        self.routing.table().group(META_GROUP).cloned().ok_or_else(|| {
            let reason = "the meta group is not known here yet".to_owned();
            ServiceError::ShardUnavailable {
                shard: raft_kv_topology::meta::META_NAME.to_owned(),
                reason,
            }
        })
    }

    pub(super) async fn propose_to_meta(&self, command: Bytes) -> Result<MetaReply, ServiceError> {
        let route = self.route()?;
        let reply = self.proposals.propose_raw(&route, command).await?;
        let strange = |error: prost::DecodeError| ServiceError::Internal(error.to_string());
        let reply = <MetaReply as prost::Message>::decode(reply).map_err(strange)?;
        let version = reply.version;
        let checked = reply.checked()?;
        // Let the caller read its own write.
        self.meta.wait_for_copy(version).await;
        Ok(checked)
    }

    /// Retries a command while its outcome is unknown. Meta must be able to deduplicate it.
    async fn tell_meta_persistently(&self, change: Change) -> Result<MetaReply, ServiceError> {
        let deadline = self.admission.deadline(caller::options());
        let mut result = self.tell_meta(change.clone()).await;
        let mut backoff = Backoff::constant(PAUSE);
        while is_worth_repeating(result.as_ref().err(), deadline) {
            backoff.wait().await;
            match timeout_at(deadline.into(), self.tell_meta(change.clone())).await {
                Ok(again @ (Ok(_) | Err(ServiceError::OutcomeUnknown { .. }))) => result = again,
                // A refusal of this attempt does not settle the earlier one.
                _ => break,
            }
        }
        result
    }
}

fn is_worth_repeating(error: Option<&ServiceError>, deadline: Instant) -> bool {
    matches!(error, Some(ServiceError::OutcomeUnknown { .. })) && Instant::now() + PAUSE < deadline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_begin_with_an_unknown_outcome_is_retried_until_the_deadline() {
        let later = Instant::now() + Duration::from_secs(600);
        let unknown = ServiceError::OutcomeUnknown { reason: String::new() };
        let refused = ServiceError::Conflict { message: String::new() };
        assert!(is_worth_repeating(Some(&unknown), later));
        assert!(!is_worth_repeating(Some(&unknown), Instant::now()));
        assert!(!is_worth_repeating(Some(&refused), later));
        assert!(!is_worth_repeating(None, later));
    }
}
