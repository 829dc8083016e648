//! The order in which voters campaign once the leader's node is gone.
//!
//! A random timeout keeps candidates apart, and gives a leader that only stalls time to come back.
//! A node that is silent and has no connection either ([`Liveness::is_gone`]) is not worth that
//! wait. The other voters then take turns by rank, from the first tick after their vote gate has
//! opened. Each asks at a few ticks in a row, because the others' gates may open a little later.
//!
//! Invariants:
//! - no turn comes while the vote gate is closed;
//! - a leader whose node is still connected, because its disk is slow or it is overloaded, is
//!   given the whole random timeout;
//! - the turns are taken once, and only in the lost leader's term: random timeouts follow;
//! - a replica that grants a pre-vote gives up its turn, and of two that ask each other at the
//!   same time only one goes on: they do not split the vote.
//!
//! [`Liveness::is_gone`]: crate::liveness::Liveness::is_gone

use raft::{StateRole, eraftpb::MessageType};

use super::Replica;
use crate::types::ReplicaId;

/// Ticks from one rank's turn to the next one's. Nodes do not tick in step, so two leave at least
/// one for the election.
const TICKS_PER_RANK: usize = 2;
/// Ticks in a row at which a replica asks. The last contacts of two followers are up to a
/// heartbeat interval apart, by default two ticks.
const ATTEMPTS: usize = 4;

#[derive(Default)]
pub(super) struct Succession {
    /// The leader heard last, and its term; none once this replica has given up its turn.
    leader: Option<(ReplicaId, u64)>,
    /// Ticks since that leader was found to be gone, with the vote gate open.
    ticks: usize,
}

impl Succession {
    pub(super) fn hear_leader(&mut self, leader: ReplicaId, term: u64) {
        *self = Succession { leader: Some((leader, term)), ticks: 0 };
    }

    /// Sets `raft`'s election clock so that the coming tick campaigns if it is this replica's
    /// turn, and does not if the turn is yet to come. The vote gate must be open.
    pub(super) fn tick(&mut self, replica: &mut Replica) {
        let Some(rank) = self.own_rank(replica) else { return };
        let raft = &mut replica.node.raft;
        if self.ticks >= rank * TICKS_PER_RANK {
            raft.election_elapsed = raft.randomized_election_timeout();
        } else {
            // The drawn timeout is put back after the tick.
            raft.set_randomized_election_timeout(2 * raft.election_timeout() - 1);
        }
        self.ticks += 1;
    }

    /// Follows the step of a request for a pre-vote. Returns whether this replica is to campaign
    /// at once: it refused the candidate, whose log or term is behind.
    pub(super) fn follow_pre_vote(&mut self, replica: &mut Replica, candidate: ReplicaId) -> bool {
        let Some(rank) = self.own_rank(replica) else { return false };
        let raft = &replica.node.raft;
        let answer = raft.msgs.last().filter(|answer| {
            answer.get_msg_type() == MessageType::MsgRequestPreVoteResponse
                && answer.to == candidate.0
        });
        let Some(answer) = answer else { return false };
        let follows = raft.state == StateRole::Follower;
        if answer.reject {
            return follows;
        }
        if follows || self.rank(replica, candidate).is_some_and(|other| other < rank) {
            replica.step_down();
        }
        self.leader = None;
        false
    }

    /// This replica's rank, if the leader is gone and its turn is not over.
    fn own_rank(&self, replica: &Replica) -> Option<usize> {
        let (leader, term) = self.leader?;
        let rank = self.rank(replica, replica.shared.replica)?;
        let is_open = term == replica.node.raft.term
            && self.ticks < rank * TICKS_PER_RANK + ATTEMPTS
            && replica.node_of(leader).is_some_and(|node| replica.liveness.is_gone(node));
        is_open.then_some(rank)
    }

    /// A voter's place among those that the leader left. The order begins at another voter for
    /// each group, so that no node inherits all of them.
    fn rank(&self, replica: &Replica, voter: ReplicaId) -> Option<usize> {
        let (leader, _) = self.leader?;
        let others = || replica.membership().voters.keys().filter(|other| **other != leader);
        let place = others().position(|other| *other == voter)?;
        let count = others().count();
        Some((place + (replica.group().0 % count as u64) as usize) % count)
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb;

    use super::*;
    use crate::{
        clock::BootTime, group::fixtures::follower_among, message::SignOfLife, types::NodeId,
    };

    /// With replica 3 as the leader of group 1, replica 2 has the first turn.
    const FIRST: u64 = 2;
    const SECOND: u64 = 1;

    struct Survivor {
        replica: Replica,
        succession: Succession,
    }

    impl Survivor {
        /// One of three, whose leader's node has been silent for an election timeout.
        fn new(own: u64, is_connected: bool) -> Survivor {
            let replica = follower_among(own, 3);
            replica.liveness.heard(NodeId(3), &SignOfLife::default(), BootTime::ZERO);
            (0..10).for_each(|_| replica.liveness.tick());
            replica.liveness.note_connection(NodeId(3), is_connected);
            let mut succession = Succession::default();
            succession.hear_leader(ReplicaId(3), 6);
            Survivor { replica, succession }
        }

        /// Which of the next ticks ask for pre-votes. None of the first nine does by itself.
        fn asks_at(&mut self) -> Vec<usize> {
            let asks = |_: &usize| {
                self.succession.tick(&mut self.replica);
                self.replica.node.tick();
                !std::mem::take(&mut self.replica.node.raft.msgs).is_empty()
            };
            (0..9).filter(asks).collect()
        }

        /// Returns whether it is to campaign at once.
        fn is_asked(&mut self, from: u64, index: u64) -> bool {
            let mut request =
                eraftpb::Message { from, term: 7, log_term: 6, index, ..Default::default() };
            request.set_msg_type(MessageType::MsgRequestPreVote);
            self.replica.step(request).unwrap();
            let campaigns = self.succession.follow_pre_vote(&mut self.replica, ReplicaId(from));
            self.replica.node.raft.msgs.clear();
            campaigns
        }
    }

    #[test]
    fn survivors_ask_by_rank_and_only_a_few_times() {
        assert_eq!(Survivor::new(FIRST, false).asks_at(), [0, 1, 2, 3]);
        assert_eq!(Survivor::new(SECOND, false).asks_at(), [2, 3, 4, 5]);
    }

    #[test]
    fn a_leader_that_is_still_connected_or_is_heard_again_keeps_the_random_timeout() {
        assert!(Survivor::new(FIRST, true).asks_at().is_empty());
        let mut survivor = Survivor::new(FIRST, false);
        survivor.replica.liveness.heard(NodeId(3), &SignOfLife::default(), BootTime::ZERO);
        survivor.replica.liveness.note_connection(NodeId(3), false);
        assert!(survivor.asks_at().is_empty());
    }

    #[test]
    fn a_later_term_has_no_turns() {
        let mut survivor = Survivor::new(FIRST, false);
        survivor.replica.node.raft.become_follower(7, raft::INVALID_ID);
        assert!(survivor.asks_at().is_empty());
    }

    #[test]
    fn a_survivor_campaigns_after_it_refused_a_shorter_log_and_not_after_it_granted() {
        let mut survivor = Survivor::new(SECOND, false);
        assert!(survivor.is_asked(FIRST, 19));
        assert!(!survivor.is_asked(FIRST, 20));
        assert!(survivor.asks_at().is_empty());
    }

    #[test]
    fn of_two_that_ask_each_other_the_better_rank_goes_on() {
        let state_of = |own, other| {
            let mut survivor = Survivor::new(own, false);
            survivor.replica.node.campaign().unwrap();
            assert!(!survivor.is_asked(other, 20));
            survivor.replica.node.raft.state
        };
        assert_eq!(state_of(FIRST, SECOND), StateRole::PreCandidate);
        assert_eq!(state_of(SECOND, FIRST), StateRole::Follower);
    }
}
