//! Committed entries on their way to the applier.
//!
//! Invariants:
//! - each entry is handed over once, in the order of the log;
//! - nothing is handed over while the applier's backlog is full: it is read from the log later;
//! - nothing after a structural entry is handed over before that is applied.

use std::sync::{
    Arc,
    atomic::{Ordering, fence},
};

use raft::{GetEntriesContext, eraftpb};

use super::{GroupError, Proposals, Replica, retention::LogSize};
use crate::{
    applier::ApplyTask,
    footprint::Usage,
    log_store::LogEntry,
    planted::planted,
    round::Round,
    shared::GroupShared,
    types::{Index, LogPosition, Term},
};

/// Bytes of committed entries that are looked through before an election, at the most.
/// They are about to be handed to the applier.
const MOST_BYTES_TO_SCAN: u64 = 4 << 20;

pub(super) struct Handover {
    /// Last index handed to the applier, and last index there is to hand over.
    handed: Index,
    committed: LogPosition,
    /// The last entry handed over that is applied aside: a structural one, or the first of
    /// all. Nothing after it is handed over before it is applied.
    structural: Index,
    /// The last change of members handed over.
    handed_members: Index,
    apply_backlog_bytes: usize,
    /// The usage of all the worker's groups.
    usage: Arc<Usage>,
}

impl Handover {
    pub(super) fn new(applied: LogPosition, apply_backlog_bytes: usize, usage: Arc<Usage>) -> Self {
        Handover {
            handed: applied.index,
            committed: applied,
            structural: Index(0),
            handed_members: Index(0),
            apply_backlog_bytes,
            usage,
        }
    }

    /// Hands committed entries to the applier, unless it has too much already:
    /// then only their end is noted, and they are read again later.
    pub(super) fn hand_over(
        &mut self,
        committed: Vec<eraftpb::Entry>,
        shared: &Arc<GroupShared>,
        proposals: &mut Proposals,
        round: &mut Round,
    ) {
        let (Some(first), Some(last)) = (committed.first(), committed.last()) else { return };
        let contiguous = first.index == self.handed.0 + 1;
        self.committed = LogPosition { index: Index(last.index), term: Term(last.term) };
        if contiguous && self.has_room(shared) {
            self.hand_over_entries(
                committed.into_iter().map(LogEntry).collect(),
                shared,
                proposals,
                round,
            );
        }
    }

    /// Whether the applier has room for more, and is not at a structural entry.
    fn has_room(&self, shared: &GroupShared) -> bool {
        !self.is_at_structural(shared) && shared.apply_backlog() < self.most_backlog()
    }

    /// Bytes of committed entries that may be on their way through the state machine.
    fn most_backlog(&self) -> usize {
        self.apply_backlog_bytes.min(self.usage.apply_share())
    }

    /// Whether committed entries wait to be handed over.
    pub(super) fn holds_back(&self) -> bool {
        self.handed < self.committed.index
    }

    /// Bytes of committed entries that the applier has no room for.
    pub(super) fn held_back_bytes(&self, log_size: &LogSize) -> u64 {
        match self.holds_back() {
            true => log_size.between(self.handed, self.committed.index),
            false => 0,
        }
    }

    /// Whether the backlog is too large to accept more entries. Uncommitted entries do not count:
    /// committing them may require later ones. A voter that waits for a plugin then acknowledges
    /// nothing, and may stall the group. That ends when the plugin arrives, which does not depend
    /// on this log.
    pub(super) fn is_overfed(&self, log_size: &LogSize) -> bool {
        self.held_back_bytes(log_size) > self.most_backlog() as u64
    }

    /// Whether a structural entry was handed over and is not applied.
    pub(super) fn is_at_structural(&self, shared: &GroupShared) -> bool {
        shared.applied() < self.structural
    }

    pub(super) fn hand_over_rest(
        &mut self,
        replica: &Replica,
        proposals: &mut Proposals,
        round: &mut Round,
    ) -> Result<(), GroupError> {
        while self.holds_back() || self.is_at_structural(&replica.shared) {
            // The flag is set before this is looked at, and the applier does it the
            // other way round: so one of the two sees the other.
            replica.shared.wants_wake.store(true, Ordering::SeqCst);
            fence(Ordering::SeqCst);
            if !self.has_room(&replica.shared) {
                return Ok(());
            }
            if self.handed == self.committed.index {
                break;
            }
            let (low, high) = (self.handed.next(), self.committed.index.next());
            let entries = replica.node.store().read(low, high, 4 << 20)?;
            if entries.is_empty() {
                return Err(GroupError::CommittedEntriesMissing(low));
            }
            self.hand_over_entries(entries, &replica.shared, proposals, round);
        }
        // Only this thread writes the flag, and the store is a full barrier.
        if replica.shared.wants_wake.load(Ordering::Relaxed) {
            replica.shared.wants_wake.store(false, Ordering::SeqCst);
        }
        Ok(())
    }

    fn hand_over_entries(
        &mut self,
        mut entries: Vec<LogEntry>,
        shared: &Arc<GroupShared>,
        proposals: &mut Proposals,
        round: &mut Round,
    ) {
        // The first entry may change what is on record of a replica that is new here, and
        // would hold up the other groups while their records are being changed.
        let is_first = self.structural == Index(0);
        let long = |entry: &LogEntry| is_first || entry.is_structural();
        if let Some(place) = entries.iter().position(long) {
            // Later entries wait until this one is applied.
            entries.truncate(place + 1);
            let long: Vec<LogEntry> = entries.pop().into_iter().collect();
            long.iter()
                .filter(|entry| entry.is_structural())
                .for_each(|entry| self.note_handed(entry));
            self.hand_over_run(entries, false, shared, proposals, round);
            self.hand_over_run(long, true, shared, proposals, round);
            self.structural = self.handed;
        } else {
            self.hand_over_run(entries, false, shared, proposals, round);
        }
    }

    fn hand_over_run(
        &mut self,
        entries: Vec<LogEntry>,
        structural: bool,
        shared: &Arc<GroupShared>,
        proposals: &mut Proposals,
        round: &mut Round,
    ) {
        let Some(last) = entries.last() else { return };
        self.handed = last.index();
        let replies = proposals.take_replies(&entries);
        let bytes = entries.iter().map(LogEntry::size).sum();
        shared.grow_apply_backlog(bytes);
        round.apply.push(ApplyTask::Entries {
            group: Arc::clone(shared),
            entries,
            replies,
            bytes,
            structural,
        });
    }

    /// Notes a change of members that is being handed to the applier.
    fn note_handed(&mut self, entry: &LogEntry) {
        if entry.changes_members() {
            self.handed_members = entry.index();
        }
    }

    /// Whether the applier applies `index` before a task that it is given now.
    pub(super) fn is_queued(&self, index: Index, shared: &GroupShared) -> bool {
        // A structural entry is applied out of the applier's order.
        let is_behind = self.is_at_structural(shared)
            && index >= self.structural
            && !planted("read overtakes change");
        index <= self.handed && !is_behind
    }

    /// Whether a committed membership change is, or may be, not yet in effect here. `raft` checks
    /// this too, but does not see all entries.
    pub(super) fn awaits_members(&self, replica: &Replica) -> Result<bool, GroupError> {
        let log = &replica.node.raft.raft_log;
        if planted("election over change of members") {
            return Ok(false);
        }
        if self.handed_members.0 > log.applied {
            return Ok(true);
        }
        let (low, high) = (self.handed.0 + 1, log.committed + 1);
        if low >= high {
            return Ok(false);
        }
        if !self.has_room(&replica.shared) {
            // The applier is backlogged: as leader, this replica could serve nothing until it has
            // caught up.
            return Ok(true);
        }
        let context = GetEntriesContext::empty(false);
        let rest = log.slice(low, high, MOST_BYTES_TO_SCAN, context)?;
        let is_cut = (rest.len() as u64) < high - low;
        Ok(is_cut || rest.into_iter().any(|entry| LogEntry(entry).changes_members()))
    }

    /// The term of an entry that this replica just said to be committed; 0 if it is not at
    /// hand.
    pub(super) fn term_of_committed(&self, replica: &Replica, index: u64) -> u64 {
        if index == self.committed.index.0 {
            return self.committed.term.0;
        }
        let is_new = index > self.committed.index.0;
        if is_new { replica.node.raft.raft_log.term(index).unwrap_or(0) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clock::BootTime, config::Config, group::fixtures::follower, types::INITIAL_POSITION,
    };

    #[test]
    fn entries_wait_for_the_first_to_be_applied_and_for_room_and_then_come_in_order() {
        let (replica, first) = (follower(), INITIAL_POSITION.index.next());
        let (shared, mut proposals) = (&replica.shared, Proposals::new(&Config::default()));
        let mut handover = Handover::new(INITIAL_POSITION, 1, Arc::default());
        let mut round = Round::new(BootTime::ZERO);
        let committed = replica.node.store().read(first, Index(11), u64::MAX).unwrap();
        let committed = committed.into_iter().map(|entry| entry.0).collect();
        handover.hand_over(committed, shared, &mut proposals, &mut round);
        let mut rest = |handover: &mut Handover| {
            handover.hand_over_rest(&replica, &mut proposals, &mut round).unwrap();
            handover.handed
        };
        let backlog = shared.apply_backlog();
        shared.shrink_apply_backlog(backlog);
        assert_eq!(rest(&mut handover), first, "the first is not applied");
        assert!(!handover.is_queued(first, shared), "it is applied out of order");
        shared.state.advance(first, &[]);
        shared.grow_apply_backlog(backlog);
        assert_eq!(rest(&mut handover), first, "there is no room");
        shared.shrink_apply_backlog(backlog);
        assert_eq!(rest(&mut handover), Index(10));
        assert!(handover.is_queued(Index(10), shared) && !handover.holds_back());
    }
}
