//! The log store of a simulated node. It can crash, and records appends for the invariants.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use raft_lite::{
    Durability, GroupId, Index, LogChange, LogEntry, LogPosition, LogState, LogStore,
    LogStoreError, LogWrite, MemoryLogStore, Term,
};

/// Entries that were appended to a group's log.
pub(crate) struct Appended {
    pub(crate) group: GroupId,
    /// Term of the entry before them.
    pub(crate) before: Term,
    pub(crate) entries: Vec<LogEntry>,
}

/// A log that was reset to start after an entry that it contained.
pub(crate) struct Replaced {
    pub(crate) group: GroupId,
    pub(crate) start: LogPosition,
    /// Its last entry before that.
    pub(crate) last: LogPosition,
}

#[derive(Default)]
pub(crate) struct SimLog {
    store: MemoryLogStore,
    /// Writes that change a term or vote fail.
    fails_ballots: AtomicBool,
    appended: Mutex<Vec<Appended>>,
    replaced: Mutex<Vec<Replaced>>,
}

impl SimLog {
    pub(crate) fn crash(&self, keep_buffered: usize) {
        self.store.crash(keep_buffered);
        self.appended.lock().unwrap().clear();
    }

    /// Captures the disk's contents, and returns a function that restores them.
    #[cfg(test)]
    pub(crate) fn image(&self) -> impl Fn(&SimLog) + use<> {
        let image: Vec<_> = self.store.groups().into_iter().map(|group| self.copy(group)).collect();
        move |log| {
            for (group, state, entries) in &image {
                let mut write = LogWrite::new();
                let LogState { start, hard_state, .. } = *state;
                write.push(*group, LogChange::Clean);
                write.push(*group, LogChange::Create { start, hard_state });
                if !entries.is_empty() {
                    write.push(*group, LogChange::Append(entries.clone()));
                }
                write.push(*group, LogChange::HardState(hard_state));
                log.store.write(write, Durability::Synced).unwrap();
            }
        }
    }

    #[cfg(test)]
    fn copy(&self, group: GroupId) -> (GroupId, LogState, Vec<LogEntry>) {
        let state = self.store.state(group).unwrap().unwrap();
        let (low, high) = (state.start.index.next(), state.last.index.next());
        let entries = if low < high {
            self.store.entries(group, low, high, u64::MAX).unwrap()
        } else {
            Vec::new()
        };
        (group, state, entries)
    }

    /// Whether a group's log holds a change of members after an index, committed or not.
    pub(crate) fn changes_members_after(&self, group: GroupId, index: Index) -> bool {
        let Some(state) = self.store.state(group).unwrap() else { return false };
        let (low, high) = (index.max(state.start.index).next(), state.last.index.next());
        let entries = if low < high {
            self.store.entries(group, low, high, u64::MAX)
        } else {
            Ok(Vec::new())
        };
        entries.unwrap().iter().any(LogEntry::changes_members)
    }

    pub(crate) fn fail_writes(&self, failing: bool) {
        self.store.fail_writes(failing);
    }

    /// Makes writes fail that change a term or vote.
    pub(crate) fn fail_ballots(&self, failing: bool) {
        self.fails_ballots.store(failing, Ordering::Relaxed);
    }

    fn changes_ballot(&self, group: GroupId, change: &LogChange) -> bool {
        let LogChange::HardState(after) = change else { return false };
        let before = self.store.state(group).unwrap().map(|state| state.hard_state);
        before.is_some_and(|before| (before.term, before.vote) != (after.term, after.vote))
    }

    pub(crate) fn take_appended(&self) -> Vec<Appended> {
        std::mem::take(&mut *self.appended.lock().unwrap())
    }

    pub(crate) fn take_replaced(&self) -> Vec<Replaced> {
        std::mem::take(&mut *self.replaced.lock().unwrap())
    }

    /// The term at `index`, which may be the compaction point; `None` outside the log.
    pub(crate) fn term_at(&self, group: GroupId, index: Index) -> Option<Term> {
        let state = self.store.state(group).unwrap()?;
        if index == state.start.index {
            return Some(state.start.term);
        }
        let entries = self.store.entries(group, index, index.next(), u64::MAX).ok()?;
        entries.first().map(LogEntry::term)
    }
}

impl LogStore for SimLog {
    fn groups(&self) -> Vec<GroupId> {
        self.store.groups()
    }

    fn state(&self, group: GroupId) -> Result<Option<LogState>, LogStoreError> {
        self.store.state(group)
    }

    fn entries(
        &self,
        group: GroupId,
        low: Index,
        high: Index,
        max_bytes: u64,
    ) -> Result<Vec<LogEntry>, LogStoreError> {
        self.store.entries(group, low, high, max_bytes)
    }

    fn write(&self, write: LogWrite, durability: Durability) -> Result<(), LogStoreError> {
        let mut appended = Vec::new();
        for (group, change) in write.changes() {
            if self.fails_ballots.load(Ordering::Relaxed) && self.changes_ballot(*group, change) {
                return Err(LogStoreError::Write("the node crashes".to_owned()));
            }
            if let LogChange::Append(entries) = change {
                let before = Index(entries[0].index().0 - 1);
                if let Some(before) = self.term_at(*group, before) {
                    appended.push(Appended { group: *group, before, entries: entries.clone() });
                }
            }
        }
        let mut replaced = Vec::new();
        for (group, change) in write.changes() {
            if let LogChange::Create { start, .. } = change
                && self.term_at(*group, start.index) == Some(start.term)
                && let Some(LogState { last, .. }) = self.store.state(*group)?
            {
                replaced.push(Replaced { group: *group, start: *start, last });
            }
        }
        self.store.write(write, durability)?;
        self.replaced.lock().unwrap().append(&mut replaced);
        self.appended.lock().unwrap().append(&mut appended);
        Ok(())
    }

    fn reclaim(&self) -> Result<Vec<GroupId>, LogStoreError> {
        self.store.reclaim()
    }
}
