//! Quiescence (*sleep* in the code): no replica of an idle group ticks or sends.
//!
//! A leader that has been idle for a while marks its heartbeats to ask its followers to quiesce. A
//! follower that holds and has applied the whole log does so, and confirms it in its response; once
//! all have, the leader quiesces too. From then on only node heartbeats show that the leader is
//! alive ([`Liveness`]).
//!
//! Any request that reaches the worker, and any message outside this handshake, wakes a replica. A
//! woken leader sends heartbeats, which wake the others. A group also wakes when a member's node
//! falls silent, comes back or restarts.
//!
//! Members on dead nodes may lag: the leader lists them, and they catch up when their nodes return.
//! A follower that disagrees with this list does not quiesce, so a node that only some of the
//! others can hear keeps its group awake.
//!
//! Invariants:
//! - a group quiesces only if all replicas on live nodes hold and have applied the same log, and
//!   include a majority of the voters;
//! - all quiesced replicas agree on which nodes are dead;
//! - a quiesced leader has no lease;
//! - waking does not campaign: the election clock resumes from the last heartbeat of the leader's
//!   node.
//!
//! A replica that is awake while its leader sleeps does no harm and does not stay so:
//! it misses the heartbeats and asks for votes, which wakes the leader.
//!
//! [`Liveness`]: crate::liveness::Liveness

use std::collections::BTreeSet;

use raft::{
    ProgressState, StateRole,
    eraftpb::{self, MessageType},
};

use super::{Replica, is_echo};
use crate::{
    message::Envelope,
    types::{NodeId, ReplicaId},
};

#[derive(Debug)]
pub(super) struct Quiescence {
    phase: Phase,
    /// Ticks without anything to do.
    idle_ticks: usize,
    /// Idle ticks after which a leader asks its followers to quiesce; 0 for never.
    after_ticks: usize,
}

#[derive(Debug)]
enum Phase {
    Awake,
    /// The leader is asking its followers to quiesce.
    Drowsy {
        /// Answers to rounds after this one count.
        since: u64,
        asleep: BTreeSet<ReplicaId>,
        /// The members on dead nodes.
        dead: BTreeSet<ReplicaId>,
    },
    Asleep,
}

impl Quiescence {
    pub(super) fn new(after_ticks: usize) -> Self {
        Quiescence { phase: Phase::Awake, idle_ticks: 0, after_ticks }
    }

    pub(super) fn is_asleep(&self) -> bool {
        matches!(self.phase, Phase::Asleep)
    }

    /// Whether heartbeats are marked: a leader's mark asks to quiesce, a follower's confirms it.
    pub(super) fn marks_heartbeats(&self) -> bool {
        !matches!(self.phase, Phase::Awake)
    }

    /// The members on dead nodes, which this leader's request to quiesce leaves out.
    pub(super) fn sleeps_without(&self) -> Vec<u64> {
        match &self.phase {
            Phase::Drowsy { dead, .. } => dead.iter().map(|replica| replica.0).collect(),
            Phase::Awake | Phase::Asleep => Vec::new(),
        }
    }

    /// Wakes the replica if it is quiesced, and restarts the idle count.
    pub(super) fn rouse(&mut self, replica: &mut Replica) {
        if self.is_asleep() {
            self.wake(replica);
        } else {
            (self.phase, self.idle_ticks) = (Phase::Awake, 0);
        }
    }

    fn wake(&mut self, replica: &mut Replica) {
        (self.phase, self.idle_ticks) = (Phase::Awake, 0);
        replica.shared.set_asleep(false);
        let silence =
            replica.leader_node().map_or(usize::MAX, |node| replica.liveness.silence(node));
        let raft = &mut replica.node.raft;
        if raft.state == StateRole::Leader {
            raft.election_elapsed = 0;
            raft.ping();
        } else {
            raft.election_elapsed = silence.min(raft.election_timeout());
        }
    }

    fn fall_asleep(&mut self, replica: &mut Replica) {
        self.phase = Phase::Asleep;
        replica.shared.set_asleep(true);
        replica.shared.set_lease_end(None);
        // All entries are applied, and only members on dead nodes lack any.
        replica.shrink_cache(true);
    }

    /// Called when a node falls silent, comes back or restarts: its replica may lag, or not know
    /// that the group is quiesced. Returns whether this replica woke.
    pub(super) fn wake_for(&mut self, replica: &mut Replica, node: NodeId) -> bool {
        if !self.is_asleep() || !replica.membership().has_member_on(node) {
            return false;
        }
        let led = replica.leader_node() == Some(node);
        self.wake(replica);
        if led {
            replica.node.raft.election_elapsed = replica.node.raft.election_timeout();
        }
        true
    }

    /// Wakes a quiesced replica, unless the message belongs to the quiesce handshake. Returns
    /// whether to step the message.
    pub(super) fn wake_by(
        &mut self,
        replica: &mut Replica,
        message: &eraftpb::Message,
        envelope: &Envelope,
    ) -> bool {
        if !self.is_asleep() {
            return true;
        }
        let kind = message.get_msg_type();
        let is_of_term = message.term == replica.node.raft.term;
        if is_of_term && replica.is_leader() && is_echo(kind) && !message.reject {
            // A late response to a message sent before the group quiesced.
            return false;
        }
        let asks_to_sleep = kind == MessageType::MsgHeartbeat && envelope.asleep;
        if !(is_of_term && asks_to_sleep) {
            self.wake(replica);
        }
        true
    }

    /// Follows the step of a leader's heartbeat, which asks to quiesce if it is marked.
    pub(super) fn follow_into_sleep(
        &mut self,
        replica: &mut Replica,
        heartbeat: &Heartbeat,
        seen_round: u64,
        nobody_waits: bool,
    ) {
        let raft = &replica.node.raft;
        let agrees = heartbeat.asks_to_sleep
            && raft.state == StateRole::Follower
            && raft.leader_id == heartbeat.from
            && heartbeat.commit == raft.raft_log.last_index()
            && heartbeat.round == seen_round
            && has_nothing_to_do(replica, nobody_waits)
            && replica.dead_members().is_some_and(|dead| dead == heartbeat.sleeps_without);
        match (agrees, self.is_asleep()) {
            (true, false) => self.fall_asleep(replica),
            (false, true) => self.wake(replica),
            _ => {}
        }
    }

    /// A follower answered in this term.
    pub(super) fn note_asleep(
        &mut self,
        replica: &mut Replica,
        from: ReplicaId,
        envelope: &Envelope,
        nobody_waits: bool,
    ) {
        if let Phase::Drowsy { since, asleep, .. } = &mut self.phase
            && envelope.round > *since
        {
            if envelope.asleep {
                asleep.insert(from);
            } else {
                asleep.remove(&from);
            }
            self.sleep_if_all_do(replica, nobody_waits);
        }
    }

    fn sleep_if_all_do(&mut self, replica: &mut Replica, nobody_waits: bool) {
        let Phase::Drowsy { asleep, dead, .. } = &self.phase else { return };
        let own = replica.shared.replica;
        let sleeps = |id| id == own || asleep.contains(&id) || dead.contains(&id);
        let all_sleep = replica.node.raft.prs().iter().all(|(id, _)| sleeps(ReplicaId(*id)));
        if all_sleep && idle_without(replica, nobody_waits).as_ref() == Some(dead) {
            self.fall_asleep(replica);
        }
    }

    /// On the leader, checks whether the group can quiesce.
    pub(super) fn tick(&mut self, replica: &mut Replica, last_round: u64, nobody_waits: bool) {
        if self.after_ticks == 0 || !replica.is_leader() {
            return;
        }
        let was_read = replica.shared.take_was_read();
        let Some(now_dead) = idle_without(replica, nobody_waits).filter(|_| !was_read) else {
            return self.rouse(replica);
        };
        self.idle_ticks += 1;
        if self.idle_ticks < self.after_ticks {
            return;
        }
        let is_asked = matches!(&self.phase, Phase::Drowsy { dead, .. } if *dead == now_dead);
        if !is_asked {
            let (since, asleep) = (last_round, BTreeSet::new());
            self.phase = Phase::Drowsy { since, asleep, dead: now_dead };
            replica.node.raft.ping();
        }
        self.sleep_if_all_do(replica, nobody_waits);
    }
}

/// The members on dead nodes, if this leader is idle, all other members are caught up, and a
/// majority of the voters is alive.
fn idle_without(replica: &Replica, nobody_waits: bool) -> Option<BTreeSet<ReplicaId>> {
    let raft = &replica.node.raft;
    if raft.lead_transferee.is_some() || !has_nothing_to_do(replica, nobody_waits) {
        return None;
    }
    let dead = replica.dead_members()?;
    let last = raft.raft_log.last_index();
    let all_have = raft.prs().iter().all(|(id, progress)| {
        *id == raft.id
            || dead.contains(&ReplicaId(*id))
            || (progress.state != ProgressState::Snapshot && progress.matched == last)
    });
    // A joint configuration never quiesces, so there are no outgoing voters.
    let voters = &replica.membership().voters;
    let living = voters.keys().filter(|voter| !dead.contains(voter)).count();
    (all_have && living > voters.len() / 2).then_some(dead)
}

/// Whether the whole log is applied here, and no request or snapshot is pending.
fn has_nothing_to_do(replica: &Replica, nobody_waits: bool) -> bool {
    nobody_waits && !replica.has_snapshot() && replica.has_applied_all()
}

/// The fields of a stepped heartbeat that quiescence needs.
pub(super) struct Heartbeat {
    pub(super) from: u64,
    pub(super) commit: u64,
    pub(super) round: u64,
    pub(super) asks_to_sleep: bool,
    pub(super) sleeps_without: BTreeSet<ReplicaId>,
}
