//! A replica's applied index and state hash, and their comparison with the leader's.
//!
//! A leader's messages carry its hash at its applied index. A follower compares that with its own as it
//! passes the index, before it publishes the index and so before it answers a read there. The hash is a
//! rolling one: states that are equal at an index were equal at all earlier ones.
//!
//! A replica whose hash differs is *suspended*: it keeps replicating, and answers no read until its hash
//! equals a leader's again. `group/comparisons.rs` has the leader's part.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

use crate::{message::StateMark, types::Index};

/// The leader's hashes that a follower keeps until it reaches them. Beyond that, the newest replaces the
/// last.
const MOST_EXPECTED: usize = 256;

#[derive(Debug)]
pub(crate) struct AppliedState {
    /// Written only under the lock of `hashes`.
    index: AtomicU64,
    /// The index of the difference that suspends the replica; 0 if there is none.
    suspended_at: AtomicU64,
    hashes: Mutex<Hashes>,
}

#[derive(Debug, Default)]
struct Hashes {
    /// At the applied index; none if the group's states are not compared.
    own: Option<u64>,
    /// The term of the leader that `expected` and `compared` refer to.
    term: u64,
    /// Beyond the applied index, in order.
    expected: VecDeque<StateMark>,
    /// The first comparison that failed, or else the latest.
    compared: Option<StateMark>,
}

impl AppliedState {
    pub(super) fn new(index: Index) -> Self {
        AppliedState {
            index: AtomicU64::new(index.0),
            suspended_at: AtomicU64::new(0),
            hashes: Mutex::default(),
        }
    }

    #[inline]
    pub(super) fn index(&self) -> Index {
        Index(self.index.load(Ordering::Acquire))
    }

    /// The applied index, and the hash there.
    pub(crate) fn position(&self) -> (Index, Option<u64>) {
        let hashes = self.hashes.lock();
        (self.index(), hashes.own)
    }

    /// Publishes `index`. `after_each` has the hashes after the entries that end there, or none.
    pub(crate) fn advance(&self, index: Index, after_each: &[u64]) {
        let mut hashes = self.hashes.lock();
        while let Some(&leaders) = hashes.expected.front().filter(|mark| mark.index <= index.0) {
            hashes.expected.pop_front();
            if let Some(own) = after_each.iter().nth_back((index.0 - leaders.index) as usize) {
                self.compare(&mut hashes, leaders, *own);
            }
        }
        hashes.own = after_each.last().copied();
        self.index.store(index.0, Ordering::Release);
    }

    /// Takes in a hash of the leader of `term`.
    pub(crate) fn expect(&self, term: u64, leaders: StateMark) {
        let mut hashes = self.hashes.lock();
        let Some(own) = hashes.own else { return };
        if hashes.term != term {
            *hashes = Hashes { own: hashes.own, term, ..Hashes::default() };
        }
        if leaders.index == self.index().0 {
            self.compare(&mut hashes, leaders, own);
        } else if leaders.index > self.index().0
            && let Err(place) = hashes.expected.binary_search_by_key(&leaders.index, |it| it.index)
        {
            hashes.expected.insert(place, leaders);
            if hashes.expected.len() > MOST_EXPECTED {
                hashes.expected.remove(MOST_EXPECTED - 1);
            }
        }
    }

    /// This replica leads: an earlier leader's hashes count no more. A suspension stays.
    pub(crate) fn expect_nothing(&self) {
        self.hashes.lock().expected = VecDeque::new();
    }

    fn compare(&self, hashes: &mut Hashes, leaders: StateMark, own: u64) {
        if hashes.compared.is_none_or(|before| !before.differs) {
            let (index, differs) = (leaders.index, leaders.hash != own);
            hashes.compared = Some(StateMark { index, hash: 0, differs });
            self.set_suspended_at(differs.then_some(Index(index)));
        }
    }

    /// The result to report to the leader of `term`.
    pub(crate) fn compared(&self, term: u64) -> Option<StateMark> {
        let hashes = self.hashes.lock();
        hashes.compared.filter(|_| hashes.term == term)
    }

    #[inline]
    pub(crate) fn suspended_at(&self) -> Option<Index> {
        Some(Index(self.suspended_at.load(Ordering::Acquire))).filter(|index| index.0 != 0)
    }

    pub(crate) fn set_suspended_at(&self, index: Option<Index>) {
        self.suspended_at.store(index.map_or(0, |index| index.0), Ordering::Release);
    }

    /// Why the replica is suspended, if it is.
    pub(crate) fn suspension(&self) -> Option<String> {
        let index = self.suspended_at()?;
        Some(format!(
            "its replicas' states at index {index} differ, and no majority has confirmed this \
             one. Either its plugin is not deterministic, or a node ran with an older copy of its \
             data folder. Start the nodes that are down; if the shard stays stopped, rebuild it"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(index: u64, hash: u64) -> StateMark {
        StateMark { index, hash, differs: false }
    }

    fn at_five() -> AppliedState {
        let state = AppliedState::new(Index(5));
        state.advance(Index(5), &[50]);
        state
    }

    #[test]
    fn a_hash_within_a_batch_is_compared_and_only_agreement_ends_the_suspension() {
        let state = at_five();
        state.expect(1, mark(7, 71));
        state.expect(1, mark(6, 60));
        state.advance(Index(8), &[60, 70, 80]);
        assert_eq!(state.compared(1), Some(StateMark { index: 7, hash: 0, differs: true }));
        state.expect(2, mark(9, 90));
        assert_eq!((state.compared(2), state.suspended_at()), (None, Some(Index(7))));
        state.advance(Index(9), &[90]);
        assert_eq!((state.compared(2), state.suspended_at()), (Some(mark(9, 0)), None));
    }

    #[test]
    fn a_follower_that_lags_keeps_the_oldest_hashes_and_the_newest() {
        let state = at_five();
        (6..=1000).for_each(|index| state.expect(1, mark(index, 0)));
        let expected = &state.hashes.lock().expected;
        assert_eq!(expected.len(), MOST_EXPECTED);
        assert_eq!((expected[0].index, expected[MOST_EXPECTED - 1].index), (6, 1000));
    }
}
