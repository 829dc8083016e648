//! Transfers leadership away from a leader that cannot apply committed entries, because its disk
//! stalls or it lacks a plugin, and from one that cannot commit, because a voter of the only
//! majority that it reaches answers heartbeats but takes no entries. A leader that crawls
//! hands over too, if the other voters can commit without it.

use std::{collections::BTreeMap, time::Duration};

use raft::ProgressState;

use super::{Followers, Replica, Retention, crawl::Crawl};
use crate::{
    clock::BootTime,
    types::{Index, ReplicaId},
};

/// The patience with a leader whose state machine has said that it lacks something.
const PARKED_PATIENCE: Duration = Duration::from_secs(1);

/// Tracks how long the applied index has been stuck behind the log.
#[derive(Debug)]
pub(super) struct Standstill {
    patience: Duration,
    is_parked: bool,
    applied: Index,
    /// `None` while there is nothing to apply: a sleeping group has no ticks that would renew a time.
    since: Option<BootTime>,
    /// The last transfer target, which may never manage to take over.
    asked: Option<ReplicaId>,
    /// This stall has exceeded the patience, and there are other voters.
    is_overdue: bool,
    /// The applied index at which this replica last handed over.
    gave_way_at: Option<Index>,
    crawl: Crawl,
    /// The patience with a crawl while a member needs a snapshot, or the log that is kept after
    /// one. It doubles with each such drain, because a new leader has neither.
    snapshot_patience: Duration,
}

impl Standstill {
    pub(super) fn new(patience: Duration) -> Self {
        Standstill {
            patience,
            is_parked: false,
            applied: Index(0),
            since: None,
            asked: None,
            is_overdue: false,
            gave_way_at: None,
            crawl: Crawl::None,
            snapshot_patience: patience,
        }
    }

    /// Whether the stall has exceeded `patience`; true once per such period.
    fn is_too_long(&mut self, applied: Index, has_more: bool, now: BootTime) -> bool {
        if applied != self.applied || !has_more {
            (self.applied, self.since, self.asked) = (applied, None, None);
            self.is_overdue = false;
        }
        let patience =
            if self.is_parked { self.patience.min(PARKED_PATIENCE) } else { self.patience };
        let is_too_long = has_more && now >= *self.since.get_or_insert(now) + patience;
        if is_too_long {
            self.since = Some(now);
        }
        is_too_long
    }

    /// The voter to hand the leadership to, if this leader stands still or crawls.
    pub(super) fn successor(
        &mut self,
        replica: &Replica,
        followers: &Followers,
        retention: &Retention,
        now: BootTime,
    ) -> Option<ReplicaId> {
        self.after_standstill(replica, followers, now)
            .or_else(|| self.after_crawl(replica, followers, retention, now))
    }

    fn after_crawl(
        &mut self,
        replica: &Replica,
        followers: &Followers,
        retention: &Retention,
        now: BootTime,
    ) -> Option<ReplicaId> {
        let (committed, last) = (replica.node.raft.raft_log.committed, replica.last_index().0);
        let is_at_rest = committed >= last && self.crawl == Crawl::None;
        if is_at_rest || !is_dispensable(replica, followers, now) {
            self.crawl = Crawl::None;
            return None;
        }
        let is_awaited =
            followers.need_snapshot(replica, retention.start_without_snapshot(replica), now);
        let patience = if is_awaited { self.snapshot_patience } else { self.patience };
        let was_overdue = self.crawl.is_overdue();
        self.crawl = self.crawl.after(committed, last, patience, now);
        // By the end of the drain the member may have caught up, only to fall behind again.
        if is_awaited && !was_overdue && self.crawl.is_overdue() {
            self.snapshot_patience = patience.saturating_mul(2);
        }
        if self.crawl != Crawl::Drained {
            return None;
        }
        // One attempt: commands must not stay refused if no transfer succeeds.
        self.crawl = Crawl::None;
        let next = followers.heir(replica, now)?;
        tracing::warn!(
            group = replica.group().0,
            to = next.0,
            "entries take too long to commit here: another replica is asked to lead"
        );
        Some(next)
    }

    fn after_standstill(
        &mut self,
        replica: &Replica,
        followers: &Followers,
        now: BootTime,
    ) -> Option<ReplicaId> {
        let applied = replica.shared.applied();
        if self.asked.is_some() && !replica.is_leader() {
            self.gave_way_at = Some(self.applied);
        }
        let has_more = replica.is_leader()
            && (applied.0 < replica.node.raft.raft_log.committed
                || applied < replica.last_index()
                    && self.another_may_commit(replica, followers, now));
        self.is_parked = replica.shared.is_parked();
        if self.is_too_long(applied, has_more, now) {
            self.is_overdue = replica.membership().voters.len() > 1;
        } else if !self.is_overdue || self.asked.is_some() {
            return None;
        }
        let next = self.next_leader(replica, followers, now)?;
        (self.since, self.asked) = (Some(now), Some(next));
        tracing::warn!(
            group = replica.group().0,
            to = next.0,
            "nothing was applied here for long: another replica is asked to lead"
        );
        Some(next)
    }

    /// Whether another leader might commit what this one cannot.
    fn another_may_commit(&self, replica: &Replica, followers: &Followers, now: BootTime) -> bool {
        let (membership, own) = (replica.membership(), replica.shared.replica);
        let mut voters = membership.halves().flat_map(BTreeMap::keys);
        // A new leader begins a snapshot anew, so one that takes long would never arrive.
        let awaits_snapshot = || {
            self.gave_way_at == Some(replica.shared.applied())
                && followers.need_snapshot(replica, replica.node.store().start().index, now)
        };
        // Among three voters, one that could take over is enough to commit.
        (membership.voters.len() > 3 || membership.is_joint())
            && voters.any(|voter| *voter != own && !followers.is_heard(*voter, now))
            && !awaits_snapshot()
    }

    /// Whether the log has to stop growing, so that a voter catches up and can take over.
    pub(super) fn awaits_successor(&self, replica: &Replica) -> bool {
        self.is_overdue && replica.is_leader() && replica.shared.applied() == self.applied
    }

    /// Whether a leader that crawls has to commit its log before it hands over.
    pub(super) fn drains(&self, replica: &Replica) -> bool {
        self.crawl.is_overdue() && replica.is_leader()
    }

    /// The next caught-up voter after this one, or after the last target, so that each gets a turn
    /// if none can apply.
    fn next_leader(
        &self,
        replica: &Replica,
        followers: &Followers,
        now: BootTime,
    ) -> Option<ReplicaId> {
        let own = replica.shared.replica;
        let voters = replica.membership().voters.keys().copied();
        let mut able: Vec<ReplicaId> = voters
            .filter(|voter| *voter != own && followers.is_caught_up(replica, *voter, now))
            .filter(|voter| !followers.is_overfed(*voter))
            .collect();
        let last = self.asked.unwrap_or(own);
        let after_last = able.iter().position(|voter| *voter > last).unwrap_or(0);
        able.rotate_left(after_last);
        able.first().copied()
    }
}

/// Whether the group has a healthy quorum without this leader. A healthy voter responds, accepts
/// entries and is not installing a snapshot. False during a leadership transfer or joint consensus.
fn is_dispensable(replica: &Replica, followers: &Followers, now: BootTime) -> bool {
    let (raft, membership) = (&replica.node.raft, replica.membership());
    let is_fit = |voter: &&ReplicaId| {
        voter.0 != raft.id
            && followers.is_heard(**voter, now)
            && !followers.is_overfed(**voter)
            && raft.prs().get(voter.0).is_some_and(|it| it.state != ProgressState::Snapshot)
    };
    replica.is_leader()
        && raft.lead_transferee.is_none()
        && !membership.is_joint()
        && 2 * membership.voters.keys().filter(is_fit).count() > membership.voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_standstill_with_more_to_apply_counts_and_counts_again() {
        let at = Duration::from_secs;
        let mut standstill = Standstill::new(at(10));
        assert!(!standstill.is_too_long(Index(6), true, at(100)));
        assert!(!standstill.is_too_long(Index(6), true, at(109)));
        assert!(standstill.is_too_long(Index(6), true, at(110)));
        assert!(!standstill.is_too_long(Index(6), true, at(119)));
        assert!(standstill.is_too_long(Index(6), true, at(120)));
        assert!(!standstill.is_too_long(Index(7), true, at(130)), "it went on");
        assert!(!standstill.is_too_long(Index(7), false, at(140)), "there is nothing to do");
        assert!(!standstill.is_too_long(Index(7), true, at(149)));
    }

    #[test]
    fn the_time_that_a_group_has_slept_is_no_standstill() {
        let at = Duration::from_secs;
        let mut standstill = Standstill::new(at(10));
        assert!(!standstill.is_too_long(Index(6), false, at(100)));
        assert!(!standstill.is_too_long(Index(6), true, at(500)), "its first tick after waking");
        assert!(!standstill.is_too_long(Index(6), true, at(509)));
        assert!(standstill.is_too_long(Index(6), true, at(510)));
    }
}
