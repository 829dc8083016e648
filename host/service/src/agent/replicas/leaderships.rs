//! The shard leader's part in moving a replica and in handing over its leadership. The controller's
//! crate decides each step of a move; this module carries it out.

mod stop;

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_controller::{Leader, NextMove, next_step};
use raft_kv_proto::v1::MoveOrder;
use raft_kv_storage::node_number;
use raft_lite::{
    CommandOutcome, Epoch, GroupId, GroupStatus, MemberProgress, MembershipChange, MultiRaft,
    ReplicaId, RequestError, Role,
};
use tokio::{sync::oneshot, time::sleep};

use crate::{TransferActivity, part::part, routing::ShardRoute};

/// Polling interval during a leader transfer.
const PAUSE: Duration = Duration::from_millis(20);
/// Timeout for a leader transfer.
const TAKE_OVER_WITHIN: Duration = Duration::from_secs(5);
/// The number of leader transfers that a node remembers.
const KEPT_TRANSFERS: usize = 20;

/// A finished leader transfer from this node.
struct Transfer {
    shard: String,
    group: GroupId,
    to: String,
    at: Instant,
}

/// The state of a move after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    pub done: bool,
    /// A readable description of the condition that the move waits for.
    pub message: String,
}

part! {
    /// Moves the replicas and the leaderships of the groups that this node leads.
    pub struct Leaderships {
        uses raft, network, machine, info, routing;
        owns transfers: Mutex<VecDeque<Transfer>>;
    }
}

impl Leaderships {
    /// Takes one step of a move, at the shard's leader. It changes the shard only at the order's epoch.
    pub(in crate::agent) async fn move_step(
        &self,
        route: &ShardRoute,
        order: &MoveOrder,
    ) -> Result<Moved, RequestError> {
        let status = self.leader_status(route)?;
        let mut progress = progress(&self.raft, route.group).await?;
        for member in &mut progress {
            let is_here = member.node == self.info.number;
            member.is_caught_up &=
                is_here || self.network.any_of([member.node].into_iter()).is_some();
        }
        let (replica, members) = (status.replica, &*status.membership);
        let leader = Leader { replica, epoch: status.epoch, members, progress: &progress };
        let message = match next_step(leader, order) {
            NextMove::Done => return Ok(Moved { done: true, message: String::new() }),
            NextMove::Wait(reason) => match &order.to {
                node if !node.is_empty() && !self.routing.is_reachable(node) => {
                    format!(
                        "node {node} is down or out of reach: start it, or cancel the operation"
                    )
                }
                _ => reason,
            },
            NextMove::HandOver(to) => {
                self.hand_over(route, to).await?;
                "another replica is taking over the leadership".to_owned()
            }
            NextMove::Change(change) => {
                self.change_members(route, Epoch(order.epoch), change).await?;
                "the shard's replicas are changing".to_owned()
            }
        };
        Ok(Moved { done: false, message })
    }

    /// Transfers a shard's leadership to a node's replica. Runs at the leader.
    pub(in crate::agent) async fn transfer_here(
        &self,
        route: &ShardRoute,
        node: &str,
    ) -> Result<ReplicaId, RequestError> {
        let (members, number) = (self.leader_status(route)?.membership, node_number(node));
        let voter = members.voters.iter().find(|(_, on)| **on == number);
        let Some((&replica, _)) = voter else {
            let message = format!("node {node} has no voting replica of it");
            return Err(RequestError::Refused(message));
        };
        if number != self.info.number {
            if self.network.any_of([number].into_iter()).is_none() {
                return Err(RequestError::Refused(format!("node {node} is out of reach")));
            }
            self.hand_over(route, replica).await?;
            self.note_transfer(route, node);
        }
        Ok(replica)
    }

    fn note_transfer(&self, route: &ShardRoute, node: &str) {
        let mut transfers = self.transfers.lock();
        if transfers.len() == KEPT_TRANSFERS {
            transfers.pop_front();
        }
        let (shard, to) = (route.name.to_string(), node.to_owned());
        transfers.push_back(Transfer { shard, group: route.group, to, at: Instant::now() });
    }

    /// The last leader transfers from this node, the oldest first.
    pub(in crate::agent) fn recent_transfers(&self) -> Vec<TransferActivity> {
        let shown = |transfer: &Transfer| TransferActivity {
            shard_id: transfer.shard.clone(),
            group: transfer.group.0,
            to: transfer.to.clone(),
            age_ms: transfer.at.elapsed().as_millis() as u64,
        };
        self.transfers.lock().iter().map(shown).collect()
    }

    /// Waits until another voter leads.
    async fn hand_over(&self, route: &ShardRoute, to: ReplicaId) -> Result<(), RequestError> {
        let (sender, receiver) = oneshot::channel();
        // The receiver may have given up.
        let reply = move |result| drop(sender.send(result));
        self.raft.transfer_leader(route.group, to, reply);
        receiver.await.unwrap_or(Err(RequestError::Stopping))?;
        let deadline = Instant::now() + TAKE_OVER_WITHIN;
        while Instant::now() < deadline {
            let leader = self.raft.status(route.group).and_then(|status| status.leader);
            if leader == Some(to) {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        let message = format!("replica {to} did not take over the leadership in time");
        Err(RequestError::Unavailable(message))
    }

    async fn change_members(
        &self,
        route: &ShardRoute,
        epoch: Epoch,
        change: MembershipChange,
    ) -> Result<(), RequestError> {
        let (sender, receiver) = oneshot::channel();
        let reply = Box::new(move |result| drop(sender.send(result)));
        self.raft.change_members(route.group, epoch, change, reply);
        let outcomes = match receiver.await.unwrap_or(Err(RequestError::Stopping)) {
            // The state has changed meanwhile; the next step re-evaluates it.
            Err(RequestError::Refused(reason)) => {
                tracing::debug!(group = route.group.0, "a change of replicas is refused: {reason}");
                return Ok(());
            }
            outcomes => outcomes?,
        };
        match outcomes.into_iter().next() {
            Some(CommandOutcome::Applied(_)) => Ok(()),
            _ => {
                let reason = "it takes part in a merge, or changed meanwhile".to_owned();
                Err(RequestError::Unavailable(reason))
            }
        }
    }

    /// The status of a shard, at its leader.
    fn leader_status(&self, route: &ShardRoute) -> Result<GroupStatus, RequestError> {
        match self.raft.status(route.group) {
            Some(status) if status.role == Role::Leader => Ok(status),
            _ => Err(RequestError::NotLeader { leader: self.routing.leader_of(route) }),
        }
    }
}

/// The members' replication progress. Runs at the leader.
pub(super) async fn progress(
    raft: &MultiRaft,
    group: GroupId,
) -> Result<Vec<MemberProgress>, RequestError> {
    let (sender, receiver) = oneshot::channel();
    raft.progress(group, move |result| drop(sender.send(result)));
    receiver.await.unwrap_or(Err(RequestError::Stopping))
}
