//! Gaining, transferring and losing leadership.

use raft::eraftpb::{self, MessageType};

use super::{Group, GroupError, LEADER_CHANGED};
use crate::{planted::planted, proposal::RequestError, types::ReplicaId};

impl Group {
    /// Follows each step of `raft`: draws the election timeout from the injected generator, and
    /// handles a change of leadership.
    pub(super) fn after_step(&mut self) {
        self.elections.draw_timeout(&mut self.replica);
        let leads = self.replica.is_leader();
        if self.was_leader != leads {
            self.lease.reset();
            self.replica.shared.set_lease_end(None);
            self.followers.reset();
            self.proposals.forget_structural();
            self.farewell.reset_hand_over();
            self.quiescence.rouse(&mut self.replica);
        }
        if self.was_leader && !leads {
            self.replica.shared.set_lead_start(None);
            self.proposals.fail_in_flight(LEADER_CHANGED);
            self.reads.fail_unconfirmed(&self.replica.not_leader());
        } else if leads && !self.was_leader {
            // The last entry is the one that a new leader appends.
            self.replica.shared.set_lead_start(Some(self.replica.last_position()));
            self.replica.shared.state.expect_nothing();
            self.followers.comparisons.review(&self.replica);
            self.time.wait_until(self.now + self.elections.timeout());
        }
        self.was_leader = leads;
        if leads && planted("old term committed by counting") {
            let raft = &mut self.replica.node.raft;
            let (counted, _) = raft.mut_prs().maximal_committed_index();
            let most = raft.raft_log.last_index();
            raft.raft_log.commit_to(counted.min(most));
        }
    }

    /// Opens the vote gate of a new replica: it backs no lease, so it may vote and campaign at
    /// once.
    pub(crate) fn open_gate(&mut self) {
        self.elections.open_gate(self.now);
        self.time.go_on(&self.replica.shared, self.now);
    }

    /// Steps down because the replica goes out of service, perhaps temporarily.
    pub(crate) fn resign(&mut self) {
        self.replica.step_down();
        self.after_step();
    }

    /// Stands for election at once, if it may.
    pub(crate) fn campaign(&mut self) -> Result<(), GroupError> {
        if !self.handover.awaits_members(&self.replica)? {
            self.replica.node.campaign()?;
            self.after_step();
        }
        Ok(())
    }

    /// Asks a voter to take over the leadership. It does so as soon as it has all
    /// of the log; if it does not within an election timeout, nothing changes.
    pub(crate) fn transfer(&mut self, to: ReplicaId) -> Result<(), RequestError> {
        if !self.replica.is_leader() {
            return Err(self.replica.not_leader());
        }
        let Some(node) = self.replica.membership().voters.get(&to) else {
            return Err(RequestError::Refused(format!("replica {to} is no voter")));
        };
        if to != self.replica.shared.replica {
            if self.replica.liveness.is_silent(*node) {
                return Err(RequestError::Refused(format!("node {node} does not answer")));
            }
            self.quiescence.rouse(&mut self.replica);
            self.replica.node.transfer_leader(to.0);
            self.after_step();
        }
        Ok(())
    }

    /// Re-elects this leader after a failed leader transfer. The transfer request may still arrive,
    /// so this term has no lease; a new term invalidates the request. Voters need not wait, because
    /// the only possible lease is this leader's own.
    pub(super) fn succeed_itself(&mut self) -> Result<(), GroupError> {
        if !self.is_to_succeed_itself() || !self.replica.has_applied_all() {
            return Ok(());
        }
        let raft = &self.replica.node.raft;
        let (own, term) = (raft.id, raft.term);
        self.replica.step_down();
        // A sole voter is re-elected within the next step, which would hide the step-down.
        self.after_step();
        let mut summons = eraftpb::Message { from: own, to: own, term, ..Default::default() };
        summons.set_msg_type(MessageType::MsgTimeoutNow);
        self.replica.step(summons)?;
        self.after_step();
        Ok(())
    }

    /// Whether this leader needs re-election. Proposals wait meanwhile, or it might never have
    /// applied all entries.
    pub(super) fn is_to_succeed_itself(&self) -> bool {
        let hands_over = self.replica.node.raft.lead_transferee.is_some()
            || self.replica.membership().is_joint();
        self.lease.is_void() && self.lease_reads && self.replica.is_leader() && !hands_over
    }

    /// Whether reads may be answered by the lease, if there is one: this node's clock must be
    /// fit to measure it.
    pub(super) fn may_read_by_lease(&self) -> bool {
        self.lease_reads && !self.clocks.is_slow() && !self.replica.is_suspended()
    }
}
