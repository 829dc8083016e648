//! Decides when a replica that was removed from its group may be destroyed.
//!
//! A voter is removed by the entry that leaves a joint configuration, and replicas learn at
//! different times that this entry is committed. Until then a replica needs a majority of the *old*
//! voters to elect a leader or commit. If the removed voters were already destroyed and one more
//! replica failed, no leader could be elected again, despite a live majority of the new voters.
//!
//! So a removed replica keeps voting and following. Each replica that applies the removal notifies
//! it, and again on request. It is destroyed once a majority of the voters have confirmed the
//! removal: any live majority then includes a replica that knows the new configuration, and a
//! candidate that asks for its vote learns that the configuration is committed.
//!
//! A leader that is to lose its vote tries to hand over first, for a bounded time.

use std::{collections::BTreeSet, time::Duration};

use super::Replica;
use crate::{
    clock::BootTime,
    membership::Membership,
    message::{RaftMessage, Removal},
    planted::planted,
    round::Round,
    types::{Epoch, NodeId, ReplicaId},
};

/// Election timeouts for which an outgoing leader tries to transfer leadership before it leaves the
/// joint configuration itself.
const TIMEOUTS_TO_HAND_OVER: u32 = 8;

/// Election timeouts without a leader after which a replica asks whether it was
/// removed.
const INQUIRY_TIMEOUTS: u32 = 4;

/// The removal notices that a replica has received, and its outgoing notices and inquiries.
#[derive(Debug, Default)]
pub(super) struct Farewell {
    /// The newest members that were named, and their epoch.
    members: Membership,
    epoch: Epoch,
    /// The replicas that have confirmed the removal.
    said_by: BTreeSet<ReplicaId>,
    election_timeout: Duration,
    /// Since when this leader is about to lose its vote.
    outgoing_since: Option<BootTime>,
    /// When this replica last asked whether it still is a member.
    inquired: BootTime,
    /// Removals and inquiries, for the next round.
    outbox: Vec<(NodeId, RaftMessage)>,
}

impl Farewell {
    pub(super) fn new(election_timeout: Duration, now: BootTime) -> Self {
        Farewell { election_timeout, inquired: now, ..Default::default() }
    }

    pub(super) fn note(&mut self, removal: Removal) {
        self.said_by.insert(removal.from);
        self.look_at(removal.members, removal.epoch);
    }

    fn look_at(&mut self, members: Membership, epoch: Epoch) {
        if epoch >= self.epoch {
            (self.members, self.epoch) = (members, epoch);
        }
    }

    /// Whether a majority of the voters know that the replica was removed.
    pub(super) fn is_complete(&self) -> bool {
        let voters = self.members.voters.keys();
        let known_to = voters.filter(|voter| self.said_by.contains(voter)).count();
        known_to > self.members.voters.len() / 2
            || (known_to > 0 && planted("removed replica goes at once"))
    }

    /// Asks these members, too, whether this replica was removed.
    pub(super) fn ask_members(&mut self, replica: &Replica, members: Membership, epoch: Epoch) {
        self.look_at(members, epoch);
        self.ask_others(replica);
    }

    /// Notifies the replicas that a membership change removed.
    pub(super) fn dismiss(&mut self, replica: &Replica, before: &Membership) {
        if replica.is_removed() {
            return;
        }
        for (member, node) in before.members() {
            if replica.membership().was_removed(member) {
                self.tell_removed(replica, member, node);
            }
        }
    }

    /// Tells a replica that it was removed.
    pub(super) fn tell_removed(&mut self, replica: &Replica, removed: ReplicaId, node: NodeId) {
        let (from, members) = (replica.shared.replica, replica.membership().clone());
        let removal = Removal { from, members, epoch: replica.epoch() };
        self.outbox.push((node, RaftMessage::removed(replica.group(), removed, &removal)));
    }

    /// Asks the others whether this replica is still a member, after a long time without a leader
    /// or once it knows of its removal.
    pub(super) fn inquire(&mut self, replica: &Replica, last_contact: BootTime, now: BootTime) {
        let is_going = replica.is_removed() || !self.said_by.is_empty();
        let timeouts = if is_going { 1 } else { INQUIRY_TIMEOUTS };
        let last = if is_going { self.inquired } else { last_contact.max(self.inquired) };
        if replica.is_leader() || now < last + self.election_timeout * timeouts {
            return;
        }
        self.inquired = now;
        self.ask_others(replica);
    }

    /// Asks all other members whether this replica is still a member. This wakes quiesced ones.
    fn ask_others(&mut self, replica: &Replica) {
        let own = replica.shared.replica;
        let mut others = replica.membership().members();
        others.extend(self.members.members());
        others.remove(&own);
        let inquiry = |member| RaftMessage::inquiry(replica.group(), own, member);
        self.outbox.extend(others.into_iter().map(|(member, node)| (node, inquiry(member))));
    }

    pub(super) fn has_to_send(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(super) fn send(&mut self, round: &mut Round) {
        for (node, message) in self.outbox.drain(..) {
            round.send(node, message);
        }
    }

    /// Whether this leader is about to lose its vote, and still tries to hand over before.
    pub(super) fn hands_over(&mut self, replica: &Replica, now: BootTime) -> bool {
        if replica.membership().voters.contains_key(&replica.shared.replica) {
            return false;
        }
        let since = *self.outgoing_since.get_or_insert(now);
        now < since + self.election_timeout * TIMEOUTS_TO_HAND_OVER
    }

    /// Restarts the leader transfer deadline after a change of members or leadership.
    pub(super) fn reset_hand_over(&mut self) {
        self.outgoing_since = None;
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
        // A later configuration, in which 3 is no longer a voter.
        farewell.note(said_by(5, &[4, 5, 6], 9));
        farewell.note(said_by(2, &[2, 3, 4], 7));
        assert!(!farewell.is_complete());
        farewell.note(said_by(4, &[2, 3, 4], 7));
        assert!(farewell.is_complete());
    }
}
