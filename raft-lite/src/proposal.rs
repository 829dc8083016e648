//! What callers hand to the runtime, and how they are answered.

use bytes::Bytes;

use crate::{
    budget::Permit,
    entry::Command,
    membership::MembershipChange,
    state_machine::CommandOutcome,
    types::{Epoch, GroupId, Index, NodeId},
};

/// Who makes a proposal. A closure that takes the outcomes is one who waits for them however long it
/// takes.
pub trait Proposer: Send {
    /// Called exactly once with the outcome of each command of the proposal, in
    /// order. Runs on a thread of the runtime: it must be short and not block.
    fn answer(self: Box<Self>, outcomes: Result<Vec<CommandOutcome>, RequestError>);

    /// Whether anybody waits for the outcomes still. What nobody waits for does not enter the log.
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

/// Who is told what became of a proposal.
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
    /// The commands. Without any it moves on nothing but the replicated time, as far as
    /// the leader lets it.
    pub commands: Vec<Command>,
    /// Whether they only remove: such are taken even while a disk is nearly full.
    pub makes_room: bool,
    /// Bytes that their outcomes are expected to come to: commands that are answered with much share
    /// an entry with few others.
    pub output_bytes: usize,
    /// Who is told the outcome.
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
    /// The request makes no sense as the group is now. Nothing happened.
    #[error("refused: {0}")]
    Refused(String),
    /// Too much is waiting already. Nothing happened.
    #[error("too many requests are waiting")]
    Overloaded,
    /// Whoever asked had given up before it was the request's turn. Nothing happened.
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

/// What is to change.
pub(crate) enum Change {
    /// Other members, for the reasons there were at an epoch.
    Members { epoch: Epoch, change: MembershipChange },
    /// What the state machine defines, for the reasons there were at an epoch.
    Structural { epoch: Epoch, change: Bytes },
}

/// The reply of a proposal. Dropping it unanswered tells the proposer that the node is stopping.
pub struct PendingReply {
    reply: Option<ProposalReply>,
    /// The proposal's share of the budget, once the runtime has admitted it.
    pub(crate) permit: Option<Permit>,
    is_watched: bool,
}

impl PendingReply {
    /// A reply that answers this proposer exactly once.
    pub fn new(reply: ProposalReply) -> Self {
        PendingReply { reply: Some(reply), permit: None, is_watched: false }
    }

    /// The same for a proposer that is also told of the commit.
    pub fn watched(reply: ProposalReply) -> Self {
        PendingReply { reply: Some(reply), permit: None, is_watched: true }
    }

    pub(crate) fn note_commit(&mut self, index: Index) {
        if self.is_watched
            && let Some(reply) = &mut self.reply
        {
            reply.committed(index);
        }
    }

    pub(crate) fn send(mut self, result: Result<Vec<CommandOutcome>, RequestError>) {
        if let Some(reply) = self.reply.take() {
            reply.answer(result);
        }
    }

    /// Whether anybody waits for it still.
    pub(crate) fn is_awaited(&self) -> bool {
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
    /// What one read takes out of the budget.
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
