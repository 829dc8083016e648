//! Puts applied changes into effect in the group, and handles the removal of members.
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
    /// Reports the applied index to `raft`, with each change at its index. Must precede a campaign
    /// and a log truncation, because `raft` scans the unapplied entries.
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

    /// As leader, leaves a joint configuration. An outgoing leader first tries to transfer
    /// leadership: otherwise the others would have to hold an election under the old configuration.
    pub(super) fn leave_joint(&mut self, now: BootTime) {
        let replica = &mut self.replica;
        if !replica.membership().is_joint()
            || !replica.is_leader()
            || replica.node.raft.has_pending_conf()
        {
            return;
        }
        if !self.farewell.hands_over(replica, now) {
            // If refused, it is proposed again at the next tick.
            let change = MembershipChange::leave_joint();
            let _ = propose_change_of_members(replica, &self.followers, &change, now);
        } else if let Some(heir) = self.followers.heir(replica, now)
            && replica.node.raft.lead_transferee.is_none()
        {
            replica.node.transfer_leader(heir.0);
            self.after_step();
        }
    }

    /// The replication progress of all members.
    pub(crate) fn progress(&self) -> Result<Vec<MemberProgress>, RequestError> {
        self.followers.progress(&self.replica, self.now)
    }

    /// Whether a majority has confirmed this replica's removal, so that it can be destroyed.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.farewell.is_complete()
    }

    /// Another replica said that this one was removed.
    pub(crate) fn hear_removal(&mut self, removal: Removal) {
        self.farewell.note(removal);
    }

    /// Asks the new members to confirm a removal that was reported from outside the group.
    pub(crate) fn ask_members(&mut self, members: Membership, epoch: Epoch) {
        self.farewell.ask_members(&self.replica, members, epoch);
    }
}
