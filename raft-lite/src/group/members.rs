//! Changes that the state machine has applied take effect in the group, and members go.
//!
//! The worker gives a change to `raft` before anything after it counts as applied. A joint
//! configuration is left by an entry of its own, which the leader proposes again and again until
//! it is applied.

use super::{Group, GroupError, MemberProgress, proposals::propose_change_of_members};
use crate::{
    clock::BootTime,
    membership::{Membership, MembershipChange},
    message::{Removal, StateMark},
    proposal::RequestError,
    types::Epoch,
};

impl Group {
    /// Tells `raft` what was applied, changes in their places. It must know before it
    /// stands for election and before the log is truncated: it looks through what is
    /// not applied.
    pub(super) fn sync_applied(&mut self) -> Result<(), GroupError> {
        // The index is published after the changes up to it.
        let mut applied = self.replica.shared.applied();
        if self.replica.is_leader() && self.replica.state.is_none_or(|it| it.index != applied.0) {
            let hash;
            (applied, hash) = self.replica.shared.state.position();
            self.replica.state =
                hash.map(|hash| StateMark { index: applied.0, hash, differs: false });
        }
        if self.replica.shared.has_changes() {
            for applied in self.replica.shared.take_changes(applied) {
                if let Some(before) = self.replica.take_up(&applied)? {
                    self.farewell.dismiss(&self.replica, &before);
                    self.farewell.reset_hand_over();
                    self.after_step();
                    if self.replica.is_leader() {
                        self.followers.comparisons.review(&self.replica);
                    }
                }
                self.replica.advance_applied(applied.index);
                // The others apply it as soon as they know that it is committed, and
                // they are not told of it before it is applied here.
                self.replica.node.ping();
            }
        }
        self.replica.advance_applied(applied);
        Ok(())
    }

    /// Leaves a joint configuration, if there is one and this replica leads. One that does
    /// not belong to the group after that lets another do it, if there is one: the others
    /// would have to elect a leader by the old members.
    pub(super) fn leave_joint(&mut self, now: BootTime) {
        let replica = &mut self.replica;
        if !replica.membership().is_joint()
            || !replica.is_leader()
            || replica.node.raft.has_pending_conf()
        {
            return;
        }
        if !self.farewell.hands_over(replica, now) {
            // Refused now, it is proposed again at the next tick.
            let change = MembershipChange::leave_joint();
            let _ = propose_change_of_members(replica, &self.followers, &change, now);
        } else if let Some(heir) = self.followers.heir(replica, now)
            && replica.node.raft.lead_transferee.is_none()
        {
            replica.node.transfer_leader(heir.0);
            self.after_step();
        }
    }

    /// How far all members have come.
    pub(crate) fn progress(&self) -> Result<Vec<MemberProgress>, RequestError> {
        self.followers.progress(&self.replica, self.now)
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
        self.farewell.ask_members(&self.replica, members, epoch);
    }
}
