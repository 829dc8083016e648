//! The group's members: changing them, and moving the leadership among them.
//!
//! A change is proposed by the leader, one at a time. When the state machine has
//! applied it, the worker gives it to `raft` before anything after it counts as
//! applied. A joint configuration is left by an entry of its own, which the leader
//! proposes again and again until it is applied.

use std::mem;

use raft::{ProgressState, SnapshotStatus, StateRole};

use super::{Group, GroupError};
use crate::{
    clock::BootTime,
    entry::{EntryKind, Payload},
    membership::MembershipChange,
    message::RaftMessage,
    planted::planted,
    proposal::RequestError,
    snapshot::SnapshotMeta,
    types::{Epoch, Index, LogPosition, NodeId, ReplicaId},
};

/// Election timeouts for which a leader that is to go tries to hand over to another voter
/// before it leaves the joint configuration by itself.
const TIMEOUTS_TO_HAND_OVER: u32 = 8;

/// Election timeouts without an answer after which a leader does nothing more for a
/// member that is far behind.
const SILENCE_TIMEOUTS: u32 = 8;

/// How far a member has come, as its leader knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member.
    pub replica: ReplicaId,
    /// The node it lives on.
    pub node: NodeId,
    /// Whether its vote counts.
    pub is_voter: bool,
    /// The last index it is known to hold.
    pub matched: Index,
    /// Whether it holds all but a few entries, and is heard of.
    pub is_caught_up: bool,
    /// Whether it is being given a snapshot.
    pub gets_snapshot: bool,
}

impl Group {
    /// Whether a message may come from `from`; remembers where its sender lives. A
    /// sender that was removed is told so.
    pub(crate) fn admit_sender(&mut self, from: NodeId, message: &RaftMessage) -> bool {
        let sender = message.from();
        if self.membership.was_removed(sender) {
            let removal = self.removal_of(sender);
            self.control.push((from, removal));
            return false;
        }
        match self.membership.node_of(sender) {
            Some(node) if node == from => true,
            Some(_) => {
                tracing::warn!(
                    group = self.id().0,
                    "dropped a Raft message of a replica not of its node"
                );
                false
            }
            // A member that this replica has not heard of: it lags behind.
            None => {
                self.strangers.insert(sender, from);
                true
            }
        }
    }

    /// Lets a change of members take effect.
    pub(super) fn take_up_members(
        &mut self,
        change: &MembershipChange,
        epoch: Epoch,
    ) -> Result<(), GroupError> {
        let wrong = |reason: String| GroupError::WrongMembers(reason);
        let after = self.membership.after(change).map_err(|error| wrong(error.to_string()))?;
        let state = self.node.apply_conf_change(&self.membership.to_raft(change))?;
        if !after.is_conf_state(&state) {
            return Err(wrong(format!("{after:?} and {state:?}")));
        }
        self.strangers.retain(|replica, _| after.node_of(*replica).is_none());
        let before = mem::replace(&mut self.membership, after);
        self.shared.set_membership(self.membership.clone(), epoch);
        self.dismiss(&before);
        self.outgoing_since = None;
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader
            && !self.membership.halves().any(|half| half.contains_key(&self.shared.replica))
        {
            // `raft` must not go on leading a group it does not belong to. The others are
            // told that this is committed: then they need this replica's vote no more.
            raft.ping();
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.after_step();
        Ok(())
    }

    /// Leaves a joint configuration, if there is one and this replica leads. One that does
    /// not belong to the group after that lets another do it, if there is one: the others
    /// would have to elect a leader by the old members.
    pub(super) fn leave_joint(&mut self, now: BootTime) {
        if self.membership.is_joint()
            && self.is_leader()
            && !self.node.raft.has_pending_conf()
            && !self.hands_over(now)
        {
            // Refused now, it is proposed again at the next tick.
            let _ = self.propose_change_of_members(&MembershipChange::leave_joint());
        }
    }

    /// Whether this leader is about to lose its vote, and tries to hand over before.
    fn hands_over(&mut self, now: BootTime) -> bool {
        if self.membership.voters.contains_key(&self.shared.replica) {
            return false;
        }
        let since = *self.outgoing_since.get_or_insert(now);
        if now >= since + self.election_timeout * TIMEOUTS_TO_HAND_OVER {
            return false;
        }
        let raft = &self.node.raft;
        let matched = |voter: &ReplicaId| raft.prs().get(voter.0).map(|progress| progress.matched);
        let voters = self.membership.voters.keys().copied();
        let heir = voters.filter(|voter| self.is_caught_up(voter.0)).max_by_key(matched);
        if let Some(heir) = heir.filter(|_| raft.lead_transferee.is_none()) {
            self.node.transfer_leader(heir.0);
            self.after_step();
        }
        true
    }

    pub(super) fn propose_change_of_members(
        &mut self,
        change: &MembershipChange,
    ) -> Result<LogPosition, RequestError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let refused = |reason: String| RequestError::Refused(reason);
        if self.node.raft.has_pending_conf() {
            return Err(refused("another change of its members is under way".to_owned()));
        }
        self.membership.after(change).map_err(|error| refused(error.to_string()))?;
        for replica in &change.promote {
            if !self.is_caught_up(*replica) && !planted("promotion of a laggard") {
                return Err(refused(format!("replica {replica} has not caught up")));
            }
        }
        let payload = Payload {
            kind: EntryKind::Membership as i32,
            epoch: self.epoch.0,
            membership: Some(change.clone()),
            ..Default::default()
        };
        let raft_change = self.membership.to_raft(change);
        let pending = self.node.raft.pending_conf_index;
        match self.node.propose_conf_change(payload.encode_entry(), raft_change) {
            Ok(()) => Ok(self.last_position()),
            Err(_) => {
                // raft-rs 0.7.0 takes it for pending although it is not in the log, and
                // would refuse all later ones until something else is.
                self.node.raft.pending_conf_index = pending;
                Err(RequestError::Overloaded)
            }
        }
    }

    pub(super) fn is_caught_up(&self, replica: u64) -> bool {
        let raft = &self.node.raft;
        let node = self.membership.members().get(&ReplicaId(replica)).copied();
        // In a group that sleeps no member is heard of, but its node is.
        let is_silent = node.is_some_and(|node| self.liveness.is_silent(node));
        raft.prs().get(replica).is_some_and(|progress| {
            // One that holds nothing at all lags behind whatever the log's length.
            !is_silent
                && self.is_heard(ReplicaId(replica), self.now)
                && progress.matched > 0
                && progress.state != ProgressState::Snapshot
                && progress.matched + self.promotion_lag_entries >= raft.raft_log.last_index()
        })
    }

    /// How far all members have come.
    pub(crate) fn progress(&self) -> Result<Vec<MemberProgress>, RequestError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let raft = &self.node.raft;
        let members = self.membership.members();
        Ok(members
            .into_iter()
            .filter_map(|(replica, node)| {
                let progress = raft.prs().get(replica.0)?;
                let is_own = replica == self.shared.replica;
                Some(MemberProgress {
                    replica,
                    node,
                    is_voter: self.membership.voters.contains_key(&replica),
                    matched: Index(progress.matched),
                    is_caught_up: is_own || self.is_caught_up(replica.0),
                    gets_snapshot: progress.state == ProgressState::Snapshot,
                })
            })
            .collect())
    }

    /// Asks a voter to take over the leadership. It does so as soon as it has all
    /// of the log; if it does not within an election timeout, nothing changes.
    pub(crate) fn transfer(&mut self, to: ReplicaId) -> Result<(), RequestError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let Some(node) = self.membership.voters.get(&to) else {
            return Err(RequestError::Refused(format!("replica {to} is no voter")));
        };
        if to != self.shared.replica {
            if self.liveness.is_silent(*node) {
                return Err(RequestError::Refused(format!("node {node} does not answer")));
            }
            self.rouse();
            self.node.transfer_leader(to.0);
            self.after_step();
        }
        Ok(())
    }

    /// Whether a snapshot is being made, or is there for those who need it.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.node.store().has_snapshot()
    }

    /// Whether a snapshot is to be made for replicas that are far behind.
    pub(crate) fn wants_snapshot(&self) -> bool {
        self.is_leader() && self.node.store().wants_snapshot()
    }

    /// As above; it is made by whoever asks this.
    pub(crate) fn take_wanted_snapshot(&mut self) -> bool {
        self.is_leader() && self.node.mut_store().take_wanted_snapshot()
    }

    /// A snapshot was made, or could not be: then `raft` asks again. Gives the one
    /// that it replaces.
    pub(crate) fn snapshot_made(&mut self, made: Option<SnapshotMeta>) -> Option<SnapshotMeta> {
        self.node.mut_store().snapshot_made(made)
    }

    /// Takes back the snapshot, if there is one: the replica goes.
    pub(crate) fn take_snapshot(&mut self) -> Option<SnapshotMeta> {
        self.node.mut_store().take_snapshot()
    }

    /// Takes back the snapshot if nobody is being given it.
    pub(crate) fn take_unused_snapshot(&mut self, now: BootTime) -> Option<SnapshotMeta> {
        if !self.has_snapshot() {
            return None;
        }
        let raft = &self.node.raft;
        // Who has not caught up after a snapshot still needs the log that is kept for it.
        let kept = self.log_size.beginning_of(self.log_bytes_for_laggards);
        let aging = self.generation_ends[1];
        let start = self.node.store().start().index.max(kept).max(aging);
        let is_wanted = raft.prs().iter().any(|(id, progress)| {
            *id != raft.id
                && self.is_heard(ReplicaId(*id), now)
                && (progress.state == ProgressState::Snapshot || progress.matched < start.0)
        });
        if self.is_leader() && is_wanted {
            return None;
        }
        self.take_snapshot()
    }

    /// Whether a member answered this leader lately.
    fn is_heard(&self, replica: ReplicaId, now: BootTime) -> bool {
        let patience = self.election_timeout * SILENCE_TIMEOUTS;
        self.heard.get(&replica).is_some_and(|last| now < *last + patience)
    }

    /// Gives up on snapshots of members that fell silent: nothing is kept for them.
    pub(super) fn forget_silent_installers(&mut self, now: BootTime) {
        let silent: Vec<ReplicaId> =
            self.installers.keys().copied().filter(|id| !self.is_heard(*id, now)).collect();
        for replica in silent {
            self.installers.remove(&replica);
            self.node.report_snapshot(replica.0, SnapshotStatus::Failure);
        }
    }

    /// Whether the snapshot would bring this replica further, so that it is worth
    /// fetching and installing.
    pub(crate) fn wants(&self, snapshot: &SnapshotMeta) -> Result<bool, GroupError> {
        let beyond = snapshot.position.index.0 > self.node.raft.raft_log.committed
            || planted("snapshot behind commit");
        Ok(beyond && !self.node.store().holds(snapshot.position)?)
    }

    /// Notes which snapshot is being fetched for this replica; 0 for none.
    pub(crate) fn set_installing(&mut self, index: Index) {
        self.installing = index;
    }

    /// A member said which snapshot it is fetching or installing. If it is none, and
    /// it was offered one a while ago, the offer was lost or came to nothing.
    pub(super) fn note_installing(&mut self, from: ReplicaId, installing: Index, now: BootTime) {
        let raft = &self.node.raft;
        let Some(progress) = raft.prs().get(from.0) else { return };
        if progress.state != ProgressState::Snapshot {
            self.installers.remove(&from);
            return;
        }
        let pending = progress.pending_snapshot;
        let last = self.installers.entry(from).or_insert(now);
        if installing.0 == pending {
            *last = now;
        } else if now >= *last + self.election_timeout {
            self.installers.remove(&from);
            self.node.report_snapshot(from.0, SnapshotStatus::Failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use bytes::Bytes;
    use rand::{SeedableRng, rngs::SmallRng};

    use super::*;
    use crate::{
        clock::SystemClock,
        cluster_time::ClusterTime,
        config::{Config, GroupDescriptor},
        group_storage::GroupStorage,
        liveness::Liveness,
        log_store::{
            Durability, LogChange, LogEntry, LogState, LogStore, LogWrite, MemoryLogStore,
        },
        membership::Membership,
        startup::ReplicaRecord,
        types::{GroupId, HardState, INITIAL_POSITION, Term},
    };

    /// One of two replicas. Its log goes up to index 20, committed as far as it knows up to 10.
    fn replica() -> Group {
        let (id, start) = (GroupId(1), INITIAL_POSITION);
        let hard_state = HardState { term: Term(6), vote: None, commit: Index(10) };
        let entry = |index| LogEntry::new(Index(index), Term(6), Bytes::new());
        let entries: Vec<LogEntry> = (start.index.0 + 1..=20).map(entry).collect();
        let last = LogPosition { index: Index(20), term: Term(6) };
        let mut write = LogWrite::new();
        write.push(id, LogChange::Create { start, hard_state });
        write.push(id, LogChange::Append(entries));
        let log = Arc::new(MemoryLogStore::new());
        log.write(write, Durability::Synced).unwrap();
        let voters = [1, 2].map(|id| (ReplicaId(id), NodeId(id)));
        let membership = Membership::of_voters(BTreeMap::from(voters));
        let log = GroupStorage::new(
            id,
            log,
            membership.conf_state(),
            LogState { hard_state, start, last },
            start.index,
        );
        let record = ReplicaRecord { applied: start, started: true, applied_by_snapshot: false };
        let descriptor = GroupDescriptor {
            group: id,
            replica: ReplicaId(1),
            membership,
            epoch: Epoch(1),
            record,
            halted: None,
        };
        let config = Config::default();
        let liveness = Arc::new(Liveness::new(0, config.election_ticks));
        let clocks = Arc::new(ClusterTime::new(Arc::new(SystemClock), &config));
        let (rng, now) = (SmallRng::seed_from_u64(0), BootTime::ZERO);
        Group::new(descriptor, log, &config, (liveness, clocks, Arc::default()), rng, now).unwrap()
    }

    #[test]
    fn a_snapshot_is_installed_only_over_a_log_that_does_not_hold_its_entry() {
        let replica = replica();
        let wants = |index, term| {
            let position = LogPosition { index: Index(index), term: Term(term) };
            let (membership, data) = (Membership::default(), Bytes::new());
            replica.wants(&SnapshotMeta { position, membership, data }).unwrap()
        };
        assert!(!wants(9, 6), "it is behind what is committed");
        // Entries after it were acknowledged and may be committed because of that.
        assert!(!wants(15, 6), "the log holds it");
        assert!(wants(15, 7), "the log holds another entry there");
        assert!(wants(21, 6), "the log ends before it");
    }
}
