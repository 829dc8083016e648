//! The items in a worker's inbox.

use bytes::Bytes;

use crate::{
    applier::Notice,
    budget::Permit,
    group::MemberProgress,
    membership::Membership,
    message::RaftMessage,
    proposal::{PendingChange, PendingRead, Proposal, RequestError},
    snapshot::SnapshotMeta,
    state_machine::ApplyError,
    types::{Epoch, GroupId, NodeId, ReplicaId},
};

pub(crate) enum Input {
    Propose(Proposal),
    /// Proposals that arrived together, for any groups of this worker.
    ProposeAll(Vec<Proposal>),
    Read(GroupId, PendingRead),
    /// Reads that arrived together, for any groups of this worker.
    ReadAll(Vec<(GroupId, PendingRead)>),
    /// From another node, for any groups of this worker.
    Messages(NodeId, Vec<RaftMessage>, Option<Permit>),
    Change(PendingChange),
    /// Ask a voter to take over the leadership.
    Transfer(GroupId, ReplicaId, Answer<()>),
    /// Report the members' replication progress.
    Progress(GroupId, Answer<Vec<MemberProgress>>),
    /// Remove a replica whose group no longer exists.
    Remove(GroupId, ReplicaId),
    /// A replica was removed from its group, which has these members now, at this epoch.
    Removed(GroupId, ReplicaId, Membership, Epoch),
    /// From an applier.
    Notice(Notice),
    /// A snapshot was made for replicas that are far behind.
    SnapshotMade(GroupId, Result<SnapshotMeta, ApplyError>),
    /// The data of the snapshot being fetched is here.
    Fetched(GroupId, Result<Bytes, String>),
    /// No more inputs follow.
    Stop,
}

/// Called with the outcome of a small request; dropped if the node is stopping.
pub(crate) type Answer<T> = Box<dyn FnOnce(Result<T, RequestError>) + Send>;

impl Input {
    /// How many inputs it stands for.
    pub(crate) fn count(&self) -> usize {
        match self {
            Input::ProposeAll(proposals) => proposals.len(),
            Input::ReadAll(reads) => reads.len(),
            _ => 1,
        }
    }

    /// Bytes of what it may add to the log.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Input::Propose(proposal) => proposal.bytes(),
            Input::ProposeAll(proposals) => proposals.iter().map(Proposal::bytes).sum(),
            Input::Messages(_, messages, _) => messages.iter().map(RaftMessage::size).sum(),
            _ => 0,
        }
    }

    /// Refuses the input because the inbox is full.
    pub(crate) fn refuse(self) {
        match self {
            Input::Propose(proposal) => proposal.reply.send(Err(RequestError::Overloaded)),
            Input::ProposeAll(all) => all.into_iter().map(Input::Propose).for_each(Input::refuse),
            Input::Read(_, read) => read.send(Err(RequestError::Overloaded)),
            Input::ReadAll(all) => {
                all.into_iter().for_each(|(group, read)| Input::Read(group, read).refuse());
            }
            Input::Change(change) => change.reply.send(Err(RequestError::Overloaded)),
            Input::Transfer(_, _, answer) => answer(Err(RequestError::Overloaded)),
            Input::Progress(_, answer) => answer(Err(RequestError::Overloaded)),
            // These have no caller to answer. Raft retransmits its messages.
            Input::Messages(..)
            | Input::Remove(..)
            | Input::Removed(..)
            | Input::Notice(_)
            | Input::SnapshotMade(..)
            | Input::Fetched(..)
            | Input::Stop => {}
        }
    }
}
