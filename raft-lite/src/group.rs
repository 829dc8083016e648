//! One replica of one group, and the ordered steps of a round.
//!
//! [`Group`] is made of parts. Each keeps its own state and states its invariants in its file, and
//! is given the [`Replica`] and the other parts it needs as arguments. `Group` calls them in order:
//! here, and in `stepping.rs`, `sending.rs`, `leadership.rs` and `members.rs`.
//!
//! A round calls, in this order and with nothing in between for this group:
//! any number of `step`, `tick`, `propose` and `read`; then [`Group::collect`],
//! which takes `raft`'s `Ready` and adds to the round's log write; then, once
//! that write is durable, [`Group::complete`]. Without a `Ready` it need not wait for the write.
//!
//! Rules kept here (see `docs/architecture/`):
//! - messages leave before the log is synced only if neither term nor vote
//!   changed since they were last written;
//! - the hard state is written whenever it differs from the last one written;
//! - votes are withheld, and elections put off, whenever the lease of another leader or
//!   a change of members demands it (`elections.rs`);
//! - a leader answers reads by itself only within its lease (`lease.rs`), which is off by default;
//! - a leader advertises as committed only entries that it has applied: otherwise a follower read
//!   could see a write that a later leader read misses, and a split's child could serve data that
//!   the leader still considers its own.

mod agreement;
mod comparisons;
mod crawl;
mod elections;
mod farewell;
#[cfg(test)]
mod fixtures;
mod flow;
mod follower_reads;
mod followers;
mod handover;
mod heartbeats;
mod leadership;
mod lease;
mod members;
mod prefetch;
mod proposals;
mod quiescence;
mod reads;
mod replica;
mod retention;
mod sending;
mod standstill;
mod stepping;
mod succession;
mod time;

use std::{mem, sync::Arc};

use raft::{Ready, StateRole, eraftpb};
use rand::{RngExt, rngs::SmallRng};

use agreement::Dispute;
use elections::Elections;
use farewell::Farewell;
use flow::Flow;
use followers::Followers;
pub use followers::MemberProgress;
use handover::Handover;
use lease::Lease;
pub(crate) use prefetch::{prefetch_fields, prefetch_heap};
use proposals::Proposals;
use quiescence::Quiescence;
use reads::Reads;
use replica::Replica;
pub(crate) use retention::KEPT_GENERATIONS;
use retention::{Compaction, Retention};
use standstill::Standstill;
use stepping::{is_echo, is_leader_contact};
use time::GroupTime;
pub(crate) use time::time_behind;

use crate::{
    clock::BootTime,
    cluster_time::ClusterTime,
    config::{Config, GroupDescriptor},
    footprint::Usage,
    group_storage::GroupStorage,
    liveness::Liveness,
    log_store::{LogChange, LogEntry, LogStoreError},
    planted::planted,
    proposal::{PendingChange, PendingRead, Proposal, RequestError},
    round::Round,
    shared::{GroupShared, Role},
    snapshot::SnapshotMeta,
    state_machine::StateMachine,
    types::{HardState, Index},
};

/// Why the outcome of a proposal can be unknown.
const LEADER_CHANGED: &str = "the leader changed meanwhile";

/// A group's failure that takes this replica out of service.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GroupError {
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
    #[error(transparent)]
    Log(#[from] LogStoreError),
    #[error(
        "the leader says index {commit} is committed, but this replica's log ends at {last}: it lost entries it had acknowledged"
    )]
    CommitBeyondLog { commit: Index, last: Index },
    #[error("committed entries from index {0} on are not in its Raft log")]
    CommittedEntriesMissing(Index),
    #[error("the consensus code gave up on its log or state; the log of the node says why")]
    Panic,
    #[error("its members are not what its log says: {0}")]
    WrongMembers(String),
    #[error("{0}")]
    Dispute(Box<Dispute>),
    /// Another replica found the logs to contradict each other, and says how.
    #[error("{0}")]
    Stopped(String),
}

impl GroupError {
    /// Whether the replicas' logs contradict each other.
    pub(crate) fn is_dispute(&self) -> bool {
        matches!(self, GroupError::Dispute(_) | GroupError::Stopped(_))
    }
}

/// A `Ready` between `collect` and `complete`, with the work left for `complete`.
struct Collected {
    ready: Ready,
    /// Messages that must not leave before the log is synced.
    late: Vec<eraftpb::Message>,
    committed: Vec<eraftpb::Entry>,
}

pub(crate) struct Group {
    /// The worker manages its cache and snapshots, within bounds shared by all groups.
    pub(crate) replica: Replica,
    /// The worker bounds the logs of all groups together.
    pub(crate) retention: Retention,
    elections: Elections,
    lease: Lease,
    followers: Followers,
    flow: Flow,
    proposals: Proposals,
    reads: Reads,
    handover: Handover,
    time: GroupTime,
    standstill: Standstill,
    farewell: Farewell,
    quiescence: Quiescence,

    clocks: Arc<ClusterTime>,
    lease_reads: bool,
    /// The hard state last given to the log.
    written: HardState,
    /// Boxed, because it is large and most turns have none.
    collected: Option<Box<Collected>>,
    /// When this replica last stepped or ticked.
    now: BootTime,
    was_leader: bool,
    /// The snapshot that is being fetched for this replica; 0 if none is.
    installing: Index,
}

impl Group {
    pub(crate) fn new(
        descriptor: GroupDescriptor,
        storage: GroupStorage,
        config: &Config,
        (liveness, clocks, usage): (Arc<Liveness>, Arc<ClusterTime>, Arc<Usage>),
        mut rng: SmallRng,
        now: BootTime,
    ) -> Result<Self, GroupError> {
        let (applied, timeout) = (descriptor.record.applied, config.election_timeout());
        let written = storage.initial_hard_state();
        let (start, last) = (storage.start().index, storage.last().index);
        let first_read_context = rng.random();
        let first_round = rng.random_range(1..u64::MAX / 2);
        let mut group = Group {
            replica: Replica::new(descriptor, storage, config, liveness)?,
            retention: Retention::new(start, last, config),
            elections: Elections::new(timeout, rng, now),
            lease: Lease::new(timeout, config.tick_interval, first_round),
            followers: Followers::new(config),
            flow: Flow::new(config),
            proposals: Proposals::new(config),
            reads: Reads::new(first_read_context),
            handover: Handover::new(applied, config.apply_backlog_bytes, usage),
            time: GroupTime::new(now + timeout),
            standstill: Standstill::new(config.apply_patience),
            farewell: Farewell::new(timeout, now),
            quiescence: Quiescence::new(config.quiesce_after_ticks),
            clocks,
            lease_reads: config.lease_reads,
            written,
            collected: None,
            now,
            was_leader: false,
            installing: Index(0),
        };
        group.after_step();
        if group.replica.is_sole_voter() {
            // A sole voter has no other lease or vote to respect.
            group.campaign()?;
        }
        Ok(group)
    }

    pub(crate) fn shared(&self) -> &Arc<GroupShared> {
        &self.replica.shared
    }

    /// The hard state that is in the log.
    pub(crate) fn written(&self) -> HardState {
        self.written
    }

    /// Accepts commands; they are proposed when the round is collected.
    pub(crate) fn propose(&mut self, proposal: Proposal) {
        if self.replica.is_leader()
            && let Some(reason) = self.replica.shared.state.suspension()
        {
            return proposal.reply.send(Err(RequestError::Unavailable(reason)));
        }
        if !proposal.makes_room
            && self.replica.is_leader()
            && let Some(node) = self.replica.full_disk()
        {
            return proposal.reply.send(Err(RequestError::DiskFull { node }));
        }
        self.quiescence.rouse(&mut self.replica);
        self.proposals.accept(proposal);
    }

    /// Accepts a change of the group; it is proposed when the round is collected.
    pub(crate) fn change(&mut self, change: PendingChange) {
        self.quiescence.rouse(&mut self.replica);
        self.proposals.accept_change(change);
    }

    /// Accepts a linearizable read.
    pub(crate) fn read(&mut self, read: PendingRead) {
        if let Some(reason) = self.replica.shared.state.suspension() {
            return read.send(Err(RequestError::Unavailable(reason)));
        }
        self.quiescence.rouse(&mut self.replica);
        self.reads.accept(read);
    }

    /// Fails all pending requests, because the replica goes out of service.
    pub(crate) fn abandon(&mut self, reason: &str) {
        self.proposals.fail_in_flight(reason);
        self.reads.fail_unconfirmed(&RequestError::Unavailable(reason.to_owned()));
        self.proposals.fail_waiting(reason);
        self.reads.fail_waiting(reason);
    }

    /// Proposes the commands and changes that wait, unless the group's time is not known yet, or
    /// its leader needs re-election.
    fn propose_waiting(&mut self, round: &mut Round) {
        let now = round.now;
        if self.time.is_awaited(&self.replica, &self.clocks, now) {
            return;
        }
        if self.standstill.awaits_successor(&self.replica) {
            self.proposals.refuse_commands(proposals::handed_over);
        } else if self.standstill.drains(&self.replica) {
            // Callers must back off: there is no next leader to try until the log is committed.
            self.proposals.refuse_commands(|| RequestError::Overloaded);
        }
        if self.is_to_succeed_itself() {
            return;
        }
        let mut time_ms = |replica: &Replica| self.time.of_entry(replica, &self.clocks, now);
        self.proposals.propose_commands(
            &mut self.replica,
            &self.flow,
            &mut round.work,
            &mut time_ms,
        );
        self.proposals.propose_changes(&mut self.replica, &self.followers, self.now, time_ms);
    }

    /// Adds the pending log writes and messages to the round. Returns whether there was a `Ready`:
    /// only then does [`Group::complete`] have to wait for the round's write.
    pub(crate) fn collect(
        &mut self,
        round: &mut Round,
        state_machine: &dyn StateMachine,
    ) -> Result<bool, GroupError> {
        self.sync_applied()?;
        if let Some(summons) =
            self.elections.take_summons(&self.replica, &self.handover, round.now)?
        {
            self.replica.step(summons)?;
            self.after_step();
        }
        self.propose_waiting(round);
        self.reads.ask(&mut self.replica, round.now);
        let answers = self.followers.reads.take_due(&mut self.replica, state_machine);
        self.send(answers, round);
        self.followers.reads.announce_commit(&mut self.replica, state_machine);
        self.farewell.send(round);
        let hard_state = self.replica.hard_state();
        let ballot_changed =
            (hard_state.term, hard_state.vote) != (self.written.term, self.written.vote);
        if !ballot_changed {
            let bare = self.replica.take_bare_messages();
            self.send(bare, round);
        }
        if self.replica.node.has_ready() {
            let mut ready = self.replica.node.ready();
            let mut late = ready.take_persisted_messages();
            let early = ready.take_messages();
            if ballot_changed && planted("sent before unsynced term") {
                self.send(early, round);
                self.send(mem::take(&mut late), round);
            } else if ballot_changed {
                late.extend(early);
            } else {
                self.send(early, round);
            }
            let entries: Vec<LogEntry> = ready.take_entries().into_iter().map(LogEntry).collect();
            if !entries.is_empty() {
                self.replica.node.mut_store().append(&entries);
                round.work.appended_entries += entries.len() as u64;
                round.appended_bytes += self.retention.append(&entries);
                round.write.push(self.replica.group(), LogChange::Append(entries));
                round.must_sync = true;
            }
            for state in ready.take_read_states() {
                self.reads.confirm(Index(state.index), &state.request_ctx);
            }
            let committed = ready.take_committed_entries();
            self.collected = Some(Box::new(Collected { ready, late, committed }));
        }
        if hard_state != self.written {
            round.write.push(self.replica.group(), LogChange::HardState(hard_state));
            round.must_sync |= ballot_changed && !planted("vote forgotten");
            self.written = hard_state;
        }
        Ok(self.collected.is_some())
    }

    /// Goes on after the round's write is durable.
    pub(crate) fn complete(&mut self, round: &mut Round) -> Result<(), GroupError> {
        if let Some(collected) = self.collected.take() {
            let Collected { ready, late, mut committed } = *collected;
            self.send(late, round);
            let mut light = self.replica.node.advance_append(ready);
            self.send(light.take_messages(), round);
            committed.extend(light.take_committed_entries());
            self.handover.hand_over(committed, &self.replica.shared, &mut self.proposals, round);
            self.after_step();
        }
        self.handover.hand_over_rest(&self.replica, &mut self.proposals, round)?;
        self.followers.reads.ask_for_wake(&self.replica.shared);
        self.reads.hand_over(&self.replica.shared, &self.handover, round);
        if self.replica.is_leader() && !self.is_asleep() {
            self.lease.publish(&self.replica, self.may_read_by_lease());
        }
        let raft = &self.replica.node.raft;
        let role = match raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
        };
        self.replica.shared.publish(role, raft.leader_id, raft.term, raft.raft_log.committed);
        Ok(())
    }

    /// Follows the step of an acknowledgement or a heartbeat's response. Most change nothing but
    /// the lease, which is renewed here. Returns whether that was all: no round is needed then.
    pub(crate) fn settle_echo(&mut self) -> bool {
        let needs_round = !self.replica.is_leader()
            || self.has_more()
            || self.proposals.has_waiting()
            || self.reads.has_confirmed()
            || self.handover.holds_back()
            || self.replica.wants_snapshot();
        if !needs_round && !self.is_asleep() {
            self.lease.publish(&self.replica, self.may_read_by_lease());
        }
        !needs_round
    }

    /// Whether another round is due at once.
    pub(crate) fn has_more(&self) -> bool {
        self.replica.node.has_ready()
            || self.reads.has_to_send(&self.replica)
            || self.followers.reads.has_due(&self.replica.shared)
            || self.farewell.has_to_send()
            || self.replica.shared.has_changes()
    }

    /// Bytes of entries that are committed and not applied.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.replica.shared.apply_backlog() as u64
            + self.handover.held_back_bytes(self.retention.log_size())
    }

    /// Says up to where the log can be truncated, if that is worth it.
    pub(crate) fn compact(&mut self, threshold: u64) -> Result<Compaction, GroupError> {
        self.sync_applied()?;
        self.retention.compact(&mut self.replica, threshold)
    }

    /// Takes the snapshot if no follower needs it.
    pub(crate) fn take_unused_snapshot(&mut self, now: BootTime) -> Option<SnapshotMeta> {
        if !self.replica.has_snapshot() {
            return None;
        }
        // A follower still catching up after a snapshot needs the log retained for it.
        let start = self.retention.start_without_snapshot(&self.replica);
        if self.replica.is_leader() && self.followers.need_snapshot(&self.replica, start, now) {
            return None;
        }
        self.replica.take_snapshot()
    }

    /// Notes which snapshot is being fetched for this replica; 0 for none.
    pub(crate) fn set_installing(&mut self, index: Index) {
        self.installing = index;
    }
}
