//! Changes of a group: of its members, and structural ones, such as a split.
//!
//! The leader proposes one change at a time, and never a structural one during a membership change.
//! The state machine defines its meaning. Each change raises the epoch, so two changes decided at
//! the same epoch cannot both take effect. After a change is applied, the worker adopts the new
//! epoch before it proposes anything.
//!
//! Structural changes take turns in the order of their arrival. One that the state machine refuses
//! leaves the epoch as it is, and could otherwise be repeated so fast that no other is proposed.

use std::mem;

use super::{InFlight, Proposals};
use crate::{
    clock::BootTime,
    entry::{Entry, EntryKind},
    group::{Followers, Replica},
    membership::MembershipChange,
    planted::planted,
    proposal::{Change, PendingChange, RequestError},
    types::{Epoch, Index, LogPosition, ReplicaId},
};

/// Structural changes that may wait for the one under way. Any more are refused.
const MOST_WAITING: usize = 8;

impl Proposals {
    pub(in crate::group) fn accept_change(&mut self, change: PendingChange) {
        self.changes.push(change);
    }

    /// Called when this replica gains or loses leadership.
    pub(in crate::group) fn forget_structural(&mut self) {
        self.proposed_structural = Index(0);
    }

    /// Proposes the changes that wait. `time_ms` is asked for each structural one.
    pub(in crate::group) fn propose_changes(
        &mut self,
        replica: &mut Replica,
        followers: &Followers,
        now: BootTime,
        mut time_ms: impl FnMut(&Replica) -> u64,
    ) {
        for pending in mem::take(&mut self.changes) {
            if self.waits_its_turn(replica, &pending.change) {
                self.changes.push(pending);
                continue;
            }
            let PendingChange { change, reply, .. } = pending;
            let proposed = match change {
                Change::Members { epoch, change } => check_epoch(replica, epoch)
                    .and_then(|()| propose_change_of_members(replica, followers, &change, now)),
                Change::Structural { epoch, change } => {
                    let time_ms = time_ms(replica);
                    self.propose_structural(replica, epoch, change, time_ms)
                }
            };
            match proposed {
                Ok(position) => {
                    self.in_flight.push_back(InFlight { position, replies: vec![(reply, 1)] });
                }
                Err(error) => reply.send(Err(error)),
            }
        }
    }

    /// Whether a change stays for a later round. A repeat of one that waits does not.
    fn waits_its_turn(&self, replica: &Replica, change: &Change) -> bool {
        matches!(change, Change::Structural { epoch, .. } if *epoch == replica.epoch())
            && self.is_changing(replica)
            && self.changes.len() < MOST_WAITING
            && self.changes.iter().all(|waiting| waiting.change != *change)
    }

    /// Whether this replica leads, and has proposed a structural change that is not applied yet.
    fn is_changing(&self, replica: &Replica) -> bool {
        replica.node.raft.raft_log.applied < self.proposed_structural.0
    }

    fn propose_structural(
        &mut self,
        replica: &mut Replica,
        epoch: Epoch,
        change: bytes::Bytes,
        time_ms: u64,
    ) -> Result<LogPosition, RequestError> {
        self.check_structural(replica, epoch)?;
        let entry = Entry {
            kind: EntryKind::Structural as i32,
            epoch: epoch.0,
            time_ms,
            structural: change,
            entropy: self.entropy.draw(),
            ..Default::default()
        };
        match replica.node.propose(entry.encode(), Vec::new()) {
            Ok(()) => {
                self.proposed_structural = replica.last_index();
                Ok(replica.last_position())
            }
            Err(_) => Err(RequestError::Overloaded),
        }
    }

    /// Checks that a change decided at `epoch` can be proposed now.
    fn check_structural(&self, replica: &Replica, epoch: Epoch) -> Result<(), RequestError> {
        if !replica.is_leader() {
            return Err(replica.not_leader());
        }
        if replica.node.raft.lead_transferee.is_some() {
            return Err(RequestError::Unavailable(
                "its leadership is being handed over".to_owned(),
            ));
        }
        let refused = |reason: &str| Err(RequestError::Refused(reason.to_owned()));
        check_epoch(replica, epoch)?;
        if replica.membership().is_joint() || replica.node.raft.has_pending_conf() {
            return refused("a change of its members is under way");
        }
        if self.is_changing(replica) {
            return refused("another change of it is under way");
        }
        Ok(())
    }
}

/// Only the leader's epoch counts: a follower may be behind.
fn check_epoch(replica: &Replica, epoch: Epoch) -> Result<(), RequestError> {
    if replica.is_leader() && epoch != replica.epoch() {
        let reason = format!("it is at epoch {} now, not at {epoch}", replica.epoch());
        return Err(RequestError::Refused(reason));
    }
    Ok(())
}

pub(in crate::group) fn propose_change_of_members(
    replica: &mut Replica,
    followers: &Followers,
    change: &MembershipChange,
    now: BootTime,
) -> Result<LogPosition, RequestError> {
    if !replica.is_leader() {
        return Err(replica.not_leader());
    }
    let refused = |reason: String| RequestError::Refused(reason);
    if replica.node.raft.has_pending_conf() {
        return Err(refused("another change of its members is under way".to_owned()));
    }
    replica.membership().after(change).map_err(|error| refused(error.to_string()))?;
    for learner in &change.promote {
        if !followers.is_caught_up(replica, ReplicaId(*learner), now)
            && !planted("promotion of a laggard")
        {
            return Err(refused(format!("replica {learner} has not caught up")));
        }
    }
    let entry = Entry {
        kind: EntryKind::Membership as i32,
        epoch: replica.epoch().0,
        membership: Some(change.clone()),
        ..Default::default()
    };
    let raft_change = replica.membership().to_raft(change);
    let pending = replica.node.raft.pending_conf_index;
    match replica.node.propose_conf_change(entry.encode(), raft_change) {
        Ok(()) => Ok(replica.last_position()),
        Err(_) => {
            // raft-rs 0.7.0 takes it for pending although it is not in the log, and
            // would refuse all later ones until something else is.
            replica.node.raft.pending_conf_index = pending;
            Err(RequestError::Overloaded)
        }
    }
}
