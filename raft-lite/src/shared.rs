//! The state of a group that its worker, its applier and other threads share.

mod applied;
mod parts;
mod standing;

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::RwLock;

use applied::AppliedState;
use parts::{ChangeQueue, ElectionCounts, Halt, Lag, Lease, ReplicatedTime};
pub(crate) use standing::Observer;
use standing::Standing;

use crate::{
    clock::BootTime,
    membership::{Membership, MembershipChange},
    message::Halted,
    planted::planted,
    proposal::RequestError,
    types::{Epoch, GroupId, Index, LogPosition, NodeId, ReplicaId, Tenant, Term},
};

/// A replica's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// It follows a leader, or waits for one.
    Follower = 0,
    /// It stands for election.
    Candidate = 1,
    /// It leads.
    Leader = 2,
}

/// A group's state as last published by its worker, for status and routing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The replica on this node.
    pub replica: ReplicaId,
    /// Its role.
    pub role: Role,
    /// The leader it knows of.
    pub leader: Option<ReplicaId>,
    /// Its term.
    pub term: Term,
    /// The highest index it knows to be committed.
    pub commit: Index,
    /// The highest index it applied.
    pub applied: Index,
    /// The group's members.
    pub membership: Arc<Membership>,
    /// How often the shard or its members changed.
    pub epoch: Epoch,
    /// Whether it is quiesced.
    pub asleep: bool,
    /// Why the replica is halted, if it is.
    pub halted: Option<String>,
    /// It halted because its log contradicts another replica's. It may hold the only copy of
    /// acknowledged writes, so only an operator may remove it.
    pub disputed: bool,
    /// Why it refuses commands and reads for now, if its state differs from another replica's.
    pub suspended: Option<String>,
}

/// Counts of elections, as replicas on this node saw them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Elections {
    /// Times that a follower began to campaign. Its retries are not counted.
    pub campaigns: u64,
    /// Times that a replica learned the leader of a new term.
    pub leader_changes: u64,
}

impl Elections {
    pub(crate) fn include(&mut self, other: Elections) {
        self.campaigns += other.campaigns;
        self.leader_changes += other.leader_changes;
    }
}

/// A change of a group that took effect in the state machine.
#[derive(Debug)]
pub(crate) struct AppliedChange {
    pub(crate) index: Index,
    /// The membership change, if it was one.
    pub(crate) change: Option<MembershipChange>,
    /// The epoch after it.
    pub(crate) epoch: Epoch,
}

/// Replicated time of what is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppliedTime {
    /// Since 1970.
    pub(crate) time: Duration,
    /// How often an entry set it back since the start of the replica.
    pub(crate) set_back: u64,
}

/// Published by the worker after each round that changed something, and by the
/// applier after each batch.
#[derive(Debug)]
pub(crate) struct GroupShared {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    tenant: AtomicU64,
    role: AtomicU8,
    leader: AtomicU64,
    term: AtomicU64,
    /// The term at which it last sent messages; 0 before the first, and while it is out of service.
    sending_term: AtomicU64,
    elections: ElectionCounts,
    commit: AtomicU64,
    pub(crate) state: AppliedState,
    pub(crate) time: ReplicatedTime,
    /// The applied index that is known to be durable.
    persisted: AtomicU64,
    /// Bytes of the log that was found when the replica started, once they are looked up.
    found_bytes: AtomicU64,
    /// Old entries of this log prevent reclaiming space.
    needs_room: AtomicBool,
    pub(crate) standing: Standing,
    lease: Lease,
    lag: Lag,
    asleep: AtomicBool,
    /// The group's members and epoch, as far as the worker knows.
    members: RwLock<(Arc<Membership>, Epoch)>,
    changes: ChangeQueue,
    /// Bytes of entries handed to the applier and not yet applied.
    apply_backlog: AtomicUsize,
    /// The index of the change that the state machine lacks something for, or 0.
    parked_at: AtomicU64,
    /// The worker holds entries or answers back until more is applied.
    pub(crate) wants_wake: AtomicBool,
    halt: Halt,
}

impl GroupShared {
    pub(crate) fn new(
        group: GroupId,
        replica: ReplicaId,
        applied: Index,
        membership: Membership,
        epoch: Epoch,
    ) -> Self {
        GroupShared {
            group,
            replica,
            tenant: AtomicU64::new(Tenant::DEFAULT.0),
            role: AtomicU8::new(Role::Follower as u8),
            leader: AtomicU64::new(0),
            term: AtomicU64::new(0),
            sending_term: AtomicU64::new(0),
            elections: ElectionCounts::default(),
            commit: AtomicU64::new(0),
            state: AppliedState::new(applied),
            time: ReplicatedTime::default(),
            persisted: AtomicU64::new(0),
            found_bytes: AtomicU64::new(0),
            needs_room: AtomicBool::new(false),
            standing: Standing::new(),
            lease: Lease::new(membership.is_sole_voter(replica)),
            lag: Lag::default(),
            asleep: AtomicBool::new(false),
            members: RwLock::new((Arc::new(membership), epoch)),
            changes: ChangeQueue::default(),
            apply_backlog: AtomicUsize::new(0),
            parked_at: AtomicU64::new(0),
            wants_wake: AtomicBool::new(false),
            halt: Halt::default(),
        }
    }

    pub(crate) fn tenant(&self) -> Tenant {
        Tenant(self.tenant.load(Ordering::Relaxed))
    }

    /// To be called before the replica is registered.
    pub(crate) fn set_tenant(&self, tenant: Tenant) {
        self.tenant.store(tenant.0, Ordering::Relaxed);
    }

    pub(crate) fn publish(&self, role: Role, leader: u64, term: u64, commit: u64) {
        if role != Role::Follower && self.role() == Role::Follower {
            self.elections.note_campaign();
        }
        if leader != raft::INVALID_ID {
            self.elections.note_leader_of(term);
        }
        self.role.store(role as u8, Ordering::Relaxed);
        self.leader.store(leader, Ordering::Relaxed);
        self.term.store(term, Ordering::Relaxed);
        self.commit.store(commit, Ordering::Release);
    }

    pub(crate) fn elections(&self) -> Elections {
        self.elections.get()
    }

    pub(crate) fn role(&self) -> Role {
        match self.role.load(Ordering::Relaxed) {
            2 => Role::Leader,
            1 => Role::Candidate,
            _ => Role::Follower,
        }
    }

    pub(crate) fn set_lead_start(&self, first: Option<LogPosition>) {
        self.standing.set_lead_start(first);
    }

    /// To be called before messages leave.
    pub(crate) fn set_sending_term(&self, term: Term) {
        self.sending_term.store(term.0, Ordering::Release);
    }

    /// Whether the replica is in service, and has sent messages in this term and in no later one.
    pub(crate) fn is_in_term(&self, term: Term) -> bool {
        self.sending_term.load(Ordering::Acquire) == term.0 && self.halted().is_none()
    }

    /// The term that the replica leads, once it has applied an entry of that term.
    pub(crate) fn settled_term(&self) -> Option<Term> {
        let first = self.standing.first_entry()?;
        let is_settled = self.applied() >= first.index || planted("term check by a new leader");
        is_settled.then_some(first.term)
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.members.read().0)
    }

    /// Index of the first entry of this leader's term; `u64::MAX` unless it leads.
    pub(crate) fn lead_start(&self) -> Index {
        self.standing.lead_start()
    }

    /// Whether the replica leads, whatever it has applied.
    pub(crate) fn leads(&self) -> bool {
        self.halted().is_none() && self.standing.leads()
    }

    /// Whether the replica leads and has applied an entry of its own term, and so
    /// everything committed before.
    pub(crate) fn leads_settled(&self) -> bool {
        self.halted().is_none() && self.applied() >= self.lead_start()
    }

    pub(crate) fn set_parked_at(&self, index: Option<Index>) {
        self.parked_at.store(index.map_or(0, |index| index.0), Ordering::Relaxed);
    }

    /// Whether a committed change waits for the state machine, and no snapshot has covered it.
    pub(crate) fn is_parked(&self) -> bool {
        self.applied().0 < self.parked_at.load(Ordering::Relaxed)
    }

    pub(crate) fn set_lease_end(&self, end: Option<BootTime>) {
        self.lease.set_end(end);
    }

    /// Whether no other replica can lead at `now`.
    pub(crate) fn lease_holds(&self, now: BootTime) -> bool {
        self.lease.holds(now)
    }

    /// Whether state that was read before `now` was sampled holds all writes acknowledged until
    /// then.
    pub(crate) fn reads_locally(&self, now: BootTime) -> bool {
        self.leads_settled() && self.lease_holds(now)
    }

    /// Like `reads_locally`, but records the read, which keeps the group from quiescing.
    pub(crate) fn read_locally(&self, now: BootTime) -> bool {
        let can = self.reads_locally(now);
        if can {
            self.lease.note_read();
        }
        can
    }

    /// Whether the replica served a lease read since the last call.
    pub(crate) fn take_was_read(&self) -> bool {
        self.lease.take_was_read()
    }

    pub(crate) fn set_asleep(&self, asleep: bool) {
        self.asleep.store(asleep, Ordering::Relaxed);
    }

    /// The node whose replica leads, as far as known.
    pub(crate) fn leader_node(&self) -> Option<NodeId> {
        let leader = ReplicaId(self.leader.load(Ordering::Relaxed));
        self.members.read().0.node_of(leader)
    }

    /// The worker took up a change of members.
    pub(crate) fn set_membership(&self, membership: Membership, epoch: Epoch) {
        // A joint configuration never has a sole voter.
        self.lease.set_sole_voter(membership.is_sole_voter(self.replica));
        *self.members.write() = (Arc::new(membership), epoch);
    }

    /// The worker took up a change that leaves the members as they are.
    pub(crate) fn set_epoch(&self, epoch: Epoch) {
        self.members.write().1 = epoch;
    }

    /// Queues an applied change. The applier calls this before it publishes the index.
    pub(crate) fn push_change(&self, change: AppliedChange) {
        self.changes.push(change);
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.changes.has_changes()
    }

    /// Takes the changes up to a published index. Later ones stay, so that the worker can advertise
    /// each change it takes as applied.
    pub(crate) fn take_changes(&self, applied: Index) -> VecDeque<AppliedChange> {
        self.changes.take_up_to(applied)
    }

    pub(crate) fn applied(&self) -> Index {
        self.state.index()
    }

    /// Takes in the index that the leader has applied.
    pub(crate) fn hear_applied(&self, leaders: Index, now: BootTime) {
        self.lag.hear(leaders, self.applied(), now);
    }

    /// For how long this replica has lacked an entry that a leader has applied. A halted one does not lag.
    pub(crate) fn lag(&self, now: BootTime) -> Duration {
        if self.halted().is_some() { Duration::ZERO } else { self.lag.at(self.applied(), now) }
    }

    /// Whether it lacks an entry that its leader had applied when it first heard from one.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.lag.is_catching_up(self.applied())
    }

    /// The answer to a read whose index is applied.
    pub(crate) fn read_result(&self) -> Result<Index, RequestError> {
        let applied = self.applied();
        match self.halted().map(str::to_owned).or_else(|| self.state.suspension()) {
            None => Ok(applied),
            Some(reason) => Err(RequestError::Unavailable(reason)),
        }
    }

    /// Replicated time of what is applied.
    pub(crate) fn time(&self) -> AppliedTime {
        self.time.get()
    }

    /// Called by the applier. The time decreases only if an entry set it back.
    pub(crate) fn set_time_ms(&self, time_ms: u64) {
        self.time.set(time_ms);
    }

    /// The applied index that would be found after a crash, as last looked up.
    pub(crate) fn persisted(&self) -> Index {
        Index(self.persisted.load(Ordering::Acquire))
    }

    pub(crate) fn set_persisted(&self, index: Index) {
        self.persisted.fetch_max(index.0, Ordering::AcqRel);
    }

    pub(crate) fn set_found_bytes(&self, bytes: u64) {
        self.found_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn take_found_bytes(&self) -> Option<u64> {
        let is_known = self.found_bytes.load(Ordering::Relaxed) > 0;
        is_known.then(|| self.found_bytes.swap(0, Ordering::Relaxed))
    }

    /// The log is to be truncated as far as it can be, however little that is.
    pub(crate) fn ask_for_room(&self) {
        self.needs_room.store(true, Ordering::Relaxed);
    }

    pub(crate) fn needs_room(&self) -> bool {
        self.needs_room.load(Ordering::Relaxed)
    }

    /// The log was truncated, or can not be for now.
    pub(crate) fn forget_room(&self) {
        self.needs_room.store(false, Ordering::Relaxed);
    }

    pub(crate) fn apply_backlog(&self) -> usize {
        self.apply_backlog.load(Ordering::Acquire)
    }

    pub(crate) fn grow_apply_backlog(&self, bytes: usize) {
        self.apply_backlog.fetch_add(bytes, Ordering::AcqRel);
    }

    pub(crate) fn shrink_apply_backlog(&self, bytes: usize) {
        self.apply_backlog.fetch_sub(bytes, Ordering::AcqRel);
    }

    /// Quarantines the replica permanently; the first reason stays.
    pub(crate) fn halt(&self, reason: String) {
        tracing::error!(
            group = self.group.0,
            replica = self.replica.0,
            "the replica is quarantined: {reason}"
        );
        self.halt.set(reason);
        self.standing.notify();
    }

    /// Quarantines the replica because the logs of the group contradict each other.
    pub(crate) fn dispute(&self, reason: String) {
        self.halt.mark_disputed();
        self.halt(reason);
    }

    /// The notice for the other members, if the replica is halted.
    pub(crate) fn last_words(&self) -> Option<Halted> {
        let reason = self.halted()?;
        let is_disputed = self.halt.is_disputed();
        Some(Halted { dispute: is_disputed.then(|| reason.to_owned()) })
    }

    /// Clears leadership and lease as the replica goes out of service.
    pub(crate) fn retire(&self) {
        self.set_lead_start(None);
        self.set_lease_end(None);
        self.set_sending_term(Term(0));
        let (term, commit) =
            (self.term.load(Ordering::Relaxed), self.commit.load(Ordering::Relaxed));
        self.publish(Role::Follower, raft::INVALID_ID, term, commit);
    }

    pub(crate) fn halted(&self) -> Option<&str> {
        self.halt.reason()
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let leader = self.leader.load(Ordering::Relaxed);
        let (membership, epoch) = self.members.read().clone();
        GroupStatus {
            group: self.group,
            replica: self.replica,
            role: self.role(),
            leader: (leader != raft::INVALID_ID).then_some(ReplicaId(leader)),
            term: Term(self.term.load(Ordering::Relaxed)),
            commit: Index(self.commit.load(Ordering::Acquire)),
            applied: self.applied(),
            membership,
            epoch,
            asleep: self.asleep.load(Ordering::Relaxed),
            halted: self.halted().map(str::to_owned),
            disputed: self.halt.is_disputed(),
            suspended: self.state.suspension(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_and_a_leader_are_counted_once_however_often_they_are_published() {
        let shared =
            GroupShared::new(GroupId(1), ReplicaId(1), Index(6), Membership::default(), Epoch(1));
        let states = [
            (Role::Follower, 2, 5),
            (Role::Candidate, 0, 5),
            (Role::Follower, 2, 5),
            (Role::Candidate, 0, 6),
            (Role::Leader, 1, 6),
        ];
        for (role, leader, term) in states {
            shared.publish(role, leader, term, 6);
            shared.publish(role, leader, term, 6);
        }
        assert_eq!(shared.elections(), Elections { campaigns: 2, leader_changes: 2 });
    }

    #[test]
    fn a_replica_lags_from_the_time_that_it_heard_of_an_index_until_it_has_applied_that() {
        let shared =
            GroupShared::new(GroupId(1), ReplicaId(1), Index(6), Membership::default(), Epoch(1));
        let at = Duration::from_secs;
        shared.hear_applied(Index(9), at(10));
        shared.hear_applied(Index(20), at(12));
        shared.state.advance(Index(8), &[]);
        assert_eq!((shared.lag(at(15)), shared.is_catching_up()), (at(5), true));
        shared.state.advance(Index(9), &[]);
        assert_eq!(shared.lag(at(15)), at(0));
        shared.hear_applied(Index(20), at(16));
        assert_eq!((shared.lag(at(17)), shared.is_catching_up()), (at(1), false));
    }

    /// The worker advertises each change that it takes as applied.
    #[test]
    fn a_change_is_taken_up_once_its_index_is_published() {
        let shared =
            GroupShared::new(GroupId(1), ReplicaId(1), Index(6), Membership::default(), Epoch(1));
        for index in [7, 8].map(Index) {
            shared.push_change(AppliedChange { index, change: None, epoch: Epoch(index.0) });
        }
        let take = |applied| {
            let taken = shared.take_changes(applied).into_iter().map(|change| change.index.0);
            (taken.collect::<Vec<_>>(), shared.has_changes())
        };
        assert_eq!(take(shared.applied()), (vec![], true));
        assert_eq!(take(Index(7)), (vec![7], true));
        assert_eq!(take(Index(8)), (vec![8], false));
    }
}
