//! The rolling state hash of a replica at indexes that all replicas note: those that are compared.

use std::collections::VecDeque;

use raft_lite::Index;

/// At each multiple of these the hash is noted: replicas that are close together find a common one
/// among the first, those that are far apart among the second.
const INTERVALS: [u64; 2] = [64, 4096];
/// So many of each are kept.
const KEPT: usize = 12;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Checkpoints([VecDeque<(u64, u64)>; 2]);

impl Checkpoints {
    /// Takes the hashes after consecutive entries, of which `last` is the last.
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

    /// All that are kept, in order.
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
