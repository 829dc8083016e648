//! Sends orders to nodes, including this one, and to the leaders of groups.

mod calls;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use raft_kv_controller::{ChangeOutcome, Look};
use raft_kv_engine::{Refusal, ShardChange};
use raft_kv_pacing::Backoff;
use raft_kv_peer::{Call, outcome_from_wire, reply_to};
use raft_kv_proto::v1::{ChangeOrder, LookOrder, Order, OrderResponse};
use raft_kv_storage::ShardDescriptor;
use raft_lite::{CommandOutcome, Epoch, GroupId, NodeId, RequestError};
use tokio::task;

use super::Dispatcher;
use crate::part::part;

/// Delay between attempts to find the leader.
const PAUSE: Duration = Duration::from_millis(20);

part! {
    /// The sender of this node's orders.
    pub(crate) struct Orders {
        uses network, info, meta, routing, proposals, meta_client;
        takes dispatcher: Arc<Dispatcher>;
    }
}

impl Orders {
    /// Sends an order to a node, which may be this one.
    pub(crate) async fn order(
        &self,
        node: NodeId,
        order: Order,
    ) -> Result<OrderResponse, RequestError> {
        if node == self.info.number {
            return self.dispatcher.carry_out(order).await;
        }
        self.network.order(node, order).await
    }

    /// Sends an order to a group's leader. Retries only if the order certainly had no effect.
    pub(crate) async fn call_leader<C: Call>(
        &self,
        group: GroupId,
        order: C,
        within: Duration,
    ) -> Result<C::Reply, RequestError> {
        reply_to::<C>(self.order_leader(group, order.into_order(), within).await?)
    }

    /// Like `call_leader`, for an order of any kind.
    fn order_leader(
        &self,
        group: GroupId,
        order: Order,
        within: Duration,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        Box::pin(self.find_leader_and_order(group, order, within))
    }

    async fn find_leader_and_order(
        &self,
        group: GroupId,
        order: Order,
        within: Duration,
    ) -> Result<OrderResponse, RequestError> {
        let deadline = Instant::now() + within;
        let mut backoff = Backoff::constant(PAUSE);
        let mut hint = None;
        loop {
            let route = self.routing.route_of(group)?;
            let target = hint.take().or_else(|| self.routing.leader_of(&route)).or_else(|| {
                let nodes = route.nodes.iter().copied();
                self.network.any_of(nodes)
            });
            let error = match target {
                None => RequestError::NotLeader { leader: None },
                Some(node) => match self.order(node, order.clone()).await {
                    Ok(response) => {
                        self.routing.note_leader(&route, Some(node));
                        return Ok(response);
                    }
                    Err(error) => error,
                },
            };
            match &error {
                RequestError::NotLeader { leader } => hint = *leader,
                RequestError::Unavailable(_) => {}
                RequestError::OutcomeUnknown(_) => {
                    route.forget_leader();
                    return Err(error);
                }
                _ => return Err(error),
            }
            route.forget_leader();
            if Instant::now() >= deadline {
                return Err(error);
            }
            if hint.is_none() || hint == target {
                hint = None;
                backoff.wait().await;
            }
        }
    }

    /// A shard's state as its leader reports it.
    pub(crate) async fn look(
        &self,
        group: GroupId,
        within: Duration,
    ) -> Result<Look, RequestError> {
        let order = LookOrder { group: group.0, anywhere: false };
        let report = self.call_leader(group, order, within).await?;
        let strange =
            || RequestError::Unavailable("its leader's answer cannot be decoded".to_owned());
        report.and_then(Look::of).ok_or_else(strange)
    }

    /// Changes a shard that was at `epoch`. An outcome that is unknown is an error.
    pub(crate) async fn change_shard(
        &self,
        group: GroupId,
        epoch: Epoch,
        change: &ShardChange,
        within: Duration,
    ) -> Result<ChangeOutcome, RequestError> {
        let order = ChangeOrder { group: group.0, epoch: epoch.0, change: change.encode() };
        let outcome = match self.call_leader(group, order, within).await {
            Err(RequestError::Refused(reason)) => {
                tracing::debug!(group = group.0, "a change is refused: {reason}");
                return Ok(ChangeOutcome::StaleEpoch);
            }
            outcome => outcome?,
        };
        let strange = |what: &str| RequestError::OutcomeUnknown(format!("its answer {what}"));
        match outcome_from_wire(outcome).ok_or_else(|| strange("is missing"))? {
            CommandOutcome::Applied(record) => {
                let record = ShardDescriptor::decode(&record).map_err(|error| strange(&error))?;
                Ok(ChangeOutcome::Applied(Box::new(record)))
            }
            CommandOutcome::Failed(failure) => match Refusal::from_number(failure.code) {
                Some(refusal) => Ok(ChangeOutcome::Refused(refusal, failure.message)),
                None => Err(strange("has an unknown code")),
            },
            CommandOutcome::Rejected(_) => Ok(ChangeOutcome::StaleEpoch),
        }
    }
}

/// Does work that waits for the disk on a blocking thread. It runs to its end even if the future is
/// dropped.
pub(super) async fn off_thread<E: ToString>(
    work: impl FnOnce() -> Result<(), E> + Send + 'static,
) -> Result<(), RequestError> {
    let done = task::spawn_blocking(|| work().map_err(|error| error.to_string())).await;
    done.unwrap_or_else(|error| Err(error.to_string())).map_err(RequestError::Unavailable)
}
