//! How large a group's log is, and how much of it is kept for replicas that lag behind.
//!
//! Invariants:
//! - the log is truncated only up to what is applied and on the disk here;
//! - it is kept for every replica that needs it, unless that one was given up for want of room;
//! - the index that all replicas hold never goes back.

use std::{collections::VecDeque, mem};

use super::{GroupError, Replica};
use crate::{
    config::Config,
    log_store::LogEntry,
    planted::planted,
    types::{Index, LogPosition},
};

/// The log size is tracked in steps of this fraction of the bytes kept for lagging replicas.
const STEPS: u64 = 16;
/// Generations of the node's log for which an entry is kept for a replica that lags behind.
pub(crate) const KEPT_GENERATIONS: usize = 4;
/// Raft-engine moves a group's entries out of an old file only if they are fewer than this.
const MOVABLE_ENTRIES: u64 = 32;

/// Estimates the bytes between any two log indexes. Offsets count from the log's end at start-up;
/// older entries are measured later and have negative offsets.
#[derive(Debug)]
pub(super) struct LogSize {
    step_bytes: i64,
    /// Byte offsets of the log's start, of its last entry at start-up, and of samples since.
    marks: VecDeque<(Index, i64)>,
    end: (Index, i64),
    /// The first mark is still the log's start as of start-up.
    holds_found: bool,
}

impl LogSize {
    /// The size of a log that was found with entries after `start`, up to `last`.
    fn new(start: Index, last: Index, kept_bytes: u64) -> Self {
        let step_bytes = (kept_bytes / STEPS).max(1) as i64;
        let marks = VecDeque::from([(start, 0), (last, 0)]);
        LogSize { step_bytes, marks, end: (last, 0), holds_found: true }
    }

    /// Counts entries that are appended; gives their bytes.
    fn append(&mut self, entries: &[LogEntry]) -> usize {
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

    /// Records a truncation up to `start`.
    fn truncate(&mut self, start: Index) {
        while self.marks.get(1).is_some_and(|second| second.0 <= start) {
            self.marks.pop_front();
            self.holds_found = false;
        }
    }

    /// Sets the size of the entries that the log held at start-up.
    fn inherit(&mut self, bytes: u64) {
        if let Some(beginning) = self.marks.front_mut().filter(|_| self.holds_found) {
            beginning.1 = -(bytes as i64);
        }
    }

    /// Bytes of the entries after `low`, up to `high`.
    pub(super) fn between(&self, low: Index, high: Index) -> u64 {
        (self.up_to(high) - self.up_to(low)).max(0) as u64
    }

    /// The index to truncate to so that at most `bytes` remain.
    fn beginning_of(&self, bytes: u64) -> Index {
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

/// How far a log can be truncated.
pub(crate) struct Compaction {
    pub(crate) end: Option<LogPosition>,
    /// It could be truncated further if more of the state is on the disk.
    pub(crate) waits_for_disk: bool,
}

pub(crate) struct Retention {
    /// The index up to which the leader retains the log for no replica.
    replicated_by_all: Index,
    log_size: LogSize,
    log_bytes_for_laggards: u64,
    log_bytes_for_snapshots: u64,
    /// The ends of the log that was found at the start, until its size is looked up.
    found_log: Option<(Index, Index)>,
    /// Entries up to here are not kept for lagging replicas, for lack of space.
    given_up: Index,
    /// The last index at the end of each recent generation of the node's log, the oldest first.
    generation_ends: [Index; KEPT_GENERATIONS],
}

impl Retention {
    /// For a log that was found with entries after `start`, up to `last`.
    pub(super) fn new(start: Index, last: Index, config: &Config) -> Self {
        Retention {
            replicated_by_all: Index(0),
            log_size: LogSize::new(start, last, config.log_bytes_for_laggards as u64),
            log_bytes_for_laggards: config.log_bytes_for_laggards as u64,
            log_bytes_for_snapshots: config.log_bytes_for_snapshots as u64,
            found_log: (start < last).then_some((start, last)),
            given_up: Index(0),
            generation_ends: [Index(0); KEPT_GENERATIONS],
        }
    }

    pub(super) fn log_size(&self) -> &LogSize {
        &self.log_size
    }

    /// Counts entries that are appended; gives their bytes.
    pub(super) fn append(&mut self, entries: &[LogEntry]) -> usize {
        if let Some(first) = entries.first().filter(|first| first.index() <= self.log_size.end.0) {
            // They replace others, and are younger than every generation that has ended.
            let before = Index(first.index().0 - 1);
            self.generation_ends = self.generation_ends.map(|end| end.min(before));
        }
        self.log_size.append(entries)
    }

    pub(super) fn replicated_by_all(&self) -> Index {
        self.replicated_by_all
    }

    /// The leader says that no replica needs the log up to here.
    pub(super) fn note_replicated(&mut self, index: Index) {
        self.replicated_by_all = self.replicated_by_all.max(index);
    }

    /// The index up to which every replica has the log or will get a snapshot instead.
    pub(super) fn all_have(&self, replica: &Replica) -> Index {
        if replica.is_leader() {
            replica.least_needed().max(self.retained_after(replica))
        } else {
            self.replicated_by_all.max(self.given_up)
        }
    }

    /// The index up to which the log may be truncated even if a replica needs it.
    fn retained_after(&self, replica: &Replica) -> Index {
        let kept = match replica.node.store().has_snapshot() {
            true => self.log_bytes_for_snapshots,
            false => self.log_bytes_for_laggards,
        };
        self.log_size.beginning_of(kept).max(self.given_up)
    }

    /// A replica that holds less than this still needs the log that is kept for a snapshot.
    pub(super) fn start_without_snapshot(&self, replica: &Replica) -> Index {
        let kept = self.log_size.beginning_of(self.log_bytes_for_laggards);
        // A snapshot may have cut the log off below where a generation ended.
        let aging = self.generation_ends[1].min(replica.last_index());
        replica.node.store().start().index.max(kept).max(aging)
    }

    /// Returns how far the log can be truncated, if that is worthwhile. The persisted index may be
    /// stale, but it belongs to this replica and never decreases; the followers' needs are current.
    pub(super) fn compact(
        &mut self,
        replica: &mut Replica,
        threshold: u64,
    ) -> Result<Compaction, GroupError> {
        if let Some(bytes) = replica.shared.take_found_bytes() {
            self.log_size.inherit(bytes);
        }
        let start = replica.node.store().start().index;
        let is_worth_it = |end: Index| end.0 >= start.0 + threshold.max(1);
        // `raft` scans the entries beyond its own applied index.
        let unneeded = Index(replica.node.raft.raft_log.applied).min(self.all_have(replica));
        let is_ahead = planted("log truncated ahead of state");
        let persisted =
            if is_ahead { replica.shared.applied() } else { replica.shared.persisted() };
        let end = unneeded.min(persisted);
        let waits_for_disk = end < unneeded && is_worth_it(unneeded);
        if !is_worth_it(end) {
            return Ok(Compaction { end: None, waits_for_disk });
        }
        let position = LogPosition { index: end, term: replica.node.store().term_at(end)? };
        replica.node.mut_store().compact(position);
        self.log_size.truncate(end);
        Ok(Compaction { end: Some(position), waits_for_disk })
    }

    /// Bytes of the whole log.
    pub(crate) fn log_bytes(&self, replica: &Replica) -> u64 {
        self.log_size.between(replica.node.store().start().index, replica.last_index())
    }

    /// The ends of the log as it was found when the replica started: its size has to be
    /// looked up, once.
    pub(crate) fn take_found_log(&mut self) -> Option<(Index, Index)> {
        self.found_log.take()
    }

    /// Bytes of the log that are kept only for the replica that lags most, and for those
    /// that lag no more than `least` bytes less.
    pub(crate) fn kept_for_slowest(&self, replica: &Replica, least: u64) -> Kept {
        let (low, high) = self.needed_by_slowest(replica, least);
        Kept {
            for_snapshot: replica.node.store().has_snapshot(),
            bytes: self.log_size.between(low, high),
        }
    }

    /// Stops retaining the log for the slowest replicas, which will get a snapshot.
    pub(crate) fn give_slowest_up(&mut self, replica: &Replica, least: u64) {
        self.given_up = self.needed_by_slowest(replica, least).1;
    }

    /// Notes that the node's log is `generations` older, and gives up the replicas that need entries
    /// from before the last [`KEPT_GENERATIONS`]. The log stays for a replica that is being given a
    /// snapshot, and for one that lacks only a few entries of at most `movable_bytes`.
    pub(crate) fn age_log(&mut self, replica: &Replica, generations: usize, movable_bytes: u64) {
        let (last, mut old) = (replica.last_index(), Index(0));
        for _ in 0..generations.min(KEPT_GENERATIONS) {
            old = mem::replace(&mut self.generation_ends[0], last);
            self.generation_ends.rotate_left(1);
        }
        if replica.node.store().has_snapshot() {
            return;
        }
        let (start, applied) = (replica.node.store().start().index, replica.shared.applied());
        let kept = self.all_have(replica).max(start).min(applied);
        let is_movable = applied.0 - kept.0 < MOVABLE_ENTRIES
            && self.log_size.between(kept, applied) <= movable_bytes;
        // A replica that was given up before has no use for the entries since.
        let line = if kept < old && !is_movable { old } else { self.given_up };
        if !replica.is_leader() {
            self.given_up = self.given_up.max(line.min(applied));
        } else if line >= start && replica.least_needed() < line {
            let others = replica.needs().filter(|needed| *needed >= line).min();
            self.given_up = self.given_up.max(others.unwrap_or(line).min(applied));
        }
    }

    /// The index range that only the slowest replicas need. A follower does not know which lag.
    fn needed_by_slowest(&self, replica: &Replica, least: u64) -> (Index, Index) {
        let applied = replica.shared.applied();
        let low = self.all_have(replica).max(replica.node.store().start().index).min(applied);
        if !replica.is_leader() {
            return (low, applied);
        }
        let is_ahead = |needed: &Index| self.log_size.between(low, *needed) > least;
        (low, replica.needs().filter(is_ahead).min().unwrap_or(applied).min(applied))
    }
}

/// The part of a log that is retained for the slowest replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kept {
    /// A replica is receiving a snapshot, and has to catch up from the log afterwards.
    pub(crate) for_snapshot: bool,
    pub(crate) bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::fixtures::follower,
        types::{INITIAL_POSITION, Term},
    };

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

    #[test]
    fn entries_that_replace_others_do_not_take_over_their_age() {
        let replica = follower();
        let mut retention = Retention::new(INITIAL_POSITION.index, Index(20), &Config::default());
        retention.age_log(&replica, KEPT_GENERATIONS, 0);
        assert_eq!(retention.start_without_snapshot(&replica), Index(20));
        retention.append(&entries(11, 20));
        assert_eq!(retention.start_without_snapshot(&replica), Index(10));
    }

    #[test]
    fn the_log_is_truncated_up_to_the_least_of_applied_persisted_and_replicated() {
        let mut replica = follower();
        let mut retention = Retention::new(INITIAL_POSITION.index, Index(20), &Config::default());
        replica.advance_applied(Index(9));
        for (replicated, persisted, end) in [(7, 8, 7), (20, 8, 8), (0, 10, 9)] {
            retention.note_replicated(Index(replicated));
            replica.shared.set_persisted(Index(persisted));
            let compaction = retention.compact(&mut replica, 1).unwrap();
            assert_eq!(compaction.end.map(|end| end.index), Some(Index(end)));
            assert_eq!(compaction.waits_for_disk, end == persisted);
        }
    }
}
