//! A replica's rolling state hash at fixed indexes, for the consistency check between replicas.

use std::collections::VecDeque;

use raft_lite::Index;

/// The hash is recorded at multiples of these. Replicas that are close together share a checkpoint
/// of the first interval, and those far apart one of the second.
const INTERVALS: [u64; 2] = [64, 4096];
/// Checkpoints kept per interval.
const KEPT: usize = 12;

/// Pairs of index and hash, for each interval.
#[derive(Debug, Default)]
pub(super) struct Checkpoints([VecDeque<(u64, u64)>; 2]);

impl Checkpoints {
    /// Records checkpoints from the hashes of consecutive entries ending at `last`.
    pub(super) fn note_up_to(&mut self, last: Index, hashes: &[u64]) {
        let all = (last.0 + 1 - hashes.len() as u64..).zip(hashes);
        for (index, hash) in all.filter(|(index, _)| index.is_multiple_of(INTERVALS[0])) {
            self.note(index, *hash);
        }
    }

    fn note(&mut self, index: u64, state_hash: u64) {
        for (kept, interval) in self.0.iter_mut().zip(INTERVALS) {
            if index.is_multiple_of(interval) {
                kept.push_back((index, state_hash));
            }
            if kept.len() > KEPT {
                kept.pop_front();
            }
        }
    }

    /// All checkpoints, ordered by index.
    pub(super) fn to_vec(&self) -> Vec<(u64, u64)> {
        let mut all: Vec<(u64, u64)> = self.0.iter().flatten().copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_and_some_far_back_are_kept() {
        let mut checkpoints = Checkpoints::default();
        checkpoints.note_up_to(Index(100_000), &Vec::from_iter(2..=100_001));
        let kept = checkpoints.to_vec();
        assert_eq!(kept.last(), Some(&(99_968, 99_969)));
        assert_eq!(kept.first(), Some(&(53_248, 53_249)));
        assert!(kept.is_sorted() && kept.len() <= 2 * KEPT);
    }
}
