//! One group's log as `raft` reads it: the log store behind a cache of the
//! entries that are still on their way to being applied and replicated.
//!
//! Invariants:
//! - `cache` holds a contiguous run of entries that ends at `last`, or nothing;
//! - entries that are in the log store and not in the cache are durable.

use std::{cell::RefCell, collections::VecDeque, sync::Arc};

use raft::{
    Error, GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{self, ConfState},
};

use crate::{
    log_store::{LogEntry, LogState, LogStore, LogStoreError},
    planted::planted,
    snapshot::SnapshotMeta,
    types::{GroupId, HardState, Index, LogPosition, ReplicaId, Term},
};

/// Bytes of entries that `raft` is given at once if it names no limit. It names none
/// before it stands for election, when it looks for changes of members among all that is
/// not applied: after a restart that can be most of the log, and all groups of the node
/// would wait for it. So it sees the beginning only, and the group looks for itself
/// (`Handover::awaits_members`).
const MOST_BYTES_AT_ONCE: u64 = 4 << 20;

/// Bytes between two marks of where entries were, and how many are kept: together they
/// reach further than what may be under way to a follower.
const MARK_INTERVAL_BYTES: u64 = 256 << 10;
const MOST_MARKS: usize = 512;

pub(crate) struct GroupStorage {
    group: GroupId,
    log: Arc<dyn LogStore>,
    conf_state: ConfState,
    hard_state: HardState,
    start: LogPosition,
    last: LogPosition,
    /// All entries from here on have the term of the last one, so it needs no read of the disk.
    last_term_since: Index,
    cache: VecDeque<Cached>,
    /// Bytes of entries beyond which they are dropped before they are applied and
    /// replicated.
    cache_limit: u64,
    /// Total bytes appended since the start.
    appended_bytes: u64,
    /// Samples of evicted entries, each with the value of `appended_bytes` after it.
    marks: VecDeque<(Index, u64)>,
    /// Changed when `raft` asks for a snapshot, which it does by a shared reference.
    snapshot: RefCell<Snapshot>,
}

/// An entry in memory.
struct Cached {
    entry: LogEntry,
    /// The value of `appended_bytes` after this entry.
    end: u64,
}

impl Cached {
    /// The value of `appended_bytes` before this entry.
    fn start(&self) -> u64 {
        self.end - self.entry.size() as u64
    }
}

/// The snapshot for replicas that are too far behind for the log.
#[derive(Debug, Default)]
struct Snapshot {
    ready: Option<SnapshotMeta>,
    /// `raft` asked for one, and `ready` is missing or unsuitable.
    wanted: bool,
    /// The state machine is making one.
    making: bool,
    /// The index of the last structural change. Older snapshots are not offered: the receiver may
    /// already host a child that was split off since, and cannot install a snapshot that covers the
    /// slots of both. Membership changes are harmless: the receiver learns of them from the log.
    not_before: Index,
}

impl GroupStorage {
    /// A group's log as found at start-up, committed at least up to `applied`.
    pub(crate) fn new(
        group: GroupId,
        log: Arc<dyn LogStore>,
        conf_state: ConfState,
        state: LogState,
        applied: Index,
    ) -> Self {
        let mut hard_state = state.hard_state;
        hard_state.commit = hard_state.commit.max(applied);
        GroupStorage {
            group,
            log,
            conf_state,
            hard_state,
            start: state.start,
            last: state.last,
            last_term_since: state.last.index,
            cache: VecDeque::new(),
            cache_limit: u64::MAX,
            appended_bytes: 0,
            marks: VecDeque::new(),
            snapshot: RefCell::default(),
        }
    }

    /// Keeps at most `bytes` of durable entries in memory.
    pub(crate) fn limit_cache(&mut self, bytes: u64) {
        self.cache_limit = bytes;
    }

    /// Whether a snapshot is to be made now.
    pub(crate) fn wants_snapshot(&self) -> bool {
        let snapshot = self.snapshot.borrow();
        snapshot.wanted && !snapshot.making
    }

    /// Like `wants_snapshot`, but the caller must then make the snapshot.
    pub(crate) fn take_wanted_snapshot(&mut self) -> bool {
        let starts = self.wants_snapshot();
        self.snapshot.get_mut().making |= starts;
        starts
    }

    /// Records a new snapshot, or a failure. Returns the replaced one.
    pub(crate) fn snapshot_made(&mut self, made: Option<SnapshotMeta>) -> Option<SnapshotMeta> {
        let snapshot = self.snapshot.get_mut();
        (snapshot.making, snapshot.wanted) = (false, false);
        let made = made?;
        snapshot.ready.replace(made)
    }

    /// Stops offering snapshots from before a structural change.
    pub(crate) fn outdate_snapshot(&mut self, change: Index) {
        self.snapshot.get_mut().not_before = change;
    }

    /// Whether a snapshot is being made or is on offer.
    pub(crate) fn has_snapshot(&self) -> bool {
        let snapshot = self.snapshot.borrow();
        snapshot.making || snapshot.ready.is_some()
    }

    /// Takes the snapshot away, if there is one.
    pub(crate) fn take_snapshot(&mut self) -> Option<SnapshotMeta> {
        self.snapshot.get_mut().ready.take()
    }

    /// Whether the position is an entry of the log, or its start.
    pub(crate) fn holds(&self, position: LogPosition) -> Result<bool, LogStoreError> {
        if position.index < self.start.index || position.index > self.last.index {
            return Ok(false);
        }
        Ok(self.term_at(position.index)? == position.term)
    }

    /// The hard state found at start-up.
    pub(crate) fn initial_hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(crate) fn start(&self) -> LogPosition {
        self.start
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.last
    }

    /// Notes entries that are being written to the log.
    pub(crate) fn append(&mut self, entries: &[LogEntry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return;
        };
        while self.cache.pop_back_if(|last| last.entry.index() >= first.index()).is_some() {}
        while self.marks.pop_back_if(|(mark, _)| *mark >= first.index()).is_some() {}
        for entry in entries {
            self.appended_bytes += entry.size() as u64;
            self.cache.push_back(Cached { entry: entry.clone(), end: self.appended_bytes });
        }
        if last.term() != self.last.term || first.index() <= self.last.index {
            let older = entries.partition_point(|entry| entry.term() < last.term());
            self.last_term_since = Index(first.index().0 + older as u64);
        }
        self.last = LogPosition { index: last.index(), term: last.term() };
    }

    /// Drops cached entries that nobody needs any more: up to `done`, and, if the
    /// cache is over its limit, the oldest durable ones.
    pub(crate) fn evict(&mut self, done: Index, durable: Index) {
        while let Some(oldest) = self.cache.front() {
            let index = oldest.entry.index();
            let over_limit =
                self.appended_bytes - oldest.start() > self.cache_limit && index <= durable;
            if index > done && !over_limit {
                break;
            }
            let (end, last_mark) = (oldest.end, self.marks.back().map_or(0, |(_, end)| *end));
            if end >= last_mark + MARK_INTERVAL_BYTES {
                self.marks.push_back((index, end));
            }
            self.cache.pop_front();
        }
        while self.marks.len() > MOST_MARKS {
            self.marks.pop_front();
        }
        if self.cache.is_empty() {
            self.cache = VecDeque::new();
        }
    }

    /// Bytes of the entries in memory.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.cache.front().map_or(0, |oldest| self.appended_bytes - oldest.start())
    }

    /// Bytes of the entries after `low`, up to `high`, roughly; of those that are long
    /// gone from memory not all are counted.
    pub(crate) fn bytes_between(&self, low: Index, high: Index) -> u64 {
        self.end_of(high).saturating_sub(self.end_of(low))
    }

    /// The value of `appended_bytes` after an entry, or after a nearby one.
    fn end_of(&self, index: Index) -> u64 {
        if index >= self.last.index {
            return self.appended_bytes;
        }
        let first_cached = self.cache.front().map(|first| first.entry.index());
        if let Some(place) = first_cached.and_then(|first| index.0.checked_sub(first.0)) {
            return self.cache[place as usize].end;
        }
        let place = self.marks.partition_point(|(mark, _)| *mark <= index);
        let before = place.checked_sub(1).map(|place| self.marks[place]);
        // Offsets before the first mark are unknown: use that mark.
        before.or(self.marks.front().copied()).map_or(0, |(_, end)| end)
    }

    /// Notes that the log up to `position` is being removed.
    pub(crate) fn compact(&mut self, position: LogPosition) {
        self.start = position;
    }

    /// Entries `low..high`, at most `max_bytes` but at least one.
    pub(crate) fn read(
        &self,
        low: Index,
        high: Index,
        max_bytes: u64,
    ) -> Result<Vec<LogEntry>, LogStoreError> {
        let first_cached = self.cache.front().map_or(high, |first| first.entry.index());
        let mut entries = Vec::new();
        if low < first_cached {
            let seam = high.min(first_cached);
            entries = self.log.entries(self.group, low, seam, max_bytes)?;
            let is_cut = entries.last().is_none_or(|last| last.index().next() < seam);
            if is_cut || seam == high {
                return Ok(entries);
            }
        }
        let next = low.max(first_cached);
        let skip = (next.0 - first_cached.0) as usize;
        let count = (high.0 - next.0) as usize;
        entries.reserve(count.min(1024));
        let mut bytes = entries.iter().map(|entry| entry.size() as u64).sum::<u64>();
        for Cached { entry, .. } in self.cache.iter().skip(skip).take(count) {
            bytes += entry.size() as u64;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    /// The term of the entry at `index`.
    pub(crate) fn term_at(&self, index: Index) -> Result<Term, LogStoreError> {
        if index == self.start.index {
            return Ok(self.start.term);
        }
        if (self.last_term_since.max(self.start.index)..=self.last.index).contains(&index) {
            return Ok(self.last.term);
        }
        let entries = self.read(index, index.next(), u64::MAX)?;
        Ok(entries.first().map(LogEntry::term).unwrap_or_default())
    }
}

/// A failed read, as `raft` wants it.
fn storage_error(error: LogStoreError) -> Error {
    Error::Store(StorageError::Other(Box::new(error)))
}

impl Storage for GroupStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard_state = eraftpb::HardState {
            term: self.hard_state.term.0,
            vote: self.hard_state.vote.map_or(raft::INVALID_ID, |replica| replica.0),
            commit: self.hard_state.commit.0,
            ..Default::default()
        };
        Ok(RaftState::new(hard_state, self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.start.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last.index.0 + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let max_size = max_size.into();
        if max_size.is_none() && planted("election over change of members") {
            return Ok(Vec::new());
        }
        let max_bytes = max_size.unwrap_or(MOST_BYTES_AT_ONCE);
        let entries = self.read(Index(low), Index(high), max_bytes).map_err(storage_error)?;
        Ok(entries.into_iter().map(|entry| entry.0).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.start.index.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index > self.last.index.0 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        self.term_at(Index(index)).map(|term| term.0).map_err(storage_error)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.index.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.index.0)
    }

    /// Returns the ready snapshot if the log continues from it, `to` is among its members, and no
    /// structural change followed it. Otherwise requests a new one.
    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        let mut snapshot = self.snapshot.borrow_mut();
        if let Some(meta) = &snapshot.ready
            && meta.position.index >= self.start.index.max(snapshot.not_before)
            && meta.membership.node_of(ReplicaId(to)).is_some()
        {
            return Ok(meta.to_raft());
        }
        snapshot.wanted = true;
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, ops::RangeInclusive};

    use super::*;
    use crate::{
        log_store::{Durability, LogChange, LogWrite, MemoryLogStore},
        membership::Membership,
        types::{INITIAL_POSITION, NodeId},
    };

    fn snapshot(index: u64) -> SnapshotMeta {
        SnapshotMeta {
            position: LogPosition { index: Index(index), term: Term(6) },
            membership: Membership::of_voters(BTreeMap::from([(ReplicaId(2), NodeId(2))])),
            data: bytes::Bytes::new(),
        }
    }

    #[test]
    fn a_read_across_the_seam_of_log_and_cache_gives_all_that_fits() {
        let (group, start) = (GroupId(1), LogPosition { index: Index(5), term: Term(5) });
        let entries = |indexes: RangeInclusive<u64>| -> Vec<LogEntry> {
            let data = bytes::Bytes::from(vec![0; 68]);
            indexes.map(|index| LogEntry::new(Index(index), Term(6), data.clone())).collect()
        };
        let log = Arc::new(MemoryLogStore::new());
        let hard_state = HardState { term: Term(6), vote: None, commit: Index(20) };
        let mut write = LogWrite::new();
        write.push(group, LogChange::Create { start, hard_state });
        write.push(group, LogChange::Append(entries(6..=20)));
        log.write(write, Durability::Synced).unwrap();
        let state = log.state(group).unwrap().unwrap();
        let mut storage = GroupStorage::new(group, log, ConfState::default(), state, start.index);
        storage.append(&entries(21..=30));

        let read = |low, high, most: Option<u64>| -> Vec<u64> {
            let context = GetEntriesContext::empty(false);
            let entries = storage.entries(low, high, most, context).unwrap();
            entries.into_iter().map(|entry| entry.index).collect()
        };
        assert!(read(6, 31, None).into_iter().eq(6..31));
        assert!(read(6, 15, None).into_iter().eq(6..15));
        assert!(read(20, 22, None).into_iter().eq(20..22));
        assert!(read(25, 31, None).into_iter().eq(25..31));
        // Each takes up 100 bytes.
        assert!(read(19, 31, Some(450)).into_iter().eq(19..23));
        assert!(read(16, 31, Some(450)).into_iter().eq(16..20));
        assert!(read(20, 31, Some(0)).into_iter().eq(20..21));
    }

    #[test]
    fn the_newest_term_is_known_without_a_read_of_the_log() {
        let start = LogPosition { index: Index(5), term: Term(5) };
        let state = LogState { hard_state: HardState::default(), start, last: start };
        // The log is empty, so every read of it fails.
        let log = Arc::new(MemoryLogStore::new());
        let mut storage = GroupStorage::new(GroupId(1), log, ConfState::default(), state, Index(5));
        let mut known_after = |first: u64, terms: &[u64]| -> Vec<Option<u64>> {
            let entry = |(at, term): (_, &u64)| LogEntry::new(Index(at), Term(*term), "x".into());
            storage.append(&(first..).zip(terms).map(entry).collect::<Vec<_>>());
            storage.evict(Index(u64::MAX), Index(u64::MAX));
            (6..=9).map(|index| storage.term(index).ok()).collect()
        };
        assert_eq!(known_after(6, &[6, 8, 8]), [None, Some(8), Some(8), None]);
        assert_eq!(known_after(9, &[8]), [None, Some(8), Some(8), Some(8)]);
        assert_eq!(known_after(7, &[6, 7, 7]), [None, None, Some(7), Some(7)]);
    }

    #[test]
    fn a_snapshot_from_before_the_group_changed_is_offered_to_nobody() {
        let start = INITIAL_POSITION;
        let state = LogState { hard_state: HardState::default(), start, last: start };
        let log = Arc::new(MemoryLogStore::new());
        let (group, members) = (GroupId(1), ConfState::default());
        let mut storage = GroupStorage::new(group, log, members, state, start.index);
        storage.snapshot_made(Some(snapshot(10)));
        assert!(storage.snapshot(0, 2).is_ok());
        assert!(!storage.take_wanted_snapshot());

        storage.outdate_snapshot(Index(11));
        storage.snapshot(0, 2).unwrap_err();
        assert!(storage.take_wanted_snapshot(), "another is to be made");
        // It was begun before the change: it will not do either.
        assert_eq!(storage.snapshot_made(Some(snapshot(10))), Some(snapshot(10)));
        storage.snapshot(0, 2).unwrap_err();
        storage.snapshot_made(Some(snapshot(11)));
        assert!(storage.snapshot(0, 2).is_ok());
    }
}
