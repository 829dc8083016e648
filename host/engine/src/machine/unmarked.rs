//! When a replica has changed since its keyspace's last mark of history. This is in memory only, and differs between
//! replicas.

use std::time::{Instant, SystemTime};

use raft_kv_storage::ApplyState;
use raft_lite::{Entry, EntryKind, Index};

use super::Shard;

/// A time in which a shard did not change, in milliseconds since 1970. It tells an idle keyspace from a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quiet {
    pub from_ms: u64,
    /// `u64::MAX` while it lasts.
    pub until_ms: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Unmarked {
    /// The indexes of the last mark and of the last change.
    marked: Index,
    changed: Index,
    /// When this node applied the first change after the mark.
    since: Option<Instant>,
    quiet: Quiet,
    /// Older entries are being replayed, and may have been marked long ago.
    loaded_ms: u64,
}

impl Unmarked {
    pub(super) fn new(state: &ApplyState) -> Self {
        let loaded_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let index = state.applied.index;
        let quiet = Quiet { from_ms: state.time_ms, until_ms: u64::MAX };
        Unmarked { marked: index, changed: index, since: None, quiet, loaded_ms }
    }

    /// Call before a batch of these entries is stored. Elections and changes of members change no data.
    #[inline]
    pub(super) fn note(&mut self, entries: &[Entry]) {
        let marked = self.marked;
        let mut changes = entries.iter().filter(|entry| {
            entry.position.index > marked
                && (!entry.commands.is_empty() || entry.kind == EntryKind::Structural as i32)
        });
        let Some(first) = changes.next() else { return };
        let last = changes.next_back().unwrap_or(first);
        self.changed = last.position.index;
        self.since.get_or_insert_with(Instant::now);
        if self.quiet.until_ms == u64::MAX {
            match last.time_ms < self.loaded_ms {
                true => self.quiet.from_ms = last.time_ms,
                false => self.quiet.until_ms = first.time_ms,
            }
        }
    }

    /// That of a shard which is split off this one.
    pub(super) fn for_child(self) -> Self {
        Unmarked { marked: Index(0), changed: Index(0), ..self }
    }

    /// Adds that of a shard which is merged into this one.
    pub(super) fn absorb(&mut self, source: Self) {
        self.quiet.from_ms = self.quiet.from_ms.max(source.quiet.from_ms);
        self.quiet.until_ms = self.quiet.until_ms.min(source.quiet.until_ms);
    }

    fn mark(&mut self, index: Index, unix_ms: u64) {
        if index >= self.marked {
            let has_changed = self.changed > index;
            self.marked = index;
            self.since = has_changed.then(Instant::now);
            let until_ms = if has_changed { unix_ms } else { u64::MAX };
            self.quiet = Quiet { from_ms: unix_ms, until_ms };
        }
    }
}

impl Shard {
    /// When this replica applied the first change that no mark has.
    pub fn unmarked_since(&self) -> Option<Instant> {
        self.unmarked.lock().since
    }

    /// The time without changes that followed its last mark, or its last change before it was loaded.
    pub fn quiet(&self) -> Quiet {
        self.unmarked.lock().quiet
    }

    /// Notes that a mark has the shard at this index, which this replica may not have reached yet.
    pub fn note_marked(&self, index: Index, unix_ms: u64) {
        self.unmarked.lock().mark(index, unix_ms);
    }
}
