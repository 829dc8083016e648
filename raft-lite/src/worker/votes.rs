//! Votes on behalf of replicas that never existed on this node.
//!
//! A split's child may never be created here, because the parent has left this node or skipped the
//! split through a snapshot. Then only a snapshot from the child's leader can create it, and
//! electing that leader may need its vote. It has no entries and has made no promises, so it can
//! vote for the first candidate of each term, provided that the vote is durable. The vote is stored
//! in a *ballot*, an empty log at position zero, whose hard state the replica later inherits (TiKV
//! does the same for uninitialised peers).

use super::Worker;
use crate::{
    log_store::LogState,
    message::RaftMessage,
    types::{GroupId, HardState, LogPosition, NodeId},
};

impl LogState {
    /// Whether the log holds only the vote of an absent replica.
    pub fn is_ballot(&self) -> bool {
        self.start == LogPosition::default()
    }
}

impl Worker {
    /// The hard state of an absent replica; the default if it has not voted.
    pub(super) fn ballot(&self, id: GroupId) -> HardState {
        if let Some(newest) = self.outside.ballots.get(&id) {
            return *newest;
        }
        let log = self.parts.log.state(id).ok().flatten();
        log.filter(LogState::is_ballot).map(|log| log.hard_state).unwrap_or_default()
    }

    /// Votes in the name of a replica that is not here and never was.
    pub(super) fn vote_for_absent(&mut self, from: NodeId, request: &RaftMessage) {
        let id = request.group();
        if !matches!(self.parts.log.state(id), Ok(log) if log.is_none_or(|log| log.is_ballot())) {
            return;
        }
        let before = self.ballot(id);
        let Some((answer, after)) = request.vote_of_absent(before) else { return };
        if after != before {
            self.outside.create(id, LogPosition::default(), after);
            self.outside.ballots.insert(id, after);
        }
        tracing::info!(group = id.0, to = request.from().0, "voting for a replica to be");
        self.absent.ask(vec![(from, answer)]);
    }
}
