//! The leader's lease, during which it serves reads locally.
//!
//! Each batch of a leader's messages has a *round* number; a follower's responses echo the newest
//! round it has stepped in the current term. A follower withholds its vote for an election timeout
//! after stepping a round (the *vote gate*). So once a quorum has echoed a round, no other leader
//! can be elected for that long after it was *sent*. The safety margin is two tenths: one for clock
//! drift, one for the tick that elections are measured in (Raft dissertation, section 6.4.1). A
//! node whose clock is found to be slower than that, or to pause, uses no lease
//! (`cluster_time/pace.rs`).
//!
//! Structural changes need no barrier, although a split, freeze or absorb lets another group serve
//! this one's data. That requires a replica of this group to have applied the change, and a leader
//! advertises as committed only entries that it has applied ([`Replica::shown`]), so any later
//! lease read sees the change. A new leader advertises the commits of earlier terms, and serves no
//! lease read before it has applied them.
//!
//! [`Replica::shown`]: super::Replica::shown
//!
//! Invariants:
//! - the lease counts from when a round was sent, never from when it was echoed;
//! - echoes of another term, and rounds of another leadership, count for nothing.

use std::{
    collections::{BTreeMap, VecDeque},
    hint::black_box,
    time::Duration,
};

use super::Replica;
use crate::{
    clock::BootTime,
    types::{NodeId, ReplicaId},
};

/// The most send times kept. A round whose time was dropped counts as an earlier one.
const ROUNDS_REMEMBERED: usize = 64;

#[derive(Debug)]
pub(super) struct Lease {
    /// The lease's duration, from the sending of a round.
    length: Duration,
    /// The last round sent. Monotonic, so that rounds of an earlier leadership are recognised.
    round: u64,
    /// The first round of this leadership.
    first: u64,
    /// Rounds sent in this leadership and not yet passed by a quorum, in order.
    sent: VecDeque<(u64, BootTime)>,
    /// The newest round that each other voter echoed.
    echoed: BTreeMap<ReplicaId, u64>,
    end: Option<BootTime>,
    /// No lease for the rest of this leadership: a transfer target may campaign without waiting.
    void: bool,
}

impl Lease {
    /// Starts without a lease. The first round is random, so that echoes from before a restart are
    /// not mistaken for current ones.
    pub(super) fn new(election_timeout: Duration, tick: Duration, first_round: u64) -> Self {
        let length = (election_timeout * 9 / 10).saturating_sub(tick);
        Lease {
            length,
            round: first_round,
            first: first_round,
            sent: VecDeque::new(),
            echoed: BTreeMap::new(),
            end: None,
            void: false,
        }
    }

    /// Called when this replica gains or loses leadership.
    pub(super) fn reset(&mut self) {
        self.round += 1;
        self.first = self.round;
        self.sent.clear();
        self.echoed.clear();
        self.end = None;
        self.void = false;
    }

    /// Voids the lease for a leader transfer.
    pub(super) fn give_up(&mut self) {
        self.void = true;
    }

    /// Whether there is no lease for the rest of this leadership.
    pub(super) fn is_void(&self) -> bool {
        self.void
    }

    /// The last round sent.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Loads the rounds into the processor's cache; see `prefetch.rs`.
    pub(super) fn prefetch(&self) {
        black_box(self.sent.back().copied());
        black_box(self.echoed.first_key_value().map(|(voter, round)| (*voter, *round)));
    }

    /// The number for messages that are sent in the worker's round begun at `now`.
    pub(super) fn stamp(&mut self, now: BootTime) -> u64 {
        if self.sent.back().is_none_or(|(_, sent)| *sent != now) {
            self.round += 1;
            if self.sent.len() == ROUNDS_REMEMBERED {
                self.sent.remove(ROUNDS_REMEMBERED / 2);
            }
            self.sent.push_back((self.round, now));
        }
        self.round
    }

    /// Counts all rounds under way from `now`; a bug that tests plant.
    pub(super) fn count_from(&mut self, now: BootTime) {
        self.sent.iter_mut().for_each(|(_, sent)| *sent = now);
    }

    /// A voter of this term has stepped `round`.
    pub(super) fn echo(&mut self, from: ReplicaId, round: u64) {
        if (self.first..=self.round).contains(&round) {
            let newest = self.echoed.entry(from).or_default();
            *newest = (*newest).max(round);
        }
    }

    /// Publishes the end of a leader's lease, or none if it is not to be used.
    pub(super) fn publish(&mut self, replica: &Replica, is_usable: bool) {
        let end = self.end(replica.shared.replica, replica.membership().halves());
        replica.shared.set_lease_end(end.filter(|_| is_usable));
    }

    /// Until when the lease of `own` reaches, if there is one. In each of the
    /// `halves` a majority must have echoed.
    fn end<'a>(
        &mut self,
        own: ReplicaId,
        halves: impl Iterator<Item = &'a BTreeMap<ReplicaId, NodeId>>,
    ) -> Option<BootTime> {
        if self.void {
            return None;
        }
        let quorum = halves.map(|half| self.echoed_by_majority(own, half)).min().unwrap_or(0);
        while let Some((_, sent)) = self.sent.pop_front_if(|(round, _)| *round <= quorum) {
            self.end = Some(sent + self.length);
        }
        self.end
    }

    /// The newest round that a majority of `voters` has seen; 0 if none.
    fn echoed_by_majority(&self, own: ReplicaId, voters: &BTreeMap<ReplicaId, NodeId>) -> u64 {
        let seen = |voter: &ReplicaId| {
            if *voter == own { self.round } else { self.echoed.get(voter).copied().unwrap_or(0) }
        };
        // Voters are few: counting costs less than a list to sort.
        let rounds = || voters.keys().map(seen);
        let has_majority =
            |round: &u64| rounds().filter(|other| other >= round).count() > voters.len() / 2;
        rounds().filter(has_majority).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);
    const TICK: Duration = Duration::from_millis(50);

    fn at(millis: u64) -> BootTime {
        Duration::from_millis(millis)
    }

    fn voters(ids: std::ops::RangeInclusive<u64>) -> BTreeMap<ReplicaId, NodeId> {
        ids.map(|id| (ReplicaId(id), NodeId(id))).collect()
    }

    /// The end of replica 1's lease among `count` voters.
    fn end(lease: &mut Lease, count: u64) -> Option<BootTime> {
        lease.end(ReplicaId(1), [&voters(1..=count)].into_iter())
    }

    #[test]
    fn a_lease_counts_from_the_sending_of_what_a_quorum_echoed() {
        let mut lease = Lease::new(TIMEOUT, TICK, 7);
        lease.reset();
        let first = lease.stamp(at(1000));
        let second = lease.stamp(at(1100));
        assert_eq!(end(&mut lease, 5), None);
        lease.echo(ReplicaId(2), second);
        assert_eq!(end(&mut lease, 5), None);
        lease.echo(ReplicaId(3), first);
        assert_eq!(end(&mut lease, 5), Some(at(1400)));
        lease.echo(ReplicaId(4), second);
        assert_eq!(end(&mut lease, 5), Some(at(1500)));
        // A late echo does not shorten the lease.
        lease.echo(ReplicaId(4), first);
        assert_eq!(end(&mut lease, 5), Some(at(1500)));
    }

    #[test]
    fn echoes_of_an_earlier_leadership_count_for_nothing() {
        let mut lease = Lease::new(TIMEOUT, TICK, 7);
        lease.reset();
        let before = lease.stamp(at(1000));
        lease.reset();
        lease.stamp(at(2000));
        lease.echo(ReplicaId(2), before);
        lease.echo(ReplicaId(2), before + 100);
        assert_eq!(end(&mut lease, 3), None);
    }

    #[test]
    fn of_many_rounds_under_way_an_earlier_one_counts() {
        let mut lease = Lease::new(TIMEOUT, TICK, 7);
        lease.reset();
        let rounds: Vec<u64> = (0..200).map(|n| lease.stamp(at(n))).collect();
        for (n, round) in rounds.into_iter().enumerate() {
            lease.echo(ReplicaId(2), round);
            assert!(end(&mut lease, 3).is_none_or(|end| end <= at(n as u64) + at(400)));
        }
        assert_eq!(end(&mut lease, 3), Some(at(199 + 400)));
    }

    #[test]
    fn while_joint_a_majority_of_either_half_counts() {
        let mut lease = Lease::new(TIMEOUT, TICK, 7);
        lease.reset();
        let round = lease.stamp(at(1000));
        let (old, new) = (voters(1..=3), voters(3..=5));
        let end = |lease: &mut Lease| lease.end(ReplicaId(1), [&old, &new].into_iter());
        lease.echo(ReplicaId(2), round);
        lease.echo(ReplicaId(4), round);
        assert_eq!(end(&mut lease), None, "one of the new half is no majority");
        lease.echo(ReplicaId(5), round);
        assert_eq!(end(&mut lease), Some(at(1400)));
    }

    #[test]
    fn a_sole_voter_needs_nobody_and_a_transfer_ends_the_lease_for_good() {
        let mut lease = Lease::new(TIMEOUT, TICK, 7);
        lease.reset();
        lease.stamp(at(1000));
        assert_eq!(end(&mut lease, 1), Some(at(1400)));
        lease.give_up();
        lease.stamp(at(2000));
        assert_eq!(end(&mut lease, 1), None);
        lease.reset();
        lease.stamp(at(3000));
        assert_eq!(end(&mut lease, 1), Some(at(3400)));
    }
}
