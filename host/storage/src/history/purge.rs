//! Erases history, and the deleted data that a later point could link.
//!
//! The cluster counts its purges, and the file `purged` has the last that this node has finished. For a later one:
//!
//! 1. All points and scratch databases are removed.
//! 2. The caller has every replica catch up, so that the database has each delete before the purge.
//! 3. A *scrub* rewrites all tables and blob files.
//!
//! *Invariant:* no point is taken between steps 1 and 3. After a restart they are repeated.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use raft_kv_common::files::{create_folder_durably, write_durably};
use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{History, points::entries};
use crate::{Storage, StorageError};

const PURGED_FILE: &str = "purged";
/// The time that one step of a scrub waits for readers, or collects blobs.
const STEP_TIME: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The numbers of the last purge that was asked for, that the replicas have caught up with, and that is finished.
#[derive(Default)]
pub(super) struct Purges {
    asked: u64,
    caught_up: u64,
    finished: u64,
    /// What the unfinished one does or waits for.
    step: String,
}

impl Purges {
    /// A file that cannot be read only causes another purge.
    pub(super) fn load(folder: &Path) -> Self {
        let text = fs::read_to_string(folder.join(PURGED_FILE)).unwrap_or_default();
        Purges { finished: text.trim().parse().unwrap_or(0), ..Purges::default() }
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.asked > self.finished
    }

    /// Whether this purge is news.
    pub(super) fn is_behind(&self, purges: u64) -> bool {
        purges > self.asked.max(self.finished)
    }
}

/// The progress of a scrub between its steps.
#[derive(Debug, Default)]
pub struct Scrub {
    /// The purge for which the tables are rewritten.
    purges: u64,
    /// The blob files of that time, the oldest last.
    blob_files: Vec<PathBuf>,
}

impl History {
    /// Takes step 1, unless this purge is finished. Returns whether a purge is under way.
    pub fn discard_for(&self, purges: u64) -> Result<bool, StorageError> {
        let mut status = self.status.lock();
        status.purges.asked = status.purges.asked.max(purges);
        drop(status);
        let mut points = self.points()?;
        if !self.status.lock().purges.is_under_way() {
            return Ok(false);
        }
        points.cancel_rebuilds();
        while !points.all().is_empty() {
            self.remove_oldest(&mut points)?;
        }
        Ok(true)
    }

    /// The last purge that is finished here, and what a later one does or waits for.
    pub fn purge_progress(&self) -> (u64, String) {
        let purges = &self.status.lock().purges;
        (purges.finished, purges.step.clone())
    }

    /// Notes what the purge does or waits for, as a sentence about the node.
    pub fn note_purge_step(&self, step: String) {
        self.status.lock().purges.step = step;
    }

    /// Call when step 2 is done for a purge.
    pub fn note_caught_up(&self, purges: u64) {
        self.status.lock().purges.caught_up = purges;
    }

    /// The purge that [`Storage::scrub`] has to work on, if any.
    pub fn scrub_due(&self) -> Option<u64> {
        let Purges { asked, caught_up, finished, .. } = self.status.lock().purges;
        (caught_up >= asked && caught_up > finished).then_some(caught_up)
    }

    fn finish_purge(&self, purges: u64) -> Result<(), StorageError> {
        if self.points()?.has_scratches() {
            return Err(waits("it waits for the readers of an open moment to end"));
        }
        let (file, text) = (self.folder.join(PURGED_FILE), format!("{purges}\n"));
        let written = create_folder_durably(&self.folder)
            .and_then(|()| write_durably(&file, text.as_bytes()));
        written.map_err(|error| self.error(error))?;
        let mut status = self.status.lock();
        status.purges.finished = purges;
        status.purges.step.clear();
        // The next point is due at once.
        (status.last_point, status.trimmed) = (None, None);
        Ok(())
    }
}

impl Storage {
    /// Takes a step of the scrub that is due, if one is. The first step compacts the whole database. `room_beyond`
    /// gives the free space that would be left beside some bytes, if they fit.
    pub fn scrub(&self, scrub: &mut Scrub, room_beyond: &dyn Fn(u64) -> Option<u64>) {
        if let Some(purges) = self.history.scrub_due()
            && let Err(error) = self.scrub_for(purges, scrub, room_beyond)
        {
            self.history.note_purge_step(error.to_string());
        }
    }

    fn scrub_for(
        &self,
        purges: u64,
        scrub: &mut Scrub,
        room_beyond: &dyn Fn(u64) -> Option<u64>,
    ) -> Result<(), StorageError> {
        let no_room = || waits("its disk has no room to compact the database");
        self.history.discard_for(purges)?;
        self.stop_collecting()?;
        if scrub.purges != purges {
            room_beyond(self.purge_needs_bytes()).ok_or_else(no_room)?;
            self.rewrite_tables()?;
            let files = entries(self.db.path()).map_err(|error| self.history.error(error))?;
            let mut blob_files = Vec::from_iter(files.iter().map(fs::DirEntry::path));
            blob_files.retain(|file| file.extension().is_some_and(|end| end == "blob"));
            blob_files.sort_by(|one, other| {
                (other.as_os_str().len(), other).cmp(&(one.as_os_str().len(), one))
            });
            *scrub = Scrub { purges, blob_files };
        }
        scrub.blob_files.retain(|file| file.exists());
        let Some(oldest) = scrub.blob_files.last() else {
            return self.history.finish_purge(purges);
        };
        let room = room_beyond(self.collection_bytes()).ok_or_else(no_room)?;
        self.collect_blobs(room / 4, STEP_TIME, |_| !oldest.exists())?;
        Err(waits("it rewrites its large values"))
    }

    fn rewrite_tables(&self) -> Result<(), StorageError> {
        self.spill()?;
        // A compaction keeps the rows that a snapshot sees.
        let (began, sequence) = (Instant::now(), self.db.latest_sequence_number());
        while self.property("rocksdb.num-snapshots") > 0
            && self.property("rocksdb.oldest-snapshot-sequence") < sequence
        {
            if began.elapsed() > STEP_TIME {
                return Err(waits("it waits for a backup or a scan that still sees deleted data"));
            }
            thread::sleep(LOOK_EVERY);
        }
        self.history.note_purge_step("it compacts its database".to_owned());
        self.flush()?;
        let tables = || -> Result<BTreeSet<String>, StorageError> {
            Ok(self.db.live_files()?.into_iter().map(|file| file.name).collect())
        };
        let (before, mut options) = (tables()?, CompactOptions::default());
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
        // That call reports no failure.
        match before.is_disjoint(&tables()?) {
            true => Ok(()),
            false => Err(waits("the compaction of its database was interrupted")),
        }
    }
}

fn waits(reason: &str) -> StorageError {
    StorageError::History(reason.to_owned())
}
