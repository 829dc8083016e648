//! Answers that a node gives in the name of a replica that is not in service there.

use raft::eraftpb;

use super::RaftMessage;
use crate::types::{HardState, INITIAL_POSITION};

impl RaftMessage {
    /// Answers a leader in the name of a replica that is not there yet, or not in
    /// service: it is alive and holds nothing that could be relied on. `None` if the
    /// message asks for no answer.
    ///
    /// The answer confirms neither a read nor a round, and acknowledges no entry. To an
    /// append it says that the replica has an empty log, as one that a split makes will
    /// have; if the leader takes it for such a one already, that it has not even that, and
    /// needs a snapshot.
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

    /// The same answer, of a replica that its node may have lost, or not.
    pub(crate) fn of_lost(self, is_lost: bool) -> Self {
        RaftMessage { is_lost, ..self }
    }

    /// Answers a request for a vote in the name of a replica that never was here and has
    /// voted as in `before`. Gives the answer, and how it has voted after it; `None` if
    /// the request is of a term that is over.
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
            // Who is refused learns of a term that it has not heard of.
            term: if is_granted { self.term } else { before.term.0.max(1) },
            reject: !is_granted,
            ..Default::default()
        };
        Some((answer, after))
    }
}
