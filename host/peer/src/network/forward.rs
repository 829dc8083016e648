//! Proposals that are sent to a group's leader on another node.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use raft_kv_common::trace::Span;
use raft_lite::{Command, CommandOutcome, GroupId, NodeId, RequestError};
use tokio::sync::oneshot;

use super::{Network, Peer, spans, wire};

/// Commands for a group that another node leads.
#[derive(Clone, Copy, Debug)]
pub struct Forward<'a> {
    /// The group.
    pub group: GroupId,
    /// The commands.
    pub commands: &'a [Command],
    /// Whether the commands only delete data.
    pub makes_room: bool,
    /// The expected total size of their outcomes.
    pub output_bytes: usize,
    /// The caller's deadline.
    pub until: Instant,
}

/// Outcomes of a forwarded proposal, one for each command.
pub type Forwarded = Result<Vec<CommandOutcome>, RequestError>;

impl Network {
    /// Sends commands to the node that leads their group. The answer is an error if the
    /// node does not lead it, or can not be reached.
    pub fn forward(&self, to: NodeId, forward: &Forward<'_>) -> Forwarding {
        let (sender, receiver) = oneshot::channel();
        let Some(peer) = self.peers.read().get(&to).cloned() else {
            let reason = "its leader is not a node of the cluster".to_owned();
            let _ = sender.send(Err(RequestError::Unavailable(reason)));
            return Forwarding { receiver, place: None, span: None };
        };
        let id = peer.next_request.fetch_add(1, Ordering::Relaxed);
        let mut request = wire::forward_request(id, forward);
        let span = spans::forward_span(forward.group, &peer.config.node_id);
        if let Some(span) = &span {
            request.traceparent = span.context().traceparent();
        }
        // Asked under the lock, so that a drain sees each proposal that it does not hold back.
        let mut waiting = peer.waiting.lock();
        if let Some(hindrance) = peer.hindrance() {
            let reason = format!("its leader is {}, and {hindrance}", peer.config.node_id);
            let _ = sender.send(Err(RequestError::Unavailable(reason)));
            return Forwarding { receiver, place: None, span };
        }
        waiting.insert(id, (forward.group, sender));
        drop(waiting);
        if let Err(error) = peer.outbox.push_request(request, forward.until) {
            peer.answer(id, Err(error.of_request(&peer.config.node_id)));
        }
        Forwarding { receiver, place: Some((peer, id)), span }
    }

    /// Ends the forwarded proposals whose leader has fallen silent and is replaced. One that is
    /// still heard answers them itself.
    pub fn end_orphaned_forwards(&self) {
        let Some(raft) = self.raft.get() else { return };
        let peers = self.peers.read().clone();
        for (node, peer) in peers.into_iter().filter(|(node, _)| raft.is_silent(*node)) {
            let waiting: Vec<_> =
                peer.waiting.lock().iter().map(|(id, (group, _))| (*id, *group)).collect();
            for (id, group) in waiting {
                // Without a replica, this node sees no election.
                let is_replaced =
                    !self.is_down() && raft.leader(group).is_some_and(|it| it != node);
                if is_replaced || peer.latest.is_down() {
                    let leader = &peer.config.node_id;
                    let reason = format!("the leader {leader} stalled before it answered");
                    peer.answer(id, Err(RequestError::OutcomeUnknown(reason)));
                }
            }
        }
    }
}

/// The pending answer to a forwarded proposal. Dropping it discards the answer.
pub struct Forwarding {
    receiver: oneshot::Receiver<Forwarded>,
    place: Option<(Arc<Peer>, u64)>,
    span: Option<Span>,
}

impl Forwarding {
    /// Waits for the answer.
    pub async fn outcome(mut self) -> Forwarded {
        self.answer().await
    }

    /// Whether it is still queued here, so that dropping it keeps it from the leader.
    #[doc(hidden)]
    pub fn is_unsent(&self) -> bool {
        self.place.as_ref().is_some_and(|(peer, id)| peer.outbox.holds_request(*id))
    }

    /// [`Self::outcome`] that may be cancelled and begun again.
    #[doc(hidden)]
    pub async fn answer(&mut self) -> Forwarded {
        let outcomes = (&mut self.receiver).await.unwrap_or(Err(RequestError::Stopping));
        if let Some(span) = self.span.take() {
            span.end(spans::error_of(&outcomes));
        }
        outcomes
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        if let Some((peer, id)) = &self.place {
            peer.waiting.lock().remove(id);
        }
    }
}
