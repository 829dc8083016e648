//! Keeps transactions from locking slots of healthy shards while another of their shards cannot serve.
//!
//! A coordinator takes no lock while it knows that one of the shards has no leader or no majority. A shard can also
//! fail in ways that no connection shows. So one that has left an order unanswered is *silent*, until it has
//! answered a read that needs no lock.

use std::{sync::Arc, time::Duration};

use raft_kv_storage::Slot;
use raft_lite::{Command, GroupId, NodeId, RequestError, Transport};
use tokio::time::timeout;

use super::{Admitted, Transactions};
use crate::{ServiceError, reads::Reach, routing::ShardRoute};

/// Longer than an order waits for a locked slot.
const OVERDUE: Duration = Duration::from_secs(1);

impl Transactions {
    /// Fails, or waits, while an attempt's locks would only wait for one of its shards.
    pub(super) async fn check_shards(&self, admitted: &Admitted) -> Result<(), ServiceError> {
        let mut shards: Vec<(Slot, Arc<ShardRoute>)> = Vec::new();
        for call in admitted.coordinator.calls() {
            let route = self.owner_of(call.slot(), admitted)?;
            if shards.iter().all(|(_, known)| known.group != route.group) {
                shards.push((call.slot(), route));
            }
        }
        let takes_locks = shards.len() > 1;
        for (_, route) in &shards {
            if self.routing.is_leaderless(route) || (takes_locks && self.lacks_majority(route)) {
                return Err(self.no_leader(route));
            }
        }
        for (slot, route) in &shards {
            if takes_locks && self.is_silent(route.group) {
                Box::pin(self.probe(*slot, admitted)).await?;
                self.silent.lock().remove(&route.group);
            }
        }
        Ok(())
    }

    /// Whether most of a shard's voters are out of reach. It allocates nothing while all are connected.
    pub(super) fn lacks_majority(&self, route: &ShardRoute) -> bool {
        let is_up = |node: &NodeId| match *node == self.here {
            true => !self.network.is_down(),
            false => Transport::is_connected(&*self.network, *node),
        };
        !route.nodes.iter().all(is_up) && !self.routing.reaches_majority(route)
    }

    pub(super) fn no_leader(&self, route: &ShardRoute) -> ServiceError {
        self.routing.request_error(RequestError::NotLeader { leader: None }, route)
    }

    fn is_silent(&self, group: GroupId) -> bool {
        self.silent.lock().contains(&group)
    }

    /// Looks up a write that does not exist. The leader answers once it has applied its whole log.
    async fn probe(&self, slot: Slot, admitted: &Admitted) -> Result<(), ServiceError> {
        let nothing = [Command { slot: slot.0, ..Command::default() }];
        let mut replies = self.reads.recall(&nothing, Reach::Logged, admitted.options).await;
        replies.pop().flatten().transpose().map(drop)
    }

    /// Awaits the proposal of orders, and notes its shard as silent if it is overdue or gets no answer.
    pub(super) async fn watch<T>(
        &self,
        group: GroupId,
        mut proposal: impl Future<Output = Result<T, ServiceError>> + Unpin,
    ) -> Result<T, ServiceError> {
        use ServiceError::{NotLeader, OutcomeUnknown, ShardUnavailable};
        let Ok(result) = timeout(OVERDUE, &mut proposal).await else {
            self.note_silent(group);
            return proposal.await;
        };
        if matches!(result, Err(NotLeader { .. } | OutcomeUnknown { .. } | ShardUnavailable { .. }))
        {
            self.note_silent(group);
        }
        result
    }

    fn note_silent(&self, group: GroupId) {
        let table = self.routing.table();
        let mut silent = self.silent.lock();
        if silent.insert(group) {
            silent.retain(|group| table.group(*group).is_some());
        }
    }
}
