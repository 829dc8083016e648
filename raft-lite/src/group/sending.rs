//! What a replica's messages carry besides `raft`'s own fields, and what is kept
//! from them.

use std::mem;

use raft::{
    ProgressState,
    eraftpb::{self, MessageType},
};

use super::{Group, is_echo, is_leader_contact};
use crate::{
    message::{Envelope, RaftMessage},
    planted::planted,
    round::Round,
    types::{Index, ReplicaId},
};

impl Group {
    pub(super) fn send(&mut self, messages: Vec<eraftpb::Message>, round: &mut Round) {
        if messages.is_empty() {
            return;
        }
        let (marks, is_overfed) = (self.marks_heartbeats(), self.is_overfed());
        let mut leads_round = None;
        let mut time_ms = 0;
        if self.is_leader() {
            time_ms = self.time_to_tell(round.now);
            let spared = self.least_needed().max(self.retained_after());
            self.replicated_by_all = self.replicated_by_all.max(spared);
            leads_round = Some(self.lease.stamp(round.now));
        }
        for mut message in self.cut_large(messages) {
            let Some(node) = self.node_of(ReplicaId(message.to)) else {
                continue;
            };
            match message.get_msg_type() {
                MessageType::MsgTimeoutNow => {
                    // From here on another replica may lead without waiting.
                    self.lease.give_up();
                    self.shared.set_lease_end(None);
                }
                MessageType::MsgAppend if self.overfed.contains(&ReplicaId(message.to)) => {
                    message.entries.clear();
                }
                MessageType::MsgSnapshot => {
                    self.installers.insert(ReplicaId(message.to), round.now);
                }
                kind if is_echo(kind) => {
                    message.commit_term = self.term_of_committed(message.commit);
                }
                _ => {}
            }
            if leads_round.is_some() {
                self.hide_unapplied(&mut message);
            }
            let marked = marks && is_heartbeat(message.get_msg_type());
            let envelope = Envelope {
                replicated_by_all: self.replicated_by_all.0,
                round: leads_round.unwrap_or_else(|| self.seen_round(message.term)),
                installing: self.installing.0,
                asleep: marked,
                sleeps_without: if marked { self.sleeps_without() } else { Vec::new() },
                time_ms,
                is_lost: false,
                is_overfed,
            };
            let message = RaftMessage::from_raft(self.id(), message, envelope);
            round.send(node, message);
        }
    }

    /// Cuts appends that `raft` has merged into ones of bounded size, so that what is
    /// urgent need not wait long for them.
    fn cut_large(&self, messages: Vec<eraftpb::Message>) -> Vec<eraftpb::Message> {
        let mut cut = Vec::with_capacity(messages.len());
        for mut message in messages {
            drop_misplaced_entries(&mut message);
            if message.get_msg_type() != MessageType::MsgAppend || message.entries.len() < 2 {
                cut.push(message);
                continue;
            }
            let entries: Vec<eraftpb::Entry> = message.take_entries().into();
            let mut bytes = 0;
            for entry in entries {
                let size = entry.data.len() as u64 + entry.context.len() as u64;
                if let Some(last) = message.entries.last()
                    && bytes + size > self.max_message_bytes
                {
                    let (index, log_term) = (last.index, last.term);
                    let next = eraftpb::Message { index, log_term, ..header(&message) };
                    cut.push(mem::replace(&mut message, next));
                    bytes = 0;
                }
                bytes += size;
                message.entries.push(entry);
            }
            cut.push(message);
        }
        cut
    }

    /// Keeps from a follower what this leader, which answers reads by itself, has
    /// committed and not yet applied: the follower would let it be read.
    fn hide_unapplied(&self, message: &mut eraftpb::Message) {
        let shown = self.shown().0;
        match message.get_msg_type() {
            MessageType::MsgReadIndexResp => message.index = message.index.min(shown),
            kind if is_leader_contact(kind) => message.commit = message.commit.min(shown),
            _ => {}
        }
    }

    /// Up to where this leader's log may have been read: what it applied and has taken
    /// up, and what came before it led.
    pub(super) fn shown(&self) -> Index {
        if planted("lease read during unapplied split") {
            return Index(u64::MAX);
        }
        Index(self.node.raft.raft_log.applied).max(self.shared.lead_start())
    }

    /// Notes the newest round of the present term's leader.
    pub(super) fn note_round(&mut self, round: u64) {
        let term = self.node.raft.term;
        let newest = if self.leader_round.0 == term { self.leader_round.1 } else { 0 };
        self.leader_round = (term, newest.max(round));
    }

    /// The newest round seen of the leader of a term; 0 if none was.
    pub(super) fn seen_round(&self, term: u64) -> u64 {
        if self.leader_round.0 == term { self.leader_round.1 } else { 0 }
    }

    /// The index up to which every replica is known to hold the log durably, or
    /// will once it has installed its snapshot.
    pub(super) fn least_needed(&self) -> Index {
        self.needs().min().unwrap_or(Index(0))
    }

    /// The same of each replica.
    pub(super) fn needs(&self) -> impl Iterator<Item = Index> {
        let raft = &self.node.raft;
        raft.prs().iter().map(|(id, progress)| match progress.state {
            _ if *id == raft.id => Index(raft.raft_log.persisted),
            ProgressState::Snapshot => Index(progress.matched.max(progress.pending_snapshot)),
            ProgressState::Probe | ProgressState::Replicate => Index(progress.matched),
        })
    }
}

/// raft-rs 0.7.0 adds entries to an empty append that waits to be sent, even if they belong elsewhere
/// in the log. The append leaves as it was made, and the entries are sent again like lost ones.
fn drop_misplaced_entries(message: &mut eraftpb::Message) {
    if message.get_msg_type() == MessageType::MsgAppend
        && message.entries.first().is_some_and(|first| first.index != message.index + 1)
    {
        message.entries.clear();
    }
}

/// An append without its entries.
fn header(append: &eraftpb::Message) -> eraftpb::Message {
    eraftpb::Message {
        msg_type: append.msg_type,
        to: append.to,
        from: append.from,
        term: append.term,
        commit: append.commit,
        ..Default::default()
    }
}

fn is_heartbeat(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_leaves_without_entries_that_do_not_follow_its_index() {
        for (first, kept) in [(8, 1), (7, 0), (20, 0)] {
            let mut append = eraftpb::Message { index: 7, ..Default::default() };
            append.set_msg_type(MessageType::MsgAppend);
            append.entries.push(eraftpb::Entry { index: first, ..Default::default() });
            drop_misplaced_entries(&mut append);
            assert_eq!(append.entries.len(), kept, "entry {first}");
        }
    }
}
