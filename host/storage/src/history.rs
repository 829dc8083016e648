//! The node's history: the means to rebuild earlier states of its database. It lies in `state/history/`.
//!
//! - A *point* is a checkpoint of the database, made of hard links.
//! - The *journal* has every write since, in order, each with its events.
//! - A *mark* names a point and an offset in the journal. Its other content is the caller's.
//!
//! A checkpoint has the state after some write between the beginning of its journal and its own completion. Replaying
//! that write again changes nothing, so marks may use the point from then on. Each process takes a point of its own,
//! and so nothing here depends on how the last one ended.
//!
//! *Architecture invariant:* no write waits for history or fails with it, and no replicated state depends on it.
//! Nothing is written until the node [takes a point](crate::Storage::take_point).

mod changes;
mod events;
mod journal;
mod marks;
mod pieces;
mod points;
mod purge;
mod reader;
mod records;
mod retention;
mod scratch;
mod stretch;
#[cfg(test)]
mod tests;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use raft_kv_common::{files::HISTORY_FOLDER, spare::Spare};
use raft_kv_topology::SlotRange;

use crate::{StorageError, StorageOptions, write_buffer::Batch};
use journal::Journal;
use points::Points;
use purge::Purges;
use records::RecordKind;
use stretch::Replacements;

pub use events::{EventRecords, JournalSegment};
pub use journal::JournalPlace;
pub use marks::{MarkCursor, NewMark};
pub use pieces::EventWriter;
pub use purge::Scrub;
pub use retention::{HistoryTerms, remove_history};
pub use scratch::Rebuild;
pub use stretch::{SlotChange, SlotRows};

/// The journal's buffer holds as much as the memtables, and at least this.
const LEAST_BUFFER_BYTES: usize = 8 << 20;

/// Why a node can note no marks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryLack {
    #[error("its history-time is 0")]
    Off,
    #[error("its disk has too little room for history")]
    Room,
    #[error("a purge is under way")]
    Purge,
    /// The next point may mend it.
    #[error("{0}")]
    Failure(String),
    #[error("it has no checkpoint yet")]
    Point,
}

/// The history of one database. See the module.
pub struct History {
    database: PathBuf,
    folder: PathBuf,
    journal: Arc<Journal>,
    /// None until they are first needed. It is held while files change. Lock order: before all others.
    points: Mutex<Option<Points>>,
    status: Mutex<Status>,
    spare: Arc<Spare>,
    replacements: Replacements,
}

/// The findings of the last trim, and the rest of the state that is read without waiting for the disk.
#[derive(Default)]
struct Status {
    /// When the last trim was, and the journal's end then.
    trimmed: Option<(Instant, u64)>,
    /// Why no point is taken, if none is.
    obstacle: Option<HistoryLack>,
    oldest_unix_ms: Option<u64>,
    has_scratches: bool,
    /// When the last point was begun.
    last_point: Option<Instant>,
    has_thread: bool,
    purges: Purges,
}

impl History {
    pub(crate) fn new(database: &Path, settings: &StorageOptions) -> Self {
        let folder = database.join(HISTORY_FOLDER);
        History {
            database: database.to_owned(),
            journal: Arc::new(Journal::new(settings.memtable_bytes.max(LEAST_BUFFER_BYTES))),
            points: Mutex::default(),
            status: Mutex::new(Status { purges: Purges::load(&folder), ..Status::default() }),
            spare: Arc::new(Spare::new(database.to_owned())),
            replacements: Replacements::default(),
            folder,
        }
    }

    /// Journals a write, and whatever `events` appends. Call it under the lock that orders the writes.
    #[inline]
    pub(crate) fn note_write(&self, batch: &Batch, events: impl FnOnce(&mut EventWriter<'_>)) {
        self.journal.append(|buffer| {
            let start = buffer.len();
            records::append(buffer, RecordKind::Writes, |out| changes::encode(batch, out));
            let write = start..buffer.len();
            records::append_unless_empty(buffer, RecordKind::Events, |out| {
                pieces::encode(out, write, events);
            });
        });
    }

    /// Call before the database is flushed. No replay of the log repeats a flushed write, so a crash would otherwise
    /// lose its events.
    pub(crate) fn before_flush(&self) {
        self.journal.sync();
    }

    /// Call if the database has refused a write, which the journal has nevertheless.
    pub(crate) fn note_refused(&self) {
        self.journal.note_gap("the database has refused a write");
    }

    /// Call once a snapshot has replaced these slots. They get no marks until the next point.
    pub(crate) fn note_replaced(&self, slots: &[SlotRange]) {
        self.journal.note_replaced(slots);
        self.replacements.note(slots, self.journal.end());
    }

    /// The journal's end, which is after every write that a reader has seen so far.
    ///
    /// # Errors
    /// If no point leads there.
    pub fn place(&self) -> Result<JournalPlace, HistoryLack> {
        self.journal.place().ok_or_else(|| {
            let obstacle = self.status.lock().obstacle.clone();
            let failure = || self.journal.failure().map(HistoryLack::Failure);
            obstacle.or_else(failure).unwrap_or(HistoryLack::Point)
        })
    }

    /// The bytes that only history holds. They are given up before the disk is nearly full.
    pub fn spare(&self) -> &Arc<Spare> {
        &self.spare
    }

    /// The time of the oldest point, in milliseconds since 1970.
    pub fn oldest_unix_ms(&self) -> Option<u64> {
        self.status.lock().oldest_unix_ms
    }

    fn points(&self) -> Result<MappedMutexGuard<'_, Points>, StorageError> {
        let mut points = self.points.lock();
        if points.is_none() {
            let loaded = Points::load(&self.folder).map_err(|error| self.error(error))?;
            if let Some(newest) = loaded.all().last() {
                self.journal.skip_past(newest.begin + newest.journal_bytes());
            }
            *points = Some(loaded);
        }
        Ok(MutexGuard::map(points, |points| points.as_mut().expect("they were loaded")))
    }

    fn error(&self, source: io::Error) -> StorageError {
        StorageError::File { path: self.folder.display().to_string(), source }
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.journal.close();
    }
}
