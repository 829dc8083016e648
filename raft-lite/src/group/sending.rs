//! Prepares outgoing messages: adds the envelope, and hides unapplied commits.

use raft::eraftpb::{self, MessageType};

use super::{Group, is_echo, is_leader_contact, stepping::tells_state};
use crate::{
    message::{Envelope, RaftMessage},
    round::Round,
    types::{Index, ReplicaId, Term},
};

impl Group {
    pub(super) fn send(&mut self, messages: Vec<eraftpb::Message>, round: &mut Round) {
        if messages.is_empty() {
            return;
        }
        // A vote must not leave while this node still confirms the reads of an earlier leader.
        self.replica.shared.set_sending_term(Term(self.replica.node.raft.term));
        let marks = self.quiescence.marks_heartbeats();
        let is_overfed = self.handover.is_overfed(self.retention.log_size());
        let mut leads_round = None;
        let mut time_ms = 0;
        if self.replica.is_leader() {
            time_ms = self.time.tell(&self.replica, &self.handover, &self.clocks, round.now);
            self.retention.note_replicated(self.retention.all_have(&self.replica));
            leads_round = Some(self.lease.stamp(round.now));
        }
        for mut message in self.flow.cut_large(messages) {
            let Some(node) = self.replica.node_of(ReplicaId(message.to)) else {
                continue;
            };
            match message.get_msg_type() {
                MessageType::MsgTimeoutNow => {
                    // From here on another replica may lead without waiting.
                    self.lease.give_up();
                    self.replica.shared.set_lease_end(None);
                }
                MessageType::MsgAppend if self.followers.is_overfed(ReplicaId(message.to)) => {
                    message.entries.clear();
                }
                MessageType::MsgSnapshot => {
                    self.followers.note_snapshot_offered(ReplicaId(message.to), round.now);
                }
                kind if is_echo(kind) => {
                    message.commit_term =
                        self.handover.term_of_committed(&self.replica, message.commit);
                }
                _ => {}
            }
            if leads_round.is_some() {
                hide_unapplied(&mut message, self.replica.shown());
            }
            let marked = marks && is_heartbeat(message.get_msg_type());
            let envelope = Envelope {
                replicated_by_all: self.retention.replicated_by_all().0,
                round: leads_round.unwrap_or_else(|| self.elections.seen_round(message.term)),
                installing: self.installing.0,
                asleep: marked,
                sleeps_without: if marked { self.quiescence.sleeps_without() } else { Vec::new() },
                time_ms,
                is_lost: false,
                is_overfed,
                state: match message.get_msg_type() {
                    kind if is_echo(kind) => self.replica.shared.state.compared(message.term),
                    kind => {
                        self.replica.state.filter(|_| round.sends_state_hashes && tells_state(kind))
                    }
                },
            };
            let message = RaftMessage::from_raft(self.replica.group(), message, envelope);
            round.send(node, message);
        }
    }
}

/// Hides commits that this leader has not applied: otherwise a follower read could be ahead of a
/// lease read here.
fn hide_unapplied(message: &mut eraftpb::Message, Index(shown): Index) {
    match message.get_msg_type() {
        // A candidate takes the commit index in a refusal, too.
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse
            if message.commit > shown =>
        {
            (message.commit, message.commit_term) = (0, 0);
        }
        kind if is_leader_contact(kind) => message.commit = message.commit.min(shown),
        _ => {}
    }
}

fn is_heartbeat(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_vote_tells_of_no_commit_that_the_leader_has_not_applied() {
        let told = |commit| {
            let msg_type = MessageType::MsgRequestPreVoteResponse;
            let mut refusal =
                eraftpb::Message { msg_type, commit, commit_term: 6, ..Default::default() };
            hide_unapplied(&mut refusal, Index(9));
            (refusal.commit, refusal.commit_term)
        };
        assert_eq!([told(9), told(10)], [(9, 6), (0, 0)]);
    }
}
