//! `raft`'s node and its configuration, on which all other parts of a group work.
//!
//! Invariants:
//! - the members are those of `raft`'s configuration, and change only together with it;
//! - members and epoch are those of the last change that was taken up;
//! - no replica is both a member and a stranger;
//! - an entry leaves the cache only once it is on the disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use raft::{ProgressState, RawNode, StateRole, eraftpb};

use super::{GroupError, flow};
use crate::{
    config::{Config, GroupDescriptor},
    group_storage::GroupStorage,
    liveness::Liveness,
    logger::logger,
    membership::{Membership, MembershipChange},
    message::StateMark,
    planted::planted,
    proposal::RequestError,
    shared::{AppliedChange, GroupShared},
    snapshot::SnapshotMeta,
    types::{Epoch, GroupId, HardState, Index, LogPosition, NodeId, ReplicaId, Term},
};

pub(crate) struct Replica {
    pub(super) shared: Arc<GroupShared>,
    /// A call that can change its term, role or leader has to be followed by `Group::after_step`.
    pub(super) node: RawNode<GroupStorage>,
    pub(super) liveness: Arc<Liveness>,
    membership: Membership,
    /// Cached from `membership`, because each tick reads it.
    is_removed: bool,
    epoch: Epoch,
    /// A leader's state hash at the index that `raft` knows to be applied.
    pub(super) state: Option<StateMark>,
    /// The nodes of replicas that sent messages and are not known as members: this
    /// replica may lag behind.
    strangers: BTreeMap<ReplicaId, NodeId>,
}

impl Replica {
    pub(super) fn new(
        descriptor: GroupDescriptor,
        mut storage: GroupStorage,
        config: &Config,
        liveness: Arc<Liveness>,
    ) -> Result<Self, GroupError> {
        let raft_config = raft::Config {
            id: descriptor.replica.0,
            applied: descriptor.record.applied.index.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            max_size_per_msg: config.max_message_bytes,
            max_inflight_msgs: flow::MAX_MESSAGES,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            // A commit index travels with the next append or heartbeat: a message
            // for it alone would cost a round on every replica. A follower that has
            // to know, because it is read from, is told.
            skip_bcast_commit: true,
            max_uncommitted_size: config.max_uncommitted_bytes,
            max_committed_size_per_ready: 4 << 20,
            ..Default::default()
        };
        storage.limit_cache(config.log_cache_bytes);
        Ok(Replica {
            shared: Arc::new(descriptor.shared()),
            node: RawNode::new(&raft_config, storage, &logger())?,
            liveness,
            is_removed: descriptor.membership.was_removed(descriptor.replica),
            membership: descriptor.membership,
            epoch: descriptor.epoch,
            state: None,
            strangers: BTreeMap::new(),
        })
    }

    pub(super) fn group(&self) -> GroupId {
        self.shared.group
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        self.membership.is_sole_voter(self.shared.replica)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether its state differs from another replica's, and no majority has confirmed it.
    pub(super) fn is_suspended(&self) -> bool {
        self.shared.state.suspended_at().is_some()
    }

    /// The node that leads the group, as far as known.
    pub(super) fn leader_node(&self) -> Option<NodeId> {
        self.node_of(ReplicaId(self.node.raft.leader_id))
    }

    /// The node of another replica, as far as known.
    pub(super) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.membership.node_of(replica).or_else(|| self.strangers.get(&replica).copied())
    }

    pub(super) fn not_leader(&self) -> RequestError {
        RequestError::NotLeader { leader: self.leader_node() }
    }

    pub(super) fn hard_state(&self) -> HardState {
        let state = self.node.raft.hard_state();
        HardState {
            term: Term(state.term),
            vote: (state.vote != raft::INVALID_ID).then_some(ReplicaId(state.vote)),
            commit: Index(state.commit),
        }
    }

    pub(super) fn last_index(&self) -> Index {
        Index(self.node.raft.raft_log.last_index())
    }

    /// Where the last entry of the log is, which was proposed by this leader.
    pub(super) fn last_position(&self) -> LogPosition {
        LogPosition { index: self.last_index(), term: Term(self.node.raft.term) }
    }

    /// Whether this replica has applied its own removal.
    pub(super) fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Whether the whole log is committed and has taken effect here.
    pub(super) fn has_applied_all(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let last = log.last_index();
        log.committed == last
            && log.persisted == last
            && self.shared.applied() == Index(last)
            && !self.shared.has_changes()
            && !self.membership.is_joint()
    }

    /// The highest commit index that this leader may advertise: it covers the entries in effect
    /// here, and those of earlier terms.
    pub(super) fn shown(&self) -> Index {
        if planted("lease read during unapplied split") {
            return Index(u64::MAX);
        }
        Index(self.node.raft.raft_log.applied).max(self.shared.lead_start())
    }

    /// The index up to which every replica is known to hold the log durably, or
    /// will once it has installed its snapshot.
    pub(super) fn least_needed(&self) -> Index {
        self.needs().min().unwrap_or(Index(0))
    }

    /// That index for each replica.
    pub(super) fn needs(&self) -> impl Iterator<Item = Index> {
        let raft = &self.node.raft;
        raft.prs().iter().map(|(id, progress)| match progress.state {
            _ if *id == raft.id => Index(raft.raft_log.persisted),
            ProgressState::Snapshot => Index(progress.matched.max(progress.pending_snapshot)),
            ProgressState::Probe | ProgressState::Replicate => Index(progress.matched),
        })
    }

    /// A node of a voter whose disk is nearly full. Learners count for nothing: one whose disk is
    /// full takes no entries.
    pub(super) fn full_disk(&self) -> Option<NodeId> {
        let own = self.node_of(self.shared.replica)?;
        let voters = || self.membership.halves().flat_map(|half| half.values().copied()).collect();
        self.liveness.full_disk(own, voters)
    }

    /// The other members whose nodes are dead; `None` if any node's liveness is uncertain.
    pub(super) fn dead_members(&self) -> Option<BTreeSet<ReplicaId>> {
        let most = self.node.raft.election_timeout() / 2;
        let mut dead = BTreeSet::new();
        for (replica, node) in self.membership.seats() {
            if replica == self.shared.replica || self.liveness.silence(node) <= most {
                continue;
            }
            if !self.liveness.is_silent(node) {
                return None;
            }
            dead.insert(replica);
        }
        Some(dead)
    }

    /// Whether `sender` may be on node `from`. Records the node of an unknown sender.
    pub(super) fn admit(&mut self, sender: ReplicaId, from: NodeId) -> bool {
        match self.membership.node_of(sender) {
            Some(node) if node == from => true,
            Some(_) => {
                tracing::warn!(
                    group = self.group().0,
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

    pub(super) fn step(&mut self, message: eraftpb::Message) -> Result<(), GroupError> {
        match self.node.step(message) {
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Takes the messages that wait, if a `Ready` would hold nothing else: heartbeats and their
    /// answers, mostly. They may leave at once, since earlier rounds have stored all they speak of.
    pub(super) fn take_bare_messages(&mut self) -> Vec<eraftpb::Message> {
        let mut messages = mem::take(&mut self.node.raft.msgs);
        if messages.is_empty() || self.node.has_ready() {
            mem::swap(&mut messages, &mut self.node.raft.msgs);
        }
        messages
    }

    /// Becomes a follower without a leader, in the same term.
    pub(super) fn step_down(&mut self) {
        let raft = &mut self.node.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    pub(super) fn advance_applied(&mut self, index: Index) {
        if index.0 > self.node.raft.raft_log.applied {
            self.node.advance_apply_to(index.0);
        }
    }

    /// Lets a change take effect that the state machine has applied. Gives the members before it,
    /// if it is a change of members.
    pub(super) fn take_up(
        &mut self,
        applied: &AppliedChange,
    ) -> Result<Option<Membership>, GroupError> {
        self.advance_applied(Index(applied.index.0 - 1));
        self.epoch = applied.epoch;
        let Some(change) = &applied.change else {
            self.shared.set_epoch(applied.epoch);
            self.node.mut_store().outdate_snapshot(applied.index);
            return Ok(None);
        };
        self.take_up_members(change).map(Some)
    }

    fn take_up_members(&mut self, change: &MembershipChange) -> Result<Membership, GroupError> {
        let wrong = |reason: String| GroupError::WrongMembers(reason);
        let after = self.membership.after(change).map_err(|error| wrong(error.to_string()))?;
        let state = self.node.apply_conf_change(&self.membership.to_raft(change))?;
        if !after.is_conf_state(&state) {
            return Err(wrong(format!("{after:?} and {state:?}")));
        }
        self.strangers.retain(|replica, _| after.node_of(*replica).is_none());
        self.is_removed = after.was_removed(self.shared.replica);
        let before = mem::replace(&mut self.membership, after);
        self.shared.set_membership(self.membership.clone(), self.epoch);
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader
            && !self.membership.halves().any(|half| half.contains_key(&self.shared.replica))
        {
            // `raft` must not go on leading a group it does not belong to. The others are
            // told that this is committed: then they need this replica's vote no more.
            raft.ping();
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        Ok(before)
    }

    /// Evicts cached entries that are no longer needed. Returns the bytes still cached.
    pub(crate) fn evict_cache(&mut self) -> u64 {
        if self.cached_bytes() == 0 {
            return 0;
        }
        let applied = self.shared.applied();
        let done = if self.is_leader() { applied.min(self.least_needed()) } else { applied };
        self.evict_up_to(done)
    }

    /// Frees memory by evicting durable entries, which can be read back. Applied ones are cached
    /// only for lagging replicas. Returns the bytes still cached.
    pub(crate) fn shrink_cache(&mut self, only_applied: bool) -> u64 {
        let applied = self.shared.applied();
        self.evict_up_to(if only_applied { applied } else { Index(u64::MAX) })
    }

    /// Bytes of log entries in memory.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.node.store().cached_bytes()
    }

    fn evict_up_to(&mut self, done: Index) -> u64 {
        let durable = Index(self.node.raft.raft_log.persisted);
        let store = self.node.mut_store();
        store.evict(done.min(durable), durable);
        store.cached_bytes()
    }

    /// Whether a snapshot is being made or is on offer.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.node.store().has_snapshot()
    }

    /// Whether a snapshot is to be made for replicas that are far behind.
    pub(crate) fn wants_snapshot(&self) -> bool {
        self.is_leader() && self.node.store().wants_snapshot()
    }

    /// Like `wants_snapshot`, but the caller must then make the snapshot.
    pub(crate) fn take_wanted_snapshot(&mut self) -> bool {
        self.is_leader() && self.node.mut_store().take_wanted_snapshot()
    }

    /// Records a new snapshot, or a failure, after which `raft` asks again. Returns the replaced
    /// one.
    pub(crate) fn snapshot_made(&mut self, made: Option<SnapshotMeta>) -> Option<SnapshotMeta> {
        self.node.mut_store().snapshot_made(made)
    }

    /// Takes the snapshot, if any, so that it can be released.
    pub(crate) fn take_snapshot(&mut self) -> Option<SnapshotMeta> {
        self.node.mut_store().take_snapshot()
    }

    /// Whether the snapshot would bring this replica further, so that it is worth
    /// fetching and installing.
    pub(crate) fn gains_by(&self, snapshot: &SnapshotMeta) -> Result<bool, GroupError> {
        let beyond = snapshot.position.index.0 > self.node.raft.raft_log.committed
            || planted("snapshot behind commit");
        Ok(beyond && !self.node.store().holds(snapshot.position)?)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::group::fixtures::follower;

    #[test]
    fn a_member_is_heard_only_from_its_node_and_a_stranger_is_remembered() {
        let mut replica = follower();
        assert!(replica.admit(ReplicaId(2), NodeId(2)));
        assert!(!replica.admit(ReplicaId(2), NodeId(3)));
        assert_eq!(replica.node_of(ReplicaId(2)), Some(NodeId(2)));
        assert!(replica.admit(ReplicaId(9), NodeId(3)));
        assert_eq!(replica.node_of(ReplicaId(9)), Some(NodeId(3)));
    }

    #[test]
    fn an_answer_needs_no_ready_unless_something_else_has_to_be_stored_or_applied() {
        let mut replica = follower();
        let hear = |replica: &mut Replica, kind, commit, entries: Vec<eraftpb::Entry>| {
            let mut message = eraftpb::Message { from: 2, to: 1, term: 6, ..Default::default() };
            (message.index, message.log_term, message.commit) = (20, 6, commit);
            message.set_msg_type(kind);
            message.set_entries(entries.into());
            replica.step(message).unwrap();
            let bare = replica.take_bare_messages().len();
            if !replica.node.has_ready() {
                return (bare, 0);
            }
            let mut ready = replica.node.ready();
            let late = ready.take_persisted_messages().len();
            replica.node.advance_append_async(ready);
            (bare, late)
        };
        let (heartbeat, append) =
            (eraftpb::MessageType::MsgHeartbeat, eraftpb::MessageType::MsgAppend);
        assert_eq!(hear(&mut replica, heartbeat, 10, vec![]), (0, 1), "the leader is new");
        assert_eq!(hear(&mut replica, heartbeat, 10, vec![]), (1, 0));
        assert_eq!(hear(&mut replica, heartbeat, 11, vec![]), (0, 1), "an entry is committed");
        let entry = eraftpb::Entry { index: 21, term: 6, ..Default::default() };
        assert_eq!(hear(&mut replica, append, 11, vec![entry]), (0, 1), "an entry is new");
    }

    #[test]
    fn a_snapshot_is_installed_only_over_a_log_that_does_not_hold_its_entry() {
        let replica = follower();
        let wants = |index, term| {
            let position = LogPosition { index: Index(index), term: Term(term) };
            let (membership, data) = (Membership::default(), Bytes::new());
            replica.gains_by(&SnapshotMeta { position, membership, data }).unwrap()
        };
        assert!(!wants(9, 6), "it is behind what is committed");
        // Entries after it were acknowledged and may be committed because of that.
        assert!(!wants(15, 6), "the log holds it");
        assert!(wants(15, 7), "the log holds another entry there");
        assert!(wants(21, 6), "the log ends before it");
    }
}
