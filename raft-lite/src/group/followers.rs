//! A leader's view of its followers, beyond `raft`'s progress.
//!
//! Invariants:
//! - nothing is remembered from one leadership to the next;
//! - only a member that answered lately counts as caught up, or has a snapshot kept for it;
//! - every failed snapshot is reported to `raft`, which would otherwise wait forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    hint::black_box,
    time::Duration,
};

use raft::{ProgressState, SnapshotStatus};

use super::{
    Replica, comparisons::Comparisons, follower_reads::FollowerReads, heartbeats::Heartbeats,
};
use crate::{
    clock::BootTime,
    config::Config,
    message::Envelope,
    proposal::RequestError,
    types::{Index, NodeId, ReplicaId},
};

/// Election timeouts without an answer after which a leader does nothing more for a
/// member that is far behind.
const SILENCE_TIMEOUTS: u32 = 8;

/// A member's replication progress, as known to its leader.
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
    /// Whether it holds all but a few entries, and has responded recently.
    pub is_caught_up: bool,
    /// Whether it is being given a snapshot.
    pub gets_snapshot: bool,
}

pub(super) struct Followers {
    election_timeout: Duration,
    promotion_lag_entries: u64,
    /// When each snapshot receiver last reported the install, or was offered the snapshot.
    installers: BTreeMap<ReplicaId, BootTime>,
    /// When each member last answered this leader.
    heard: BTreeMap<ReplicaId, BootTime>,
    /// Followers that refuse entries until their apply backlog shrinks.
    overfed: BTreeSet<ReplicaId>,
    pub(super) heartbeats: Heartbeats,
    pub(super) reads: FollowerReads,
    pub(super) comparisons: Comparisons,
}

impl Followers {
    pub(super) fn new(config: &Config) -> Self {
        Followers {
            election_timeout: config.election_timeout(),
            promotion_lag_entries: config.promotion_lag_entries,
            installers: BTreeMap::new(),
            heard: BTreeMap::new(),
            overfed: BTreeSet::new(),
            heartbeats: Heartbeats::new(config),
            reads: FollowerReads::default(),
            comparisons: Comparisons::default(),
        }
    }

    /// Called when this replica gains or loses leadership.
    pub(super) fn reset(&mut self) {
        self.installers.clear();
        self.heard.clear();
        self.overfed.clear();
        self.heartbeats.reset();
        self.reads = FollowerReads::default();
        self.comparisons = Comparisons::default();
    }

    /// A follower answered in this term.
    pub(super) fn hear(
        &mut self,
        replica: &mut Replica,
        from: ReplicaId,
        envelope: &Envelope,
        now: BootTime,
    ) {
        self.heard.insert(from, now);
        match envelope.is_overfed {
            true => self.overfed.insert(from),
            false => self.overfed.remove(&from),
        };
        self.note_installing(replica, from, Index(envelope.installing), now);
    }

    /// Loads the times of answers into the processor's cache; see `prefetch.rs`.
    pub(super) fn prefetch(&self) {
        black_box(self.heard.first_key_value().map(|(member, at)| (*member, *at)));
    }

    pub(super) fn is_overfed(&self, member: ReplicaId) -> bool {
        self.overfed.contains(&member)
    }

    /// Whether a member answered this leader lately.
    pub(super) fn is_heard(&self, member: ReplicaId, now: BootTime) -> bool {
        let patience = self.election_timeout * SILENCE_TIMEOUTS;
        self.heard.get(&member).is_some_and(|last| now < *last + patience)
    }

    pub(super) fn is_caught_up(&self, replica: &Replica, member: ReplicaId, now: BootTime) -> bool {
        let raft = &replica.node.raft;
        let node = replica.membership().members().get(&member).copied();
        // Members of a quiesced group send nothing, but their nodes send heartbeats.
        let is_silent = node.is_some_and(|node| replica.liveness.is_silent(node));
        raft.prs().get(member.0).is_some_and(|progress| {
            // A member with no entries lags, however short the log is.
            !is_silent
                && self.is_heard(member, now)
                && progress.matched > 0
                && progress.state != ProgressState::Snapshot
                && progress.matched + self.promotion_lag_entries >= raft.raft_log.last_index()
        })
    }

    /// The caught-up voter with the longest log.
    pub(super) fn heir(&self, replica: &Replica, now: BootTime) -> Option<ReplicaId> {
        let raft = &replica.node.raft;
        let matched = |voter: &ReplicaId| raft.prs().get(voter.0).map(|progress| progress.matched);
        let voters = replica.membership().voters.keys().copied();
        voters.filter(|voter| self.is_caught_up(replica, *voter, now)).max_by_key(matched)
    }

    /// The replication progress of all members.
    pub(super) fn progress(
        &self,
        replica: &Replica,
        now: BootTime,
    ) -> Result<Vec<MemberProgress>, RequestError> {
        if !replica.is_leader() {
            return Err(replica.not_leader());
        }
        let raft = &replica.node.raft;
        let members = replica.membership().members();
        Ok(members
            .into_iter()
            .filter_map(|(member, node)| {
                let progress = raft.prs().get(member.0)?;
                let is_own = member == replica.shared.replica;
                Some(MemberProgress {
                    replica: member,
                    node,
                    is_voter: replica.membership().voters.contains_key(&member),
                    matched: Index(progress.matched),
                    is_caught_up: is_own || self.is_caught_up(replica, member, now),
                    gets_snapshot: progress.state == ProgressState::Snapshot,
                })
            })
            .collect())
    }

    pub(super) fn note_snapshot_offered(&mut self, to: ReplicaId, now: BootTime) {
        self.installers.insert(to, now);
    }

    /// Whether a member is being given a snapshot, or needs the log from before `start`.
    pub(super) fn need_snapshot(&self, replica: &Replica, start: Index, now: BootTime) -> bool {
        let raft = &replica.node.raft;
        raft.prs().iter().any(|(id, progress)| {
            *id != raft.id
                && self.is_heard(ReplicaId(*id), now)
                && (progress.state == ProgressState::Snapshot || progress.matched < start.0)
        })
    }

    /// Gives up on snapshots of members that fell silent: nothing is kept for them.
    pub(super) fn forget_silent_installers(&mut self, replica: &mut Replica, now: BootTime) {
        let silent: Vec<ReplicaId> =
            self.installers.keys().copied().filter(|id| !self.is_heard(*id, now)).collect();
        for member in silent {
            self.installers.remove(&member);
            replica.node.report_snapshot(member.0, SnapshotStatus::Failure);
        }
    }

    /// Records which snapshot a member is fetching or installing. If it reports none a while after
    /// an offer, the offer was lost or the transfer failed.
    fn note_installing(
        &mut self,
        replica: &mut Replica,
        from: ReplicaId,
        installing: Index,
        now: BootTime,
    ) {
        let raft = &replica.node.raft;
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
            replica.node.report_snapshot(from.0, SnapshotStatus::Failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{group::fixtures::leader, message::SignOfLife};

    const OTHER: ReplicaId = ReplicaId(2);

    #[test]
    fn a_member_is_caught_up_only_while_it_is_heard_in_this_leadership() {
        let (mut replica, mut followers) = (leader(), Followers::new(&Config::default()));
        let (now, silence) = (BootTime::ZERO, followers.election_timeout * SILENCE_TIMEOUTS);
        replica.liveness.heard(NodeId(2), &SignOfLife::default(), BootTime::ZERO);
        replica.node.raft.mut_prs().get_mut(OTHER.0).unwrap().matched = 21;
        assert!(!followers.is_caught_up(&replica, OTHER, now));
        followers.hear(&mut replica, OTHER, &Envelope::default(), now);
        assert!(followers.is_caught_up(&replica, OTHER, now));
        assert!(!followers.is_caught_up(&replica, OTHER, now + silence));
        followers.reset();
        assert!(!followers.is_caught_up(&replica, OTHER, now));
    }

    #[test]
    fn a_snapshot_fails_once_its_receiver_has_not_named_it_for_a_timeout() {
        let (mut replica, mut followers) = (leader(), Followers::new(&Config::default()));
        let timeout = followers.election_timeout;
        replica.node.raft.mut_prs().get_mut(OTHER.0).unwrap().become_snapshot(10);
        followers.note_snapshot_offered(OTHER, BootTime::ZERO);
        let mut state_after = |installing, now| {
            followers.hear(
                &mut replica,
                OTHER,
                &Envelope { installing, ..Default::default() },
                now,
            );
            replica.node.raft.prs().get(OTHER.0).unwrap().state
        };
        assert_eq!(state_after(10, 2 * timeout), ProgressState::Snapshot);
        assert_eq!(state_after(0, 2 * timeout + timeout / 2), ProgressState::Snapshot);
        assert_eq!(state_after(0, 3 * timeout), ProgressState::Probe);
    }
}
