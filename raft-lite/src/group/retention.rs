//! How large a group's log is, and how much of it is kept for replicas that lag behind.

use std::{collections::VecDeque, mem};

use super::Group;
use crate::{log_store::LogEntry, types::Index};

/// The log is measured in so many steps of what is kept for those who lag behind.
const STEPS: u64 = 16;
/// Generations of the node's log for which an entry is kept for a replica that lags behind.
pub(crate) const KEPT_GENERATIONS: usize = 4;
/// Raft-engine moves a group's entries out of an old file only if they are fewer than this.
const MOVABLE_ENTRIES: u64 = 32;

/// Bytes of the log between any two places, roughly, since the replica started. What the
/// log held before is found out later: it counts below zero.
#[derive(Debug)]
pub(super) struct LogSize {
    step_bytes: i64,
    /// The log's beginning, the last entry found at the start, and now and then one since,
    /// each with the bytes up to there.
    marks: VecDeque<(Index, i64)>,
    end: (Index, i64),
    /// The first mark is where the log was found to begin.
    holds_found: bool,
}

impl LogSize {
    /// The size of a log that was found with entries after `start`, up to `last`.
    pub(super) fn new(start: Index, last: Index, kept_bytes: u64) -> Self {
        let step_bytes = (kept_bytes / STEPS).max(1) as i64;
        let marks = VecDeque::from([(start, 0), (last, 0)]);
        LogSize { step_bytes, marks, end: (last, 0), holds_found: true }
    }

    /// Counts entries that are appended; gives their bytes.
    pub(super) fn append(&mut self, entries: &[LogEntry]) -> usize {
        let Some(first) = entries.first() else { return 0 };
        if first.index() <= self.end.0 {
            // They replace others.
            let before = Index(first.index().0 - 1);
            self.end = (before, self.up_to(before));
            while self.marks.len() > 1 && self.marks.pop_back_if(|mark| mark.0 > before).is_some() {
            }
        }
        let begin = self.end.1;
        for entry in entries {
            self.end = (entry.index(), self.end.1 + entry.size() as i64);
            if self.marks.back().is_none_or(|mark| self.end.1 >= mark.1 + self.step_bytes) {
                self.marks.push_back(self.end);
            }
        }
        (self.end.1 - begin) as usize
    }

    /// The log begins after `start` now.
    pub(super) fn truncate(&mut self, start: Index) {
        while self.marks.get(1).is_some_and(|second| second.0 <= start) {
            self.marks.pop_front();
            self.holds_found = false;
        }
    }

    /// What the log held when it was found takes up so many bytes.
    pub(super) fn inherit(&mut self, bytes: u64) {
        if let Some(beginning) = self.marks.front_mut().filter(|_| self.holds_found) {
            beginning.1 = -(bytes as i64);
        }
    }

    /// Bytes of the entries after one place, up to another.
    pub(super) fn between(&self, low: Index, high: Index) -> u64 {
        (self.up_to(high) - self.up_to(low)).max(0) as u64
    }

    /// Where the log has to begin to have at most so many bytes.
    pub(super) fn beginning_of(&self, bytes: u64) -> Index {
        let fits = |mark: &(Index, i64)| self.end.1 - mark.1 <= bytes as i64;
        if self.marks.front().is_none_or(fits) {
            return Index(0);
        }
        let place = self.marks.partition_point(|mark| !fits(mark));
        self.marks.get(place).map_or(self.end.0, |mark| mark.0)
    }

    /// The bytes up to an entry, as if all between two marks had the same size.
    fn up_to(&self, index: Index) -> i64 {
        let place = self.marks.partition_point(|mark| mark.0 <= index);
        let high = self.marks.get(place).copied().unwrap_or(self.end);
        let Some(low) = place.checked_sub(1).map(|place| self.marks[place]) else { return high.1 };
        if index >= high.0 {
            return high.1;
        }
        let (entries, bytes) = ((high.0.0 - low.0.0) as i128, (high.1 - low.1) as i128);
        low.1 + (bytes * (index.0 - low.0.0) as i128 / entries) as i64
    }
}

impl Group {
    /// Up to where the log may be truncated whoever needs it.
    pub(super) fn retained_after(&self) -> Index {
        let kept = match self.node.store().has_snapshot() {
            true => self.log_bytes_for_snapshots,
            false => self.log_bytes_for_laggards,
        };
        self.log_size.beginning_of(kept).max(self.given_up)
    }

    /// Bytes of the whole log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_size.between(self.node.store().start().index, self.last_index())
    }

    /// The ends of the log as it was found when the replica started: its size has to be
    /// looked up, once.
    pub(crate) fn take_found_log(&mut self) -> Option<(Index, Index)> {
        self.found_log.take()
    }

    /// Bytes of the log that are kept only for the replica that lags most, and for those
    /// that lag no more than `least` bytes less.
    pub(crate) fn kept_for_slowest(&self, least: u64) -> Kept {
        let (low, high) = self.needed_by_slowest(least);
        Kept {
            for_snapshot: self.node.store().has_snapshot(),
            bytes: self.log_size.between(low, high),
        }
    }

    /// Keeps nothing more for these: they are given a snapshot.
    pub(crate) fn give_slowest_up(&mut self, least: u64) {
        self.given_up = self.needed_by_slowest(least).1;
    }

    /// Notes that the node's log is `generations` older, and gives up the replicas that need entries
    /// from before the last [`KEPT_GENERATIONS`]. The log stays for a replica that is being given a
    /// snapshot, and for one that lacks only a few entries of at most `movable_bytes`.
    pub(crate) fn age_log(&mut self, generations: usize, movable_bytes: u64) {
        let (last, mut old) = (self.last_index(), Index(0));
        for _ in 0..generations.min(KEPT_GENERATIONS) {
            old = mem::replace(&mut self.generation_ends[0], last);
            self.generation_ends.rotate_left(1);
        }
        if self.node.store().has_snapshot() {
            return;
        }
        let (start, applied) = (self.node.store().start().index, self.shared.applied());
        let kept = self.all_have().max(start).min(applied);
        let is_movable = applied.0 - kept.0 < MOVABLE_ENTRIES
            && self.log_size.between(kept, applied) <= movable_bytes;
        // A replica that was given up before has no use for the entries since.
        let line = if kept < old && !is_movable { old } else { self.given_up };
        if !self.is_leader() {
            self.given_up = self.given_up.max(line.min(applied));
        } else if line >= start && self.least_needed() < line {
            let others = self.needs().filter(|needed| *needed >= line).min();
            self.given_up = self.given_up.max(others.unwrap_or(line).min(applied));
        }
    }

    /// The part of the log that only they need. A follower knows of nobody who lags.
    fn needed_by_slowest(&self, least: u64) -> (Index, Index) {
        let applied = self.shared.applied();
        let low = self.all_have().max(self.node.store().start().index).min(applied);
        if !self.is_leader() {
            return (low, applied);
        }
        let is_ahead = |needed: &Index| self.log_size.between(low, *needed) > least;
        (low, self.needs().filter(is_ahead).min().unwrap_or(applied).min(applied))
    }
}

/// What is kept of a log for the replicas that lag most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kept {
    /// Somebody is being given a snapshot, and has to go on by the log from there.
    pub(crate) for_snapshot: bool,
    pub(crate) bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Term;

    /// Entries of 1000 bytes.
    fn entries(from: u64, to: u64) -> Vec<LogEntry> {
        let data = bytes::Bytes::from(vec![0; 968]);
        (from..=to).map(|index| LogEntry::new(Index(index), Term(1), data.clone())).collect()
    }

    fn empty() -> LogSize {
        LogSize::new(Index(0), Index(0), 16_000)
    }

    #[test]
    fn the_beginning_follows_the_end_at_a_distance() {
        let mut log = empty();
        assert_eq!(log.append(&entries(1, 16)), 16_000);
        assert_eq!(log.beginning_of(16_000), Index(0));
        log.append(&entries(17, 50));
        assert_eq!(log.beginning_of(16_000), Index(34));
        assert_eq!(log.between(Index(20), Index(50)), 30_000);
    }

    #[test]
    fn entries_that_are_replaced_do_not_count() {
        let mut log = empty();
        for _ in 0..10 {
            log.append(&entries(1, 16));
        }
        assert_eq!(log.beginning_of(16_000), Index(0));
        log.append(&entries(9, 12));
        assert_eq!(log.between(Index(0), Index(12)), 12_000);
    }

    #[test]
    fn what_was_found_at_the_start_counts_until_it_is_truncated() {
        let mut log = LogSize::new(Index(100), Index(200), 16_000);
        log.append(&entries(201, 208));
        assert_eq!(log.beginning_of(16_000), Index(0));
        log.inherit(100_000);
        assert_eq!(log.between(Index(100), Index(208)), 108_000);
        assert_eq!(log.between(Index(150), Index(200)), 50_000);
        assert_eq!(log.beginning_of(16_000), Index(200));
        log.truncate(Index(150));
        assert_eq!(log.between(Index(150), Index(208)), 58_000);
        log.truncate(Index(200));
        log.inherit(100_000);
        assert_eq!(log.between(Index(200), Index(208)), 8_000);
    }
}
