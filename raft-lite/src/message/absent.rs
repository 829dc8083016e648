//! Answers that a node gives in the name of a replica that is not in service there.

use raft::eraftpb;

use super::RaftMessage;
use crate::types::{HardState, INITIAL_POSITION};

impl RaftMessage {
    /// Answers a leader in the name of a replica that is not there yet, or not in
    /// service: it is alive and holds nothing that could be relied on. `None` if the
    /// message asks for no answer.
    ///
    /// The answer confirms neither a read nor a round, and acknowledges no entry. It rejects an
    /// append with the empty log of a split's new child. If the leader already assumes that log, it
    /// reports no log at all, so that the leader sends a snapshot.
    pub(crate) fn answer_of_absent(&self, installing: u64) -> Option<Self> {
        use eraftpb::MessageType::{
            MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse,
        };
        let is = |kind: eraftpb::MessageType| self.kind == kind as i32;
        let mut answer = RaftMessage {
            group: self.group,
            to: self.from,
            from: self.to,
            term: self.term,
            installing,
            ..Default::default()
        };
        if is(MsgHeartbeat) {
            answer.kind = MsgHeartbeatResponse as i32;
        } else if is(MsgAppend) {
            answer.kind = MsgAppendResponse as i32;
            (answer.index, answer.reject) = (self.index, true);
            let empty = INITIAL_POSITION.index.0;
            answer.reject_hint = if self.index > empty { empty } else { 0 };
        } else {
            return None;
        }
        Some(answer)
    }

    /// Marks whether the node may have lost the replica's data.
    pub(crate) fn of_lost(self, is_lost: bool) -> Self {
        RaftMessage { is_lost, ..self }
    }

    /// Answers a vote request for a replica that never existed here, with the hard state `before`.
    /// Returns the response and the new hard state; `None` if the request's term is stale.
    pub(crate) fn vote_of_absent(&self, before: HardState) -> Option<(Self, HardState)> {
        use eraftpb::MessageType::{
            MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVoteResponse,
        };
        let is_pre_vote = self.kind == MsgRequestPreVote as i32;
        let is_newer = self.term() > before.term;
        if self.term() < before.term && !is_pre_vote {
            return None;
        }
        let vote = before.vote.filter(|_| !is_newer);
        let is_granted =
            self.term() >= before.term && vote.is_none_or(|candidate| candidate == self.from());
        let mut after = before;
        if !is_pre_vote {
            after.term = self.term();
            after.vote = if is_granted { Some(self.from()) } else { vote };
        }
        let kind = if is_pre_vote { MsgRequestPreVoteResponse } else { MsgRequestVoteResponse };
        let answer = RaftMessage {
            group: self.group,
            kind: kind as i32,
            to: self.from,
            from: self.to,
            // A rejection tells the candidate of a possibly newer term.
            term: if is_granted { self.term } else { before.term.0.max(1) },
            reject: !is_granted,
            ..Default::default()
        };
        Some((answer, after))
    }
}
