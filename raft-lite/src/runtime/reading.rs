//! The ways in which a caller learns that this node's replica may answer a linearizable read.

use super::{MultiRaft, inbox::Inbox, send};
use crate::{
    proposal::{PendingRead, ReadReply},
    term_checks::{ToWorker, UnsentQuestion},
    types::GroupId,
    worker::Input,
};

impl MultiRaft {
    /// Asks for a linearizable read; see [`ReadReply`]. The request queues behind the proposals that the
    /// group's worker has not taken yet, and wakes the group.
    pub fn read(&self, group: GroupId, reply: ReadReply) {
        if let Some(read) = self.admit_read(group, reply) {
            self.send(group, Input::Read(group, read));
        }
    }

    /// Like [`MultiRaft::read`], but a leader confirms the read together with those of all its groups, and
    /// wakes none of them. It then returns the question to the other nodes, which leaves when it is dropped.
    pub fn confirm_read(&self, group: GroupId, reply: ReadReply) -> Option<UnsentQuestion<'_>> {
        self.term_checks.accept(group, self.admit_read(group, reply)?)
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
