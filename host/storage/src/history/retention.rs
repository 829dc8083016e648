//! Takes points, and removes the oldest ones.
//!
//! The *allowance* is a tenth of the disk, plus the bytes by which the database has shrunk since any point. Without
//! that, the compaction after a wrong delete would remove the history that undoes it. History also leaves twice the
//! disk's reserve free, so it is gone before a write is refused.

use std::{
    fs::File,
    io,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use raft_kv_common::files::HISTORY_FOLDER;
use rocksdb::checkpoint::Checkpoint;

use super::{
    History, HistoryLack,
    points::{Point, Points, entries, remove_folder},
};
use crate::{Storage, StorageError};

/// The allowance is one in this many bytes of the disk.
const DISK_PART: u64 = 10;
/// A point is due when the newest one has this part of the allowance, or of the time.
const POINT_PART_OF_BYTES: u64 = 4;
const POINT_PART_OF_TIME: u32 = 3;
/// A checkpoint's copy of RocksDB's manifest may have this size from the start.
const LEAST_POINT_BYTES: u64 = 4 << 20;
const MOST_POINTS: usize = 256;
/// A point that ends a gap waits this long for each point of the last hour, so that a run of gaps does not push all
/// others out.
const GAP_WAIT: Duration = Duration::from_secs(10);
const HOUR_MS: u64 = 3_600_000;
/// A smaller reserve counts as this.
const LEAST_RESERVE_BYTES: u64 = 16 << 20;
/// The intervals of trims while something changes, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// The facts by which history is kept.
#[derive(Clone, Copy, Debug)]
pub struct HistoryTerms {
    /// The age at which a point is removed; zero turns history off.
    pub time: Duration,
    /// The cluster's time.
    pub unix_ms: u64,
    /// The number of purges that the cluster has asked for.
    pub purges: u64,
    /// The size of the database's disk, its free bytes without history's, and its reserve.
    pub disk_bytes: u64,
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl HistoryTerms {
    /// The free bytes beyond so many quarters of the reserve; negative if there are fewer.
    fn room_beyond(&self, quarters: u64) -> i128 {
        let kept = i128::from(self.reserve_bytes.max(LEAST_RESERVE_BYTES) / 4);
        i128::from(self.free_bytes) - kept * i128::from(quarters)
    }

    /// The bytes by which history may grow; negative if it has to shrink.
    pub fn room(&self) -> i128 {
        self.room_beyond(8)
    }

    fn age_of(&self, point: &Point) -> Duration {
        Duration::from_millis(self.unix_ms.saturating_sub(point.unix_ms))
    }
}

impl History {
    /// Whether [`Storage::trim_history`] may have something to do. This never waits for the disk.
    pub fn needs_trim(&self, terms: &HistoryTerms) -> bool {
        let (end, has_gap) = (self.journal.end(), self.has_gap());
        let status = self.status.lock();
        let Some((at, old_end)) = status.trimmed else { return true };
        let is_busy = end != old_end || status.has_scratches || (has_gap && !terms.time.is_zero());
        status.purges.is_behind(terms.purges)
            || (terms.room() < 0 && self.spare.bytes() > 0)
            || at.elapsed() >= if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL }
    }

    fn has_gap(&self) -> bool {
        self.journal.place().is_none_or(|place| !place.covers_all())
    }

    pub(super) fn remove_oldest(&self, points: &mut Points) -> Result<(), StorageError> {
        if let [oldest, others @ ..] = points.all() {
            self.journal.forget(oldest.begin, others.is_empty());
        }
        points.remove_oldest().map_err(|error| self.error(error))
    }

    fn trim(&self, terms: &HistoryTerms, database_bytes: u64) -> Result<bool, StorageError> {
        self.status.lock().trimmed = Some((Instant::now(), self.journal.end()));
        let is_purging = self.discard_for(terms.purges)?;
        let mut points = self.points()?;
        points.measure(&self.database).map_err(|error| self.error(error))?;
        // Scratch databases may use most of the room that points leave, and so displace none.
        let is_cramped = terms.room_beyond(5) < 0;
        if is_cramped {
            points.cancel_rebuilds();
        }
        let room = terms.room() + i128::from(points.bytes() + points.scratch_bytes);
        while is_too_much(&points, terms, database_bytes) || has_more_than(&points, room) {
            self.remove_oldest(&mut points)?;
        }
        // A client that has stopped reading may keep a scratch database that was given up.
        self.spare.set(points.bytes() + if is_cramped { 0 } else { points.scratch_bytes });
        let obstacle = if terms.time.is_zero() {
            Some(HistoryLack::Off)
        } else if is_purging {
            Some(HistoryLack::Purge)
        } else if points.all().is_empty() && terms.room_beyond(9) < 0 {
            Some(HistoryLack::Room)
        } else {
            None
        };
        let is_due = obstacle.is_none() && self.is_point_due(&points, terms, room);
        let mut status = self.status.lock();
        status.obstacle = obstacle;
        status.oldest_unix_ms = points.all().first().map(|point| point.unix_ms);
        status.has_scratches = points.has_scratches();
        Ok(is_due)
    }

    fn is_point_due(&self, points: &Points, terms: &HistoryTerms, room: i128) -> bool {
        let Some(last) = self.status.lock().last_point else { return true };
        let away_ms = |point: &Point| point.unix_ms.abs_diff(terms.unix_ms);
        let recent = points.all().iter().filter(|point| away_ms(point) < HOUR_MS).count().max(1);
        let allowance = room.min(i128::from(terms.disk_bytes / DISK_PART));
        let is_full = |point: &Point| {
            let bytes = point.growth_bytes();
            let is_large =
                bytes > LEAST_POINT_BYTES && i128::from(bytes * POINT_PART_OF_BYTES) > allowance;
            (is_large && last.elapsed() >= BUSY_INTERVAL)
                || Duration::from_millis(away_ms(point)) >= terms.time / POINT_PART_OF_TIME
        };
        points.all().last().is_some_and(is_full)
            || (self.has_gap() && last.elapsed() >= GAP_WAIT * recent as u32)
    }

    fn start_thread(&self) -> io::Result<()> {
        let mut status = self.status.lock();
        if !status.has_thread {
            let journal = Arc::clone(&self.journal);
            thread::Builder::new().name("journal".to_owned()).spawn(move || journal.run())?;
            status.has_thread = true;
        }
        Ok(())
    }
}

fn is_too_much(points: &Points, terms: &HistoryTerms, database_bytes: u64) -> bool {
    let largest = points.all().iter().map(|point| point.database_bytes).max().unwrap_or(0);
    let allowance = terms.disk_bytes / DISK_PART + largest.saturating_sub(database_bytes);
    has_more_than(points, allowance.into())
        || points.all().len() > MOST_POINTS
        || points.all().iter().any(|point| terms.age_of(point) >= terms.time)
}

fn has_more_than(points: &Points, bytes: i128) -> bool {
    !points.all().is_empty() && i128::from(points.bytes()) > bytes
}

impl Storage {
    /// Removes the history that is too old, too large or purged. Returns whether a point is due.
    pub fn trim_history(&self, terms: &HistoryTerms) -> Result<bool, StorageError> {
        let sizes = ["rocksdb.live-sst-files-size", "rocksdb.live-blob-file-size"];
        let database_bytes = sizes.into_iter().map(|name| self.property(name)).sum();
        self.history.trim(terms, database_bytes).inspect_err(|error| {
            // History that cannot be removed must neither grow nor count as free.
            self.history.journal.note_gap(&format!("it cannot remove old history: {error}"));
            self.history.spare.set(0);
        })
    }

    /// Takes a point, which flushes the database. Writes and trims go on. Take one at a time.
    pub fn take_point(&self, unix_ms: u64) -> Result<(), StorageError> {
        self.history.status.lock().last_point = Some(Instant::now());
        self.checkpoint(unix_ms).inspect_err(|error| {
            self.history.journal.note_failure(format!("it cannot take a checkpoint: {error}"));
        })
    }

    fn checkpoint(&self, unix_ms: u64) -> Result<(), StorageError> {
        let history = &self.history;
        let failed = |error| history.error(error);
        history.start_thread().map_err(failed)?;
        let mut points = history.points()?;
        if history.status.lock().purges.is_under_way() {
            return Ok(());
        }
        let begun = history.journal.begin(|begin| points.add(begin, unix_ms)).map_err(failed)?;
        let point = points.get(begun.offset).expect("it was just added");
        let (folder, database) = (point.folder.clone(), point.database());
        drop(points);
        // This waits for a write that the journal has before the point's offset.
        self.spill()?;
        history.before_flush();
        Checkpoint::new(&self.db)?.create_checkpoint(database)?;
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
        let mut points = history.points()?;
        points.note_checkpoint(begun.offset).map_err(failed)?;
        history.journal.complete(begun);
        Ok(())
    }
}

/// Removes the points of a database that is closed, to make room.
pub fn remove_history(database: &Path) -> io::Result<()> {
    let mut folders = entries(&database.join(HISTORY_FOLDER))?;
    folders.retain(|entry| entry.path().is_dir());
    folders.iter().try_for_each(|entry| remove_folder(&entry.path()))
}
