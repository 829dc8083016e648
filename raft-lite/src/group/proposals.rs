//! Proposals of a group, until their entries are handed to the applier.
//!
//! Invariants:
//! - commands enter the log in the order in which they were accepted;
//! - proposals in flight are in the order of the log;
//! - a reply goes to the applier only with the entry of its own index and term;
//! - every proposal is answered once, here or by the applier.

mod changes;

use std::{collections::VecDeque, iter, mem};

pub(super) use changes::propose_change_of_members;

use super::{Flow, LEADER_CHANGED, Replica};
use crate::{
    applier::EntryReplies,
    config::Config,
    entropy::Entropy,
    entry::{Entry, EntryKind},
    log_store::LogEntry,
    planted::forgotten_by,
    proposal::{PendingChange, PendingReply, Proposal, RequestError},
    types::{Index, LogPosition},
    work::Work,
};

/// How large an entry is, or may be.
#[derive(Clone, Copy, Debug, Default)]
struct EntrySize {
    /// Bytes of its commands.
    bytes: usize,
    /// Their expected output bytes.
    output_bytes: usize,
}

impl EntrySize {
    /// The limit for an entry that holds more than one proposal.
    fn largest(config: &Config) -> Self {
        let (bytes, output_bytes) = (config.max_entry_bytes, config.max_entry_output_bytes);
        EntrySize { bytes, output_bytes }
    }

    fn with(self, proposal: &Proposal) -> Self {
        let output_bytes = self.output_bytes.saturating_add(proposal.output_bytes);
        EntrySize { bytes: self.bytes + proposal.bytes(), output_bytes }
    }

    fn fits(self, most: EntrySize) -> bool {
        self.bytes <= most.bytes && self.output_bytes <= most.output_bytes
    }
}

/// Merges proposals, in their order, into as few entries as their sizes allow.
fn merge(proposals: Vec<Proposal>, most: EntrySize) -> impl Iterator<Item = Vec<Proposal>> {
    let mut rest = proposals.into_iter();
    iter::from_fn(move || {
        let (first, others) = rest.as_slice().split_first()?;
        let mut size = EntrySize::default().with(first);
        let fitting = others.iter().take_while(|proposal| {
            size = size.with(proposal);
            size.fits(most)
        });
        let count = 1 + fitting.count();
        Some(match count == rest.len() {
            // Usually all fit: collecting the whole iterator reuses its allocation.
            true => mem::take(&mut rest).collect(),
            false => rest.by_ref().take(count).collect(),
        })
    })
}

pub(super) fn handed_over() -> RequestError {
    RequestError::Unavailable("its leadership is being handed over".to_owned())
}

/// Proposals that share an entry, waiting for it to be applied.
struct InFlight {
    position: LogPosition,
    replies: Vec<(PendingReply, usize)>,
}

pub(super) struct Proposals {
    commands: Vec<Proposal>,
    /// Changes of the group and its members to be proposed.
    changes: Vec<PendingChange>,
    /// The last structural entry that this leader proposed.
    proposed_structural: Index,
    in_flight: VecDeque<InFlight>,
    max_entry: EntrySize,
    entropy: Entropy,
}

impl Proposals {
    pub(super) fn new(config: &Config) -> Self {
        Proposals {
            commands: Vec::new(),
            changes: Vec::new(),
            proposed_structural: Index(0),
            in_flight: VecDeque::new(),
            max_entry: EntrySize::largest(config),
            entropy: config.entropy.clone(),
        }
    }

    pub(super) fn accept(&mut self, proposal: Proposal) {
        self.commands.push(proposal);
    }

    /// Whether anything waits to be proposed.
    pub(super) fn has_waiting(&self) -> bool {
        !self.commands.is_empty() || !self.changes.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.has_waiting() && self.in_flight.is_empty()
    }

    /// Proposes the commands that wait. `time_ms` is asked only if there are any.
    pub(super) fn propose_commands(
        &mut self,
        replica: &mut Replica,
        flow: &Flow,
        work: &mut Work,
        time_ms: impl FnOnce(&Replica) -> u64,
    ) {
        self.drop_abandoned();
        if self.commands.is_empty() {
            return;
        }
        if !replica.is_leader() {
            let error = replica.not_leader();
            for proposal in self.commands.drain(..) {
                proposal.reply.send(Err(error.clone()));
            }
            return;
        }
        let time_ms = time_ms(replica);
        for merged in merge(mem::take(&mut self.commands), self.max_entry) {
            if let Some(commands) = self.propose_entry(replica, flow, merged, time_ms) {
                work.proposed_entries += 1;
                work.proposed_commands += commands as u64;
            }
        }
    }

    /// Refuses the commands that wait.
    pub(super) fn refuse_commands(&mut self, error: fn() -> RequestError) {
        for proposal in self.commands.drain(..) {
            proposal.reply.send(Err(error()));
        }
    }

    /// Drops proposals whose caller has given up, to save a log entry on every replica.
    fn drop_abandoned(&mut self) {
        let is_abandoned = |proposal: &mut Proposal| !proposal.reply.is_awaited();
        for proposal in self.commands.extract_if(.., is_abandoned) {
            proposal.reply.send(Err(RequestError::Abandoned));
        }
    }

    /// Returns the number of commands in the entry, unless it was refused.
    fn propose_entry(
        &mut self,
        replica: &mut Replica,
        flow: &Flow,
        merged: Vec<Proposal>,
        time_ms: u64,
    ) -> Option<usize> {
        let mut entry = Entry {
            kind: EntryKind::Commands as i32,
            epoch: replica.epoch().0,
            time_ms,
            entropy: self.entropy.draw(),
            ..Default::default()
        };
        let mut replies = Vec::with_capacity(merged.len());
        for proposal in merged {
            replies.push((proposal.reply, proposal.commands.len()));
            if entry.commands.is_empty() {
                // Most entries of a node with many groups have one proposal, and need no list of their own.
                entry.commands = proposal.commands;
            } else {
                entry.commands.extend(proposal.commands);
            }
        }
        if replica.node.raft.lead_transferee.is_some() {
            for (reply, _) in replies {
                reply.send(Err(handed_over()));
            }
            return None;
        }
        flow.limit_in_flight(replica);
        match replica.node.propose(Vec::new(), entry.encode()) {
            Ok(()) => {
                let position = replica.last_position();
                self.in_flight.push_back(InFlight { position, replies });
                Some(entry.commands.len())
            }
            Err(error) => {
                tracing::debug!(group = replica.group().0, "proposal dropped: {error}");
                for (reply, _) in replies {
                    reply.send(Err(RequestError::Overloaded));
                }
                None
            }
        }
    }

    /// Takes the replies that go to the applier with these committed entries. Proposals whose
    /// entry was replaced by another leader's are answered here.
    pub(super) fn take_replies(&mut self, entries: &[LogEntry]) -> Vec<EntryReplies> {
        let Some(last) = entries.last() else { return Vec::new() };
        let mut replies = Vec::new();
        while let Some(mut waiting) =
            self.in_flight.pop_front_if(|waiting| waiting.position.index <= last.index())
        {
            let index = (waiting.position.index.0 - entries[0].index().0) as usize;
            if entries[index].term() == waiting.position.term {
                for (reply, _) in &mut waiting.replies {
                    reply.note_commit(waiting.position.index);
                }
                replies
                    .push(EntryReplies { index: waiting.position.index, replies: waiting.replies });
            } else {
                for (reply, _) in waiting.replies {
                    reply.send(Err(RequestError::OutcomeUnknown(LEADER_CHANGED.to_owned())));
                }
            }
        }
        replies
    }

    /// Answers the proposals that are in the log: their outcome is unknown.
    pub(super) fn fail_in_flight(&mut self, reason: &str) {
        let in_flight = mem::take(&mut self.in_flight).into_iter();
        let replies = in_flight.flat_map(|in_flight| in_flight.replies).collect();
        for (reply, _) in forgotten_by("proposal forgotten", replies) {
            reply.send(Err(RequestError::OutcomeUnknown(reason.to_owned())));
        }
    }

    /// Answers the proposals that are not in the log.
    pub(super) fn fail_waiting(&mut self, reason: &str) {
        let proposals = self.commands.drain(..).map(|proposal| proposal.reply);
        for reply in proposals.chain(self.changes.drain(..).map(|change| change.reply)) {
            reply.send(Err(RequestError::Unavailable(reason.to_owned())));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use bytes::Bytes;

    use super::*;
    use crate::{
        entry::Command,
        state_machine::CommandOutcome,
        types::{GroupId, Term},
    };

    /// One command without a payload, with this expected output size.
    fn proposal(output_bytes: usize) -> Proposal {
        let reply = Box::new(|_: Result<Vec<CommandOutcome>, RequestError>| {});
        Proposal {
            group: GroupId(1),
            commands: vec![Command::default()],
            makes_room: false,
            output_bytes,
            reply: PendingReply::new(reply),
        }
    }

    fn merged(outputs: &[usize]) -> Vec<usize> {
        let most = EntrySize { bytes: 3 * Command::default().size(), output_bytes: 100 };
        let proposals = outputs.iter().copied().map(proposal).collect();
        merge(proposals, most).map(|entry| entry.len()).collect()
    }

    #[test]
    fn proposals_share_an_entry_as_long_as_neither_they_nor_their_answers_are_too_much() {
        assert!(merged(&[]).is_empty());
        assert_eq!(merged(&[1; 7]), [3, 3, 1]);
        assert_eq!(merged(&[60, 40, 1, 60, 40]), [2, 2, 1]);
        // An oversized proposal gets its own entry, and blocks no other.
        assert_eq!(merged(&[1, usize::MAX, 1]), [1, 1, 1]);
    }

    #[test]
    fn a_reply_goes_only_with_the_entry_of_its_index_and_term() {
        let mut proposals = Proposals::new(&Config::default());
        let (answer, answered) = channel();
        for index in 1..=3 {
            let answer = answer.clone();
            let reply = Box::new(move |result: Result<Vec<CommandOutcome>, RequestError>| {
                let _ = answer.send((index, result.err()));
            });
            let reply = PendingReply::new(reply);
            let position = LogPosition { index: Index(index), term: Term(1) };
            proposals.in_flight.push_back(InFlight { position, replies: vec![(reply, 1)] });
        }
        let entries = [1, 2].map(|n| LogEntry::new(Index(n), Term(n), Bytes::new()));
        let replies = proposals.take_replies(&entries);
        assert_eq!(replies.iter().map(|entry| entry.index).collect::<Vec<_>>(), [Index(1)]);
        let unknown = RequestError::OutcomeUnknown(LEADER_CHANGED.to_owned());
        assert_eq!(answered.try_iter().collect::<Vec<_>>(), [(2, Some(unknown))]);
        assert!(!proposals.is_empty(), "the third is not committed");
    }
}
