//! Keeps transactions from locking slots of healthy shards while another of their shards cannot serve.
//!
//! A coordinator takes no lock while it knows that one of the shards has no leader or no majority. A shard can also
//! fail in ways that no connection shows. So one that has left an order unanswered is *silent*, until it has
//! answered a read that needs no lock.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_storage::Slot;
use raft_lite::{Command, GroupId, RequestError};
use tokio::{
    sync::OnceCell,
    time::{timeout, timeout_at},
};

use super::{Admitted, Transactions, attempts::unavailable};
use crate::{ServiceError, reads::Reach, routing::ShardRoute};

/// Longer than an order waits for a locked slot.
const OVERDUE: Duration = Duration::from_secs(1);

/// The shards that have left an order unanswered, each with a cell that is set by the probe that reaches it.
#[derive(Default)]
pub(super) struct Silent(Mutex<BTreeMap<GroupId, Arc<OnceCell<()>>>>);

impl Silent {
    fn contains(&self, group: GroupId) -> bool {
        self.0.lock().contains_key(&group)
    }

    /// Adds a shard, and forgets those that no longer exist.
    fn insert(&self, group: GroupId, exists: impl Fn(GroupId) -> bool) {
        let mut silent = self.0.lock();
        if let Entry::Vacant(place) = silent.entry(group) {
            place.insert(Arc::default());
            silent.retain(|group, _| exists(*group));
        }
    }

    /// Waits until a probe has reached the shard. One caller at a time runs its probe.
    async fn end(
        &self,
        group: GroupId,
        probe: impl Future<Output = Result<(), ServiceError>>,
    ) -> Result<(), ServiceError> {
        let reached = self.0.lock().get(&group).cloned();
        let Some(reached) = reached else { return Ok(()) };
        let probing = async move {
            probe.await?;
            self.0.lock().remove(&group);
            Ok::<(), ServiceError>(())
        };
        reached.get_or_try_init(move || probing).await?;
        Ok(())
    }
}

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
            if self.routing.is_leaderless(route)
                || (takes_locks && !self.routing.reaches_majority(route))
            {
                return Err(self.no_leader(route));
            }
        }
        for (slot, route) in &shards {
            if takes_locks && self.silent.contains(route.group) {
                let end = Box::pin(self.silent.end(route.group, self.probe(*slot, admitted)));
                let Ok(ended) =
                    timeout_at(self.admission.deadline(admitted.options).into(), end).await
                else {
                    return Err(unavailable(&route.name, "no answer in time".to_owned()));
                };
                ended?;
            }
        }
        Ok(())
    }

    pub(super) fn no_leader(&self, route: &ShardRoute) -> ServiceError {
        self.routing.request_error(RequestError::NotLeader { leader: None }, route)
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
        self.silent.insert(group, |group| table.group(group).is_some());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn transactions_share_a_probe_and_the_next_one_takes_over_if_it_fails() {
        let (silent, group, probes) = (Silent::default(), GroupId(7), &Cell::new(0));
        silent.insert(group, |_| true);
        let probe = move || async move {
            probes.set(probes.get() + 1);
            yield_now().await;
            if probes.get() == 1 { Err(unavailable("shard", String::new())) } else { Ok(()) }
        };
        let ended = join_all((0..10).map(|_| silent.end(group, probe()))).await;
        assert_eq!(ended.iter().filter(|ended| ended.is_ok()).count(), 9);
        assert_eq!(probes.get(), 2);
        assert!(!silent.contains(group));
    }
}
