//! Requests to the runtime, and their replies.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    budget::Permit,
    entry::Command,
    membership::MembershipChange,
    state_machine::CommandOutcome,
    types::{Epoch, GroupId, Index, NodeId},
};

/// The receiver of a proposal's outcomes. A closure is a proposer that never gives up.
pub trait Proposer: Send {
    /// Called exactly once with the outcome of each command of the proposal, in
    /// order. Runs on a thread of the runtime: it must be short and not block.
    fn answer(self: Box<Self>, outcomes: Result<Vec<CommandOutcome>, RequestError>);

    /// Whether the caller still waits. An abandoned proposal is dropped before it enters the log.
    fn waits(&self) -> bool {
        true
    }

    /// Called when the proposal's entry, at `index`, is committed and goes to the applier, if the reply is
    /// [`watched`](PendingReply::watched). Runs on a thread of the runtime: it must be short and not block.
    fn committed(&mut self, _index: Index) {}
}

impl<F> Proposer for F
where
    F: FnOnce(Result<Vec<CommandOutcome>, RequestError>) + Send,
{
    fn answer(self: Box<Self>, outcomes: Result<Vec<CommandOutcome>, RequestError>) {
        (*self)(outcomes);
    }
}

/// A boxed proposer.
pub type ProposalReply = Box<dyn Proposer>;

/// Called exactly once; with `Ok(index)` when the local replica has applied
/// everything up to `index`, which covers every write acknowledged before the
/// read was asked. Runs on a thread of the runtime: short, not blocking.
pub type ReadReply = Box<dyn FnOnce(Result<Index, RequestError>) + Send>;

/// Commands for one group, to take effect in the order given. They go into one
/// log entry, perhaps together with others'.
pub struct Proposal {
    /// The group whose log they go to.
    pub group: GroupId,
    /// The commands. An empty proposal only advances the replicated time, as far as the leader
    /// allows.
    pub commands: Vec<Command>,
    /// Whether the commands only delete, so that they are accepted even when a disk is nearly full.
    pub makes_room: bool,
    /// The expected size of the outcomes, which limits how many commands share an entry.
    pub output_bytes: usize,
    /// Receives the outcomes.
    pub reply: PendingReply,
}

impl Proposal {
    /// Bytes that it may add to the log.
    pub(crate) fn bytes(&self) -> usize {
        self.commands.iter().map(Command::size).sum()
    }
}

/// Why a request was not carried out, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// This node's replica does not lead the group. Nothing happened.
    #[error("not the leader of the group")]
    NotLeader {
        /// The node whose replica leads, if known.
        leader: Option<NodeId>,
    },
    /// The request is invalid in the group's current state. Nothing happened.
    #[error("refused: {0}")]
    Refused(String),
    /// A queue or budget is full. Nothing happened.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The caller gave up while the request was queued. Nothing happened.
    #[error("nobody waits for the request any more")]
    Abandoned,
    /// The disk of a member of the group is nearly full. Nothing happened.
    #[error("the disk of node number {node} is nearly full")]
    DiskFull {
        /// The node.
        node: NodeId,
    },
    /// This node has no working replica of the group. Nothing happened.
    #[error("the group can not be served by this node: {0}")]
    Unavailable(String),
    /// It may or may not take effect.
    #[error("the outcome of the request is unknown: {0}")]
    OutcomeUnknown(String),
    /// The node is stopping. The request may or may not take effect.
    #[error("the node is stopping")]
    Stopping,
}

/// A change of a group on its way to the leader's log.
pub(crate) struct PendingChange {
    pub(crate) group: GroupId,
    pub(crate) change: Change,
    pub(crate) reply: PendingReply,
}

#[derive(PartialEq)]
pub(crate) enum Change {
    /// A membership change, valid only at `epoch`.
    Members { epoch: Epoch, change: MembershipChange },
    /// A change defined by the state machine, valid only at `epoch`.
    Structural { epoch: Epoch, change: Bytes },
}

/// The reply of a proposal. Dropping it unanswered tells the proposer that the node is stopping.
pub struct PendingReply {
    reply: Option<ProposalReply>,
    /// The proposal's share of the budget, once the runtime has admitted it.
    pub(crate) permit: Option<Permit>,
    is_watched: bool,
    timeout_ms: Option<u16>,
}

impl PendingReply {
    /// A reply that answers this proposer exactly once.
    pub fn new(reply: ProposalReply) -> Self {
        PendingReply { reply: Some(reply), permit: None, is_watched: false, timeout_ms: None }
    }

    /// The same for a proposer that is also told of the commit.
    pub fn watched(reply: ProposalReply) -> Self {
        PendingReply { reply: Some(reply), permit: None, is_watched: true, timeout_ms: None }
    }

    /// Tells a [gate](crate::MultiRaft::set_gate) for how long the proposer waits from now on.
    #[must_use]
    #[inline]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = Some(u16::try_from(timeout.as_millis()).unwrap_or(u16::MAX));
        self
    }

    /// That time, if it was told, and at most 65 s.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(|ms| Duration::from_millis(ms.into()))
    }

    /// See [`Proposer::committed`].
    pub fn note_commit(&mut self, index: Index) {
        if self.is_watched
            && let Some(reply) = &mut self.reply
        {
            reply.committed(index);
        }
    }

    /// Answers the proposer.
    pub fn send(mut self, result: Result<Vec<CommandOutcome>, RequestError>) {
        if let Some(reply) = self.reply.take() {
            reply.answer(result);
        }
    }

    /// Whether the caller still waits.
    pub fn is_awaited(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.waits())
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        if let Some(reply) = self.reply.take() {
            reply.answer(Err(RequestError::Stopping));
        }
    }
}

/// A read on its way through the runtime; like [`PendingReply`] it is never
/// dropped unanswered.
pub(crate) struct PendingRead {
    reply: Option<ReadReply>,
    _permit: Permit,
}

impl PendingRead {
    /// The budget charge for one read.
    pub(crate) const BYTES: usize = 256;

    pub(crate) fn new(reply: ReadReply, permit: Permit) -> Self {
        PendingRead { reply: Some(reply), _permit: permit }
    }

    pub(crate) fn send(mut self, result: Result<Index, RequestError>) {
        if let Some(reply) = self.reply.take() {
            reply(result);
        }
    }
}

impl Drop for PendingRead {
    fn drop(&mut self) {
        if let Some(reply) = self.reply.take() {
            reply(Err(RequestError::Stopping));
        }
    }
}
