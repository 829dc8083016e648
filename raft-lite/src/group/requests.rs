//! The requests under way in a group: proposals until they are handed to the
//! applier, reads until the leader is known to lead and their index is applied.

use std::mem;

use raft::eraftpb::{self, MessageType};

use super::{Group, InFlight, UnconfirmedReads};
use crate::{
    clock::BootTime,
    config::Config,
    entry::{Command, EntryKind, Payload},
    planted::{forgotten_by, planted},
    proposal::{PendingProposal, PendingRead, RequestError},
    types::{Index, NodeId},
};

/// How large an entry is, or may be.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntrySize {
    /// Bytes of its commands.
    bytes: usize,
    /// Bytes that these are expected to come to.
    output_bytes: usize,
}

impl EntrySize {
    /// Of an entry that holds more than one proposal.
    pub(super) fn largest(config: &Config) -> Self {
        let (bytes, output_bytes) = (config.max_entry_bytes, config.max_entry_output_bytes);
        EntrySize { bytes, output_bytes }
    }

    fn with(self, proposal: &PendingProposal) -> Self {
        let bytes: usize = proposal.commands.iter().map(Command::size).sum();
        let output_bytes = self.output_bytes.saturating_add(proposal.output_bytes);
        EntrySize { bytes: self.bytes + bytes, output_bytes }
    }

    fn fits(self, most: EntrySize) -> bool {
        self.bytes <= most.bytes && self.output_bytes <= most.output_bytes
    }
}

/// Merges proposals, in their order, into as few entries as their sizes allow.
fn merge(proposals: Vec<PendingProposal>, most: EntrySize) -> Vec<Vec<PendingProposal>> {
    let mut entries: Vec<Vec<PendingProposal>> = Vec::new();
    let mut size = EntrySize::default();
    for proposal in proposals {
        let together = size.with(&proposal);
        match entries.last_mut().filter(|_| together.fits(most)) {
            Some(entry) => {
                size = together;
                entry.push(proposal);
            }
            None => {
                size = EntrySize::default().with(&proposal);
                entries.push(vec![proposal]);
            }
        }
    }
    entries
}

impl Group {
    /// Accepts commands; they are proposed when the round is collected.
    pub(crate) fn propose(&mut self, proposal: PendingProposal) {
        if !proposal.makes_room
            && self.is_leader()
            && let Some(node) = self.full_disk()
        {
            return proposal.reply.send(Err(RequestError::DiskFull { node }));
        }
        self.rouse();
        self.proposals.push(proposal);
    }

    /// A node of a voter whose disk is nearly full. Learners count for nothing: one whose disk is
    /// full takes no entries.
    fn full_disk(&self) -> Option<NodeId> {
        let own = self.node_of(self.shared.replica)?;
        let voters = || self.membership.halves().flat_map(|half| half.values().copied()).collect();
        self.liveness.full_disk(own, voters)
    }

    /// Accepts a linearizable read.
    pub(crate) fn read(&mut self, read: PendingRead) {
        self.rouse();
        self.new_reads.push(read);
    }

    /// Answers everything that only a leader can answer.
    pub(super) fn fail_requests(&mut self, reason: &str, of_reads: RequestError) {
        let in_flight = mem::take(&mut self.in_flight).into_iter();
        let replies = in_flight.flat_map(|in_flight| in_flight.replies).collect();
        for (reply, _) in forgotten_by("proposal forgotten", replies) {
            reply.send(Err(RequestError::OutcomeUnknown(reason.to_owned())));
        }
        let unconfirmed = mem::take(&mut self.unconfirmed);
        for read in unconfirmed.into_values().flat_map(|waiting| waiting.reads) {
            read.send(Err(of_reads.clone()));
        }
    }

    /// Proposes what waits.
    pub(super) fn propose_waiting(&mut self, now: BootTime) {
        self.drop_abandoned();
        if self.proposals.is_empty() {
            return;
        }
        if !self.is_leader() {
            let error = self.not_leader();
            for proposal in self.proposals.drain(..) {
                proposal.reply.send(Err(error.clone()));
            }
            return;
        }
        let time_ms = self.advance_time(now);
        for merged in merge(mem::take(&mut self.proposals), self.max_entry) {
            self.propose_entry(merged, time_ms);
        }
    }

    /// What nobody waits for any more need not cost a log entry on every replica.
    fn drop_abandoned(&mut self) {
        let is_abandoned = |proposal: &mut PendingProposal| !proposal.reply.is_awaited();
        for proposal in self.proposals.extract_if(.., is_abandoned) {
            proposal.reply.send(Err(RequestError::Abandoned));
        }
    }

    fn propose_entry(&mut self, merged: Vec<PendingProposal>, time_ms: u64) {
        let mut payload = Payload {
            kind: EntryKind::Commands as i32,
            epoch: self.epoch.0,
            time_ms,
            ..Default::default()
        };
        let mut replies = Vec::with_capacity(merged.len());
        for proposal in merged {
            replies.push((proposal.reply, proposal.commands.len()));
            payload.commands.extend(proposal.commands);
        }
        if self.node.raft.lead_transferee.is_some() {
            let reason = "its leadership is being handed over".to_owned();
            for (reply, _) in replies {
                reply.send(Err(RequestError::Unavailable(reason.clone())));
            }
            return;
        }
        self.limit_in_flight();
        match self.node.propose(Vec::new(), payload.encode_entry()) {
            Ok(()) => {
                let position = self.last_position();
                self.in_flight.push_back(InFlight { position, replies });
            }
            Err(error) => {
                tracing::debug!(group = self.id().0, "proposal dropped: {error}");
                for (reply, _) in replies {
                    reply.send(Err(RequestError::Overloaded));
                }
            }
        }
    }

    /// Asks the leader's confirmation for the reads that wait.
    pub(super) fn ask_reads(&mut self, now: BootTime) {
        if self.new_reads.is_empty() {
            return;
        }
        if self.node.raft.leader_id == raft::INVALID_ID || self.is_removed() {
            let error = self.not_leader();
            for read in self.new_reads.drain(..) {
                read.send(Err(error.clone()));
            }
            return;
        }
        // Before the first commit of its term a leader drops reads silently: they
        // wait here until then. A follower's are asked again after a while.
        if self.is_leader() && !self.node.raft.commit_to_current_term() {
            return;
        }
        let context = self.next_read_context;
        self.next_read_context = self.next_read_context.wrapping_add(1);
        let reads = mem::take(&mut self.new_reads);
        self.unconfirmed.insert(context, UnconfirmedReads { asked: now, reads });
        self.node.read_index(context.to_be_bytes().to_vec());
    }

    /// Whether reads may be answered by the lease, if there is one: this node's clock must be
    /// fit to measure it.
    pub(super) fn may_read_by_lease(&self) -> bool {
        self.lease_reads && !self.clocks.is_slow()
    }

    /// Answers a follower's read within the lease, without asking the others.
    /// Returns whether it did.
    pub(super) fn answer_by_lease(&mut self, question: &eraftpb::Message, now: BootTime) -> bool {
        let raft = &self.node.raft;
        if !self.is_leader() || !raft.commit_to_current_term() {
            return false;
        }
        if !self.shared.lease_holds(now) && !planted("follower read without lease") {
            return false;
        }
        let mut answer = eraftpb::Message {
            to: question.from,
            from: raft.id,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: question.entries.clone(),
            ..Default::default()
        };
        answer.set_msg_type(MessageType::MsgReadIndexResp);
        self.answers.push(answer);
        // The follower can answer once it knows that the index is committed.
        let known = raft.prs().get(question.from).map(|progress| progress.committed_index);
        if known.is_some_and(|known| known < self.shown().0.min(raft.raft_log.committed)) {
            self.node.raft.send_append(question.from);
        }
        true
    }

    /// Takes back reads whose confirmation did not come in time: the message may
    /// have been lost. They are asked again under a new context.
    pub(super) fn retry_stale_reads(&mut self, now: BootTime) {
        let timeout = self.election_timeout;
        let stale = self.unconfirmed.extract_if(.., |_, waiting| now >= waiting.asked + timeout);
        let stale: Vec<_> = stale.flat_map(|(_, waiting)| waiting.reads).collect();
        self.new_reads.extend(forgotten_by("stale read forgotten", stale));
    }

    pub(super) fn confirm_reads(&mut self, index: Index, context: &[u8]) {
        let Ok(context) = context.try_into().map(u64::from_be_bytes) else {
            return;
        };
        if let Some(waiting) = self.unconfirmed.remove(&context) {
            self.confirmed.push((index, waiting.reads));
        }
    }

    /// Answers everything that waits, because the replica goes out of service.
    pub(crate) fn abandon(&mut self, reason: &str) {
        self.fail_requests(reason, RequestError::Unavailable(reason.to_owned()));
        let proposals = self.proposals.drain(..).map(|proposal| proposal.reply);
        for reply in proposals.chain(self.changes.drain(..).map(|change| change.reply)) {
            reply.send(Err(RequestError::Unavailable(reason.to_owned())));
        }
        let confirmed = mem::take(&mut self.confirmed).into_iter().flat_map(|(_, reads)| reads);
        let reads = mem::take(&mut self.new_reads).into_iter().chain(confirmed).collect();
        for read in forgotten_by("read forgotten with replica", reads) {
            read.send(Err(RequestError::Unavailable(reason.to_owned())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        proposal::{Budget, PendingReply},
        state_machine::CommandOutcome,
        types::GroupId,
    };

    /// One command without a payload, and what it is expected to come to.
    fn proposal(output_bytes: usize) -> PendingProposal {
        let reply = Box::new(|_: Result<Vec<CommandOutcome>, RequestError>| {});
        PendingProposal {
            group: GroupId(1),
            commands: vec![Command::default()],
            makes_room: false,
            output_bytes,
            reply: PendingReply::new(reply, Budget::new(1).take(1).expect("it is the first")),
        }
    }

    fn merged(outputs: &[usize]) -> Vec<usize> {
        let most = EntrySize { bytes: 3 * Command::default().size(), output_bytes: 100 };
        let proposals = outputs.iter().copied().map(proposal).collect();
        merge(proposals, most).iter().map(Vec::len).collect()
    }

    #[test]
    fn proposals_share_an_entry_as_long_as_neither_they_nor_their_answers_are_too_much() {
        assert!(merged(&[]).is_empty());
        assert_eq!(merged(&[1; 7]), [3, 3, 1]);
        assert_eq!(merged(&[60, 40, 1, 60, 40]), [2, 2, 1]);
        // A single one goes however large it is, and holds none of the others up.
        assert_eq!(merged(&[1, usize::MAX, 1]), [1, 1, 1]);
    }
}
