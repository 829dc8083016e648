//! Transfers a node's leaderships before it stops or when its disk is bad, so that its shards need not wait
//! for an election.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use raft_lite::{GroupId, MemberProgress, NodeId, Role};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{Leaderships, progress};

/// Time for all transfers, of the 8 s that a node has to stop. The remaining groups hold elections.
const TRANSFERS_WITHIN: Duration = Duration::from_secs(2);
/// Transfers under way at once. They share the workers' inboxes with the clients' requests.
const AT_ONCE: usize = 256;
/// Polling interval while waiting for the new leader.
const PAUSE: Duration = Duration::from_millis(5);

impl Leaderships {
    /// Transfers all of this node's leaderships, including meta's. The node keeps serving meanwhile.
    pub async fn transfer_leaderships(&self) {
        self.hand_over_all(|_| true).await;
    }

    /// The same, only to nodes that suit.
    pub(in crate::agent) async fn hand_over_all(&self, suits: impl Fn(NodeId) -> bool + Copy) {
        let mut groups: Vec<GroupId> =
            self.machine.replicas().iter().map(|replica| replica.record().group).collect();
        groups.retain(|group| self.leads(*group));
        if groups.is_empty() || self.network.any_peer().is_none() {
            return;
        }
        let transfers = async {
            let mut running = FuturesUnordered::new();
            for (turn, group) in groups.iter().enumerate() {
                if running.len() == AT_ONCE {
                    running.next().await;
                }
                running.push(self.transfer_away(*group, turn, suits));
            }
            while running.next().await.is_some() {}
        };
        // A timeout shows in the count that is logged below.
        let _ = timeout(TRANSFERS_WITHIN, transfers).await;
        let transferred = groups.iter().filter(|group| !self.leads(**group)).count();
        tracing::info!("transferred {transferred} of {} leaderships", groups.len());
    }

    fn leads(&self, group: GroupId) -> bool {
        self.raft.status(group).is_some_and(|status| status.role == Role::Leader)
    }

    /// Transfers one leadership to a voter that has caught up, if there is one. `turn` spreads the
    /// groups over the voters.
    async fn transfer_away(
        &self,
        group: GroupId,
        turn: usize,
        suits: impl Fn(NodeId) -> bool,
    ) -> Option<()> {
        let mut heirs = progress(&self.raft, group).await.ok()?;
        let is_connected = |member: &MemberProgress| {
            // This node is not among its own peers.
            self.network.any_of([member.node].into_iter()).is_some()
        };
        heirs.retain(|member| member.is_voter && member.is_caught_up && is_connected(member));
        heirs.retain(|member| suits(member.node));
        let heir = heirs.get(turn.checked_rem(heirs.len())?)?;
        let (sender, receiver) = oneshot::channel();
        self.raft.transfer_leader(group, heir.replica, move |result| drop(sender.send(result)));
        receiver.await.ok()?.ok()?;
        // The transferee may be stopping too, and pass the leadership on or back.
        let term = self.raft.status(group)?.term;
        let is_settled = || {
            self.raft.status(group).is_none_or(|status| {
                status.leader.is_some() && (status.term > term || status.role != Role::Leader)
            })
        };
        while !is_settled() && is_connected(heir) {
            sleep(PAUSE).await;
        }
        Some(())
    }
}
