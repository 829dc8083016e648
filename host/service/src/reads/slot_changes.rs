//! Asks a shard's leader when a slot last changed. The leader applies first, and steps down when it
//! is cut off; a follower would learn of a commit late, or never.

use std::time::{Duration, Instant};

use raft_kv_proto::v1::{SlotIndexes, WaitOrder};
use raft_kv_storage::Slot;
use raft_lite::{GroupId, RequestError};
use tokio::time::{sleep, timeout_at};

use super::Reads;
use crate::{CallOptions, Consistency, KeyspaceId, ServiceError, retry::backoff};

/// A poll is answered after this time at the latest, so that a lost leader is noticed.
const POLL: Duration = Duration::from_secs(2);

impl Reads {
    /// A slot's indexes, from whichever node leads its shard. With `after`, the leader first waits briefly
    /// for a later change. Without it, the indexes cover every acknowledged write.
    pub(crate) async fn poll_slot(
        &self,
        (keyspace, slot): (KeyspaceId, Slot),
        after: Option<u64>,
        deadline: Option<Instant>,
    ) -> Result<SlotIndexes, ServiceError> {
        let deadline = self.admission.deadline(CallOptions { deadline, ..CallOptions::default() })
            + after.map_or(Duration::ZERO, |_| POLL);
        let mut pauses = backoff();
        let mut hint = None;
        let mut error = RequestError::Unavailable("no answer in time".to_owned());
        loop {
            let table = self.routing.table();
            let route = table.owner(keyspace, slot)?;
            if Instant::now() >= deadline {
                let reason = format!("{error}{}", self.routing.lost_majority(route.group));
                return Err(ServiceError::ShardUnavailable {
                    shard: route.name.to_string(),
                    reason,
                });
            }
            let order = WaitOrder { group: route.group.0, slot: slot.0, after };
            let known = hint.take().or_else(|| self.routing.leader_of(route));
            let target = known.or_else(|| self.routing.anybody(route));
            let asking = async {
                match target {
                    None => Err(RequestError::NotLeader { leader: None }),
                    Some(node) if node == self.here => self.wait_here(order).await,
                    Some(node) => self.network.call(node, order).await,
                }
            };
            let Ok(answer) = timeout_at(deadline.into(), asking).await else {
                route.forget_leader();
                continue;
            };
            error = match answer {
                Ok(indexes) => {
                    self.routing.note_leader(route, target);
                    return Ok(indexes);
                }
                Err(RequestError::Overloaded) => {
                    let resource = format!(
                        "the leader of shard {} is busy, or too many of its slots are waited for",
                        route.name
                    );
                    return Err(ServiceError::exhausted(resource));
                }
                Err(error) => error,
            };
            hint = match error {
                RequestError::NotLeader { leader: Some(leader) } => Some(leader),
                _ => self.routing.anybody(route),
            };
            pauses.wait().await;
        }
    }

    /// Answers a poll, if this node leads the shard.
    pub(crate) async fn wait_here(&self, order: WaitOrder) -> Result<SlotIndexes, RequestError> {
        let (group, slot) = (GroupId(order.group), Slot(order.slot));
        let leader = self.raft.leader(group).filter(|_| !self.network.is_down());
        let leads = leader == Some(self.here) && !self.raft.is_halted(group);
        let shard = self.machine.shard(group).filter(|_| leads);
        let shard = shard.ok_or(RequestError::NotLeader { leader })?;
        match order.after {
            // This reads nothing, so the group may quiesce.
            Some(after) => tokio::select! {
                () = shard.slot_changed(slot, after) => {}
                () = sleep(POLL) => {}
                () = self.admission.stopped() => return Err(RequestError::Stopping),
            },
            None => {
                let route = self.routing.route_of(group)?;
                let deadline = Some(Instant::now() + POLL);
                let options = CallOptions { deadline, ..CallOptions::default() };
                self.reader(&route, Consistency::Linearizable, options)
                    .await
                    .map_err(unavailable)?;
            }
        }
        let (changed, applied) = shard.slot_indexes(slot).map_err(unavailable)?;
        Ok(SlotIndexes { applied, changed })
    }
}

fn unavailable(error: impl std::error::Error) -> RequestError {
    RequestError::Unavailable(error.to_string())
}
