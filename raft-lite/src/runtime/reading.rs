//! The ways in which a caller learns that this node's replica may answer a linearizable read.
//!
//! A worker that is woken by the first of many reads asks the leader for that read alone. So reads that
//! arrived together reach an idle worker as one input, and share a question for each group.

use std::mem;

use super::{MultiRaft, inbox::Inbox, proposing::MOST_TOGETHER, send, shares};
use crate::{
    proposal::{PendingRead, ReadReply},
    term_checks::ToWorker,
    types::GroupId,
    worker::Input,
};

/// A read that waits for its question. Dropping this sends the questions of all reads accepted until then.
#[must_use = "dropping it at once leaves other reads no time to join the question"]
pub struct UnsentQuestion<'a>(&'a MultiRaft);

impl Drop for UnsentQuestion<'_> {
    fn drop(&mut self) {
        self.0.term_checks.ask();
        self.0.send_reads();
    }
}

impl MultiRaft {
    /// Asks for a linearizable read; see [`ReadReply`]. The request queues behind the proposals that the
    /// group's worker has not taken yet, and wakes the group.
    pub fn read(&self, group: GroupId, reply: ReadReply) {
        if let Some(read) = self.admit_read(group, reply) {
            self.send(group, Input::Read(group, read));
        }
    }

    /// Like [`MultiRaft::read`], but a leader confirms the read together with those of all its groups, and
    /// wakes none of them. Any replica's read goes on only when a returned question is dropped. `None` if
    /// the read was refused.
    pub fn confirm_read(&self, group: GroupId, reply: ReadReply) -> Option<UnsentQuestion<'_>> {
        if let Err(read) = self.term_checks.enqueue(group, self.admit_read(group, reply)?) {
            self.unsent_reads.lock().push((group, read));
        }
        Some(UnsentQuestion(self))
    }

    /// Gives the unsent reads to their workers. As with proposals, each read takes a place of its own in an
    /// inbox that has a backlog.
    fn send_reads(&self) {
        let reads = mem::take(&mut *self.unsent_reads.lock());
        if reads.is_empty() {
            return;
        }
        let shares = shares(reads, self.inboxes.len(), |(group, _)| *group);
        for (inbox, share) in self.inboxes.iter().zip(shares) {
            if (2..=MOST_TOGETHER).contains(&share.len()) && inbox.is_empty() {
                self.send(share[0].0, Input::ReadAll(share));
            } else {
                for (group, read) in share {
                    self.send(group, Input::Read(group, read));
                }
            }
        }
    }

    /// Takes a read's share of the budget, or answers it with a refusal.
    fn admit_read(&self, group: GroupId, reply: ReadReply) -> Option<PendingRead> {
        match self.permit(group, PendingRead::BYTES) {
            Ok(permit) => Some(PendingRead::new(reply, permit)),
            Err(error) => {
                reply(Err(error));
                None
            }
        }
    }

    /// Whether a local read that the caller has already made is linearizable without
    /// [`MultiRaft::read`]: this replica leads, and is the only voter or holds its lease now. Read the
    /// state before calling this, since time may pass between any two steps.
    pub fn could_read(&self, group: GroupId) -> bool {
        self.registry.with(group, |shared| shared.read_locally(self.clock.now())).unwrap_or(false)
    }

    /// Like `could_read`, but does not keep the group from quiescing.
    pub fn has_lease(&self, group: GroupId) -> bool {
        self.registry.with(group, |shared| shared.reads_locally(self.clock.now())).unwrap_or(false)
    }
}

pub(super) fn to_worker(inboxes: Vec<Inbox>) -> ToWorker {
    Box::new(move |group, read| send(&inboxes, group, Input::Read(group, read)))
}
