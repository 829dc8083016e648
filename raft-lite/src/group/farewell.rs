//! How a replica goes that was removed from its group.
//!
//! A voter is removed by the entry that leaves a joint configuration, and each replica
//! learns at another time that this entry is committed. Who has not learned it needs the
//! votes of a majority of the *old* voters to elect a leader, and to commit anything. If
//! those removed were gone by then, and one more replica with them, there would never be a
//! leader again, although a majority of the new voters lives.
//!
//! So a removed replica stays: it votes, and follows whoever leads. Each replica that
//! applies the removal tells it so, and again whenever it is asked. The removed one is
//! destroyed once a majority of the voters have said it: of any majority that lives after
//! that, one at least knows the new members, and whoever asks it for its vote learns that
//! they are committed.

use std::collections::BTreeSet;

use super::Group;
use crate::{
    clock::BootTime,
    membership::Membership,
    message::{RaftMessage, Removal},
    planted::planted,
    types::{Epoch, NodeId, ReplicaId},
};

/// Election timeouts without a leader after which a replica asks whether it was
/// removed.
const INQUIRY_TIMEOUTS: u32 = 4;

/// What a replica was told of its removal.
#[derive(Debug, Default)]
pub(super) struct Farewell {
    /// The newest members that were named, and their epoch.
    members: Membership,
    epoch: Epoch,
    /// Who has said that it was removed.
    said_by: BTreeSet<ReplicaId>,
}

impl Farewell {
    fn note(&mut self, removal: Removal) {
        self.said_by.insert(removal.from);
        self.look_at(removal.members, removal.epoch);
    }

    fn look_at(&mut self, members: Membership, epoch: Epoch) {
        if epoch >= self.epoch {
            (self.members, self.epoch) = (members, epoch);
        }
    }

    /// Whether a majority of the voters know that the replica was removed.
    fn is_complete(&self) -> bool {
        let voters = self.members.voters.keys();
        let known_to = voters.filter(|voter| self.said_by.contains(voter)).count();
        known_to > self.members.voters.len() / 2
            || (known_to > 0 && planted("removed replica goes at once"))
    }
}

impl Group {
    /// Whether this replica knows by itself that it was removed. It has no say any more.
    pub(super) fn is_removed(&self) -> bool {
        self.membership.was_removed(self.shared.replica)
    }

    /// Whether this replica was removed, and nobody needs it any more: it is to be
    /// destroyed.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.farewell.is_complete()
    }

    /// Another replica said that this one was removed.
    pub(crate) fn hear_removal(&mut self, removal: Removal) {
        self.farewell.note(removal);
    }

    /// Somebody else knows that this replica was removed, and the members after that:
    /// they are asked.
    pub(crate) fn ask_members(&mut self, members: Membership, epoch: Epoch) {
        self.farewell.look_at(members, epoch);
        self.control.extend(self.inquiries());
    }

    /// Tells those that a change of members has removed.
    pub(super) fn dismiss(&mut self, before: &Membership) {
        if self.is_removed() {
            return;
        }
        for (replica, node) in before.members() {
            if self.membership.was_removed(replica) {
                let removal = self.removal_of(replica);
                self.control.push((node, removal));
            }
        }
    }

    /// Tells a replica that it was removed.
    pub(super) fn removal_of(&self, replica: ReplicaId) -> RaftMessage {
        let (from, members, epoch) = (self.shared.replica, self.membership.clone(), self.epoch);
        RaftMessage::removed(self.id(), replica, &Removal { from, members, epoch })
    }

    /// Asks the others whether this replica still is a member, if it has not heard of a
    /// leader for long, or knows that it is none.
    pub(super) fn inquire(&mut self, now: BootTime) {
        let is_going = self.is_removed() || !self.farewell.said_by.is_empty();
        let timeouts = if is_going { 1 } else { INQUIRY_TIMEOUTS };
        let last = if is_going { self.inquired } else { self.last_contact.max(self.inquired) };
        if self.is_leader() || now < last + self.election_timeout * timeouts {
            return;
        }
        self.inquired = now;
        self.control.extend(self.inquiries());
    }

    /// Messages to all other members that ask whether this replica still is one. Those
    /// that sleep are woken by them.
    pub(crate) fn inquiries(&self) -> Vec<(NodeId, RaftMessage)> {
        let own = self.shared.replica;
        let mut others = self.membership.members();
        others.extend(self.farewell.members.members());
        others.remove(&own);
        let inquiry = |replica| RaftMessage::inquiry(self.id(), own, replica);
        others.into_iter().map(|(replica, node)| (node, inquiry(replica))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said_by(from: u64, voters: &[u64], epoch: u64) -> Removal {
        let voters = voters.iter().map(|id| (ReplicaId(*id), NodeId(*id))).collect();
        Removal {
            from: ReplicaId(from),
            members: Membership::of_voters(voters),
            epoch: Epoch(epoch),
        }
    }

    #[test]
    fn a_majority_of_the_newest_voters_has_to_say_that_a_replica_was_removed() {
        let mut farewell = Farewell::default();
        assert!(!farewell.is_complete());
        farewell.note(said_by(3, &[2, 3, 4], 7));
        farewell.note(said_by(3, &[2, 3, 4], 7));
        assert!(!farewell.is_complete(), "one has said it twice");
        // The group went on: 3 is no voter any more.
        farewell.note(said_by(5, &[4, 5, 6], 9));
        farewell.note(said_by(2, &[2, 3, 4], 7));
        assert!(!farewell.is_complete());
        farewell.note(said_by(4, &[2, 3, 4], 7));
        assert!(farewell.is_complete());
    }
}
