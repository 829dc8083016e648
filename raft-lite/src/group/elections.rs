//! When a replica stands for election, and when it withholds its vote.
//!
//! Invariants:
//! - votes are withheld, and no election is started, for an election timeout after the
//!   last contact with a leader of the current term (the *vote gate*): a leader's lease
//!   relies on it;
//! - no election starts while a membership change is committed but not in effect here: a majority
//!   of the stale configuration may no longer be a quorum, and two leaders could commit different
//!   entries (tikv/raft-rs#530);
//! - the election timeout comes from the injected generator, one draw for each change of term,
//!   role or leader. If the leader's node is gone, turns by rank come first (`succession.rs`).

use std::time::Duration;

use raft::{
    StateRole,
    eraftpb::{self, MessageType},
};
use rand::{RngExt, rngs::SmallRng};

use super::{GroupError, Handover, Replica, succession::Succession};
use crate::{clock::BootTime, planted::planted, types::ReplicaId};

/// `raft`'s mark on a vote request that a leader's transfer asked for.
const TRANSFER_CONTEXT: &[u8] = b"CampaignTransfer";

/// A deferred leader transfer request (`MsgTimeoutNow`).
struct Summons {
    message: eraftpb::Message,
    came: BootTime,
}

pub(super) struct Elections {
    rng: SmallRng,
    timeout: Duration,
    /// When a leader of the current term was last heard.
    last_contact: BootTime,
    /// The term of that leader, and its newest round.
    leader_round: (u64, u64),
    /// The election timeout drawn last, in ticks, and the state it was drawn for.
    drawn_timeout: usize,
    drawn_for: (u64, StateRole, u64),
    summons: Option<Summons>,
    succession: Succession,
}

impl Elections {
    /// The gate is closed: the replica may have heard a leader just before it started.
    pub(super) fn new(timeout: Duration, rng: SmallRng, now: BootTime) -> Self {
        Elections {
            rng,
            timeout,
            last_contact: if planted("vote right after restart") { BootTime::ZERO } else { now },
            leader_round: (0, 0),
            drawn_timeout: 0,
            drawn_for: (0, StateRole::Follower, u64::MAX),
            summons: None,
            succession: Succession::default(),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn last_contact(&self) -> BootTime {
        self.last_contact
    }

    /// Replaces the election timeout that `raft` drew by itself.
    pub(super) fn draw_timeout(&mut self, replica: &mut Replica) {
        let raft = &mut replica.node.raft;
        let state = (raft.term, raft.state, raft.leader_id);
        if state != self.drawn_for {
            let base = raft.election_timeout();
            self.drawn_timeout = self.rng.random_range(base..2 * base);
            self.drawn_for = state;
        }
        raft.set_randomized_election_timeout(self.drawn_timeout);
    }

    /// The leader of the present term was heard, in this round of its messages.
    pub(super) fn hear_leader(&mut self, leader: ReplicaId, term: u64, round: u64, now: BootTime) {
        self.succession.hear_leader(leader, term);
        self.last_contact = now;
        self.leader_round = (term, self.seen_round(term).max(round));
    }

    /// The newest round seen of the leader of a term; 0 if none was.
    pub(super) fn seen_round(&self, term: u64) -> u64 {
        if self.leader_round.0 == term { self.leader_round.1 } else { 0 }
    }

    /// Whether votes are withheld and elections put off.
    fn gate_closed(&self, replica: &Replica, now: BootTime) -> bool {
        !replica.is_sole_voter() && now < self.last_contact + self.timeout
    }

    /// Whether a message asks for a vote that has to be withheld.
    pub(super) fn withholds_vote(
        &self,
        replica: &Replica,
        request: &eraftpb::Message,
        now: BootTime,
    ) -> bool {
        let kind = request.get_msg_type();
        matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
            && request.context != TRANSFER_CONTEXT
            && self.gate_closed(replica, now)
    }

    pub(super) fn open_gate(&mut self, now: BootTime) {
        self.last_contact = now.saturating_sub(self.timeout);
    }

    /// Comes before each tick: takes this replica's turn, or waits for it, if the leader is gone.
    pub(super) fn take_turn(&mut self, replica: &mut Replica, now: BootTime) {
        if !replica.is_leader() && !self.gate_closed(replica, now) {
            self.succession.tick(replica);
        }
    }

    /// Follows the step of a request for a pre-vote. Returns whether to campaign at once.
    pub(super) fn follow_pre_vote(
        &mut self,
        replica: &mut Replica,
        candidate: ReplicaId,
        now: BootTime,
    ) -> bool {
        !self.gate_closed(replica, now) && self.succession.follow_pre_vote(replica, candidate)
    }

    /// Whether the next tick would start an election that has to be put off.
    pub(super) fn puts_off(
        &self,
        replica: &Replica,
        handover: &Handover,
        now: BootTime,
    ) -> Result<bool, GroupError> {
        let raft = &replica.node.raft;
        let would_campaign = !replica.is_leader()
            && raft.promotable()
            && raft.election_elapsed + 1 >= raft.randomized_election_timeout();
        Ok(would_campaign
            && (self.gate_closed(replica, now) || handover.awaits_members(replica)?))
    }

    /// Defers a leader transfer request that this replica cannot act on yet.
    pub(super) fn put_off_summons(&mut self, message: eraftpb::Message, now: BootTime) {
        self.summons = Some(Summons { message, came: now });
    }

    /// Returns the deferred transfer request once nothing blocks it. It expires after an election
    /// timeout, when the leader has abandoned the transfer.
    pub(super) fn take_summons(
        &mut self,
        replica: &Replica,
        handover: &Handover,
        now: BootTime,
    ) -> Result<Option<eraftpb::Message>, GroupError> {
        let Some(summons) = &self.summons else { return Ok(None) };
        if now >= summons.came + self.timeout {
            self.summons = None;
        } else if handover.awaits_members(replica)? {
            return Ok(None);
        }
        Ok(self.summons.take().map(|summons| summons.message))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::group::fixtures::follower;

    fn at(seconds: u64) -> BootTime {
        Duration::from_secs(seconds)
    }

    fn started_at(now: BootTime) -> Elections {
        Elections::new(at(10), SmallRng::seed_from_u64(0), now)
    }

    #[test]
    fn votes_are_withheld_for_a_timeout_after_a_start_or_a_contact_unless_the_leader_asks() {
        let (replica, mut elections) = (follower(), started_at(at(100)));
        let mut request = eraftpb::Message::default();
        request.set_msg_type(MessageType::MsgRequestVote);
        assert!(elections.withholds_vote(&replica, &request, at(109)));
        assert!(!elections.withholds_vote(&replica, &request, at(110)));
        elections.hear_leader(ReplicaId(2), 6, 1, at(110));
        assert!(elections.withholds_vote(&replica, &request, at(119)));
        request.context = TRANSFER_CONTEXT.into();
        assert!(!elections.withholds_vote(&replica, &request, at(119)));
    }

    #[test]
    fn the_round_seen_never_goes_back_within_a_term_and_counts_in_no_other() {
        let mut elections = started_at(at(0));
        elections.hear_leader(ReplicaId(2), 6, 50, at(1));
        elections.hear_leader(ReplicaId(2), 6, 40, at(2));
        assert_eq!((elections.seen_round(6), elections.seen_round(7)), (50, 0));
        elections.hear_leader(ReplicaId(2), 7, 3, at(3));
        assert_eq!((elections.seen_round(6), elections.seen_round(7)), (0, 3));
    }
}
