//! Sleep: a group with nothing to do neither ticks nor sends, on any replica.
//!
//! A leader that has been idle for a while asks its followers to fall asleep, by a
//! mark in its heartbeats. A follower that holds and has applied all there is does so
//! and says it in its answer; once all have, the leader does too. From there on only
//! the nodes' signs of life tell that the leader is there ([`Liveness`]).
//!
//! Any request, and any message that is not part of falling asleep, wakes a replica.
//! A leader that wakes sends heartbeats, which wake the others. If the node of a
//! member falls silent, is heard again, or has started anew, its groups wake.
//!
//! Members on dead nodes need not have anything: the leader names them, and they are
//! brought in line when their nodes are heard again. A follower that takes other nodes
//! for dead than the leader does not fall asleep: so one that only some of the others
//! hear keeps its group awake.
//!
//! Invariants:
//! - only a group sleeps of which every replica on a living node holds and has applied
//!   the same, and these are a majority of the voters;
//! - all that sleep agree on which nodes are dead;
//! - a leader that sleeps has no lease;
//! - waking does not campaign: the election clock stands where the signs of life of
//!   the leader's node put it, and goes on from there.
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
    /// Idle ticks after which a leader asks the others to fall asleep; 0 for never.
    after_ticks: usize,
}

#[derive(Debug)]
enum Phase {
    Awake,
    /// The leader asks the others to fall asleep.
    Drowsy {
        /// Answers to rounds after this one count.
        since: u64,
        asleep: BTreeSet<ReplicaId>,
        /// Those on dead nodes.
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

    /// Whether heartbeats are marked: a leader's asks its receiver to fall asleep, a
    /// follower's answer says that it did.
    pub(super) fn marks_heartbeats(&self) -> bool {
        !matches!(self.phase, Phase::Awake)
    }

    /// The members on dead nodes, without which this leader asks the others to fall asleep.
    pub(super) fn sleeps_without(&self) -> Vec<u64> {
        match &self.phase {
            Phase::Drowsy { dead, .. } => dead.iter().map(|replica| replica.0).collect(),
            Phase::Awake | Phase::Asleep => Vec::new(),
        }
    }

    /// There is something to do.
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
        // All of it is applied, and who lacks some of it is on a dead node.
        replica.shrink_cache(true);
    }

    /// Another node fell silent, is heard again, or has started anew: its replica does not
    /// know of this group's sleep, or lacks something. Returns whether that woke this one.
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

    /// Wakes a replica that sleeps, unless the message is part of falling asleep.
    /// Returns whether the message is to be taken in.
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
            // It answers what was sent before all fell asleep.
            return false;
        }
        let asks_to_sleep = kind == MessageType::MsgHeartbeat && envelope.asleep;
        if !(is_of_term && asks_to_sleep) {
            self.wake(replica);
        }
        true
    }

    /// A leader's heartbeat was taken in, which asks to fall asleep if it is marked.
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

    /// The leader's part at each tick: looks whether the group could sleep.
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

/// The members on dead nodes, if this leader has nothing to do, neither has any other
/// member, and most voters live.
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
    // No joint configuration sleeps.
    let voters = &replica.membership().voters;
    let living = voters.keys().filter(|voter| !dead.contains(voter)).count();
    (all_have && living > voters.len() / 2).then_some(dead)
}

/// Whether all there is is applied here, and nobody waits for anything.
fn has_nothing_to_do(replica: &Replica, nobody_waits: bool) -> bool {
    nobody_waits && !replica.has_snapshot() && replica.has_applied_all()
}

/// What a heartbeat that was taken in said.
pub(super) struct Heartbeat {
    pub(super) from: u64,
    pub(super) commit: u64,
    pub(super) round: u64,
    pub(super) asks_to_sleep: bool,
    pub(super) sleeps_without: BTreeSet<ReplicaId>,
}
