//! Decides when to reclaim the space of deleted data, by sweeping (compacting) the database and by
//! trimming the Raft logs, which still hold the values.
//!
//! A sweep rewrites the live rows among the deleted ones. With enough free space it therefore waits
//! until it pays off, and takes a bounded share of the time. On a nearly full disk it is the only
//! way to free space. A purge, of the tombstones that slow scans down, has a share of its own.

use std::time::{Duration, Instant};

use raft_kv_common::beat::next_beat;
use raft_kv_storage::{Garbage, Scrub, folder_bytes};
use tokio::task::spawn_blocking;

use super::{LOG, STATE, Space, Watched, collect::Collector};

const INTERVAL: Duration = Duration::from_secs(1);
/// Minimum garbage for a routine sweep.
const LEAST_GARBAGE_BYTES: u64 = 1 << 20;
/// A routine sweep is due when garbage is 1/N of the bytes to rewrite, and has the given age.
const DUE: [(u64, Duration); 2] = [(4, Duration::from_secs(5)), (32, Duration::from_secs(600))];
/// The pause before the next routine sweep or purge, as a multiple of the last one's duration.
const PAUSE_TIMES: u32 = 10;
/// On a nearly full disk a sweep waits this long at most for the deletes to end: it would miss later ones,
/// and can take long.
const DELETES_END_WITHIN: Duration = Duration::from_secs(30);
/// On a nearly full disk, this much garbage or `1/URGENT_PART` of the bytes to rewrite is swept.
const URGENT_BYTES: u64 = 16 << 20;
const URGENT_PART: u64 = 1024;
/// The logs are trimmed this often while a disk is nearly full.
const TRIM_EVERY: Duration = Duration::from_secs(20);
/// Each log file is 1/N of the logs' size limit, and the newest one is never removed.
const LOG_FILES: u64 = 16;
/// Left free by flushes and sweeps that are begun here: the Raft log must not meet a full disk.
const SPARE_BYTES: u64 = 4 << 20;

/// Reclaims space until it is dropped.
pub(super) async fn run(watched: Watched) {
    let mut reclaimer = Reclaimer::new(watched);
    loop {
        next_beat(INTERVAL).await;
        let is_full = reclaimer.watched.metrics.disks().is_nearly_full;
        if is_full || reclaimer.has_work() {
            let stepped = spawn_blocking(move || reclaimer.step(is_full)).await;
            reclaimer = match stepped.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(reclaimer) => reclaimer,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime shuts down.
                Err(Err(_)) => return,
            };
        }
    }
}

struct Reclaimer {
    watched: Watched,
    collector: Collector,
    scrub: Scrub,
    /// When the present garbage was first seen.
    garbage_since: Option<Instant>,
    /// Its size at the last step.
    garbage_bytes: u64,
    paused_until: Instant,
    next_purge: Instant,
    /// The logs may hold swept or scrubbed values. That is so at a start too: a restart ends a trim.
    is_trim_due: bool,
    trimmed: Option<Instant>,
    /// The last due sweep lacked working space. Suppresses repeated warnings.
    is_cramped: bool,
}

impl Reclaimer {
    fn new(watched: Watched) -> Self {
        let paused_until = Instant::now();
        Reclaimer {
            watched,
            collector: Collector::default(),
            scrub: Scrub::default(),
            garbage_since: None,
            garbage_bytes: 0,
            paused_until,
            next_purge: paused_until,
            is_trim_due: true,
            trimmed: None,
            is_cramped: false,
        }
    }

    /// Whether a step may have something to do on a roomy disk. This never waits for the disk.
    fn has_work(&self) -> bool {
        let storage = &self.watched.storage;
        storage.deleted_bytes() >= LEAST_GARBAGE_BYTES
            || storage.has_replaced_files()
            || storage.has_costly_runs()
            || storage.history().scrub_due().is_some()
            || self.is_trim_due
            || self.is_purge_due()
            || self.needs_collector()
    }

    fn needs_collector(&self) -> bool {
        let storage = &self.watched.storage;
        self.collector.is_collecting() || storage.has_large_values() || storage.has_blob_choice()
    }

    /// Does what is due, which may take long.
    fn step(mut self, is_full: bool) -> Self {
        if self.watched.storage.has_replaced_files()
            && let Err(error) = self.watched.storage.delete_replaced_files()
        {
            tracing::warn!("cannot delete the files that compactions have replaced: {error}");
        }
        if self.watched.storage.history().scrub_due().is_some() && !is_full {
            let watched = &self.watched;
            watched.storage.scrub(&mut self.scrub, &|bytes| room_beyond(watched, bytes));
            self.is_trim_due |= watched.storage.history().scrub_due().is_none();
        } else if self.needs_collector() {
            self.collector.step(&self.watched, is_full);
        }
        if let Err(error) = self.watched.storage.merge_runs(!is_full) {
            tracing::warn!("cannot index the keys for short scans: {error}");
        }
        if self.is_trim_due || (is_full && self.trimmed.is_none_or(|at| at.elapsed() >= TRIM_EVERY))
        {
            self.trim_logs();
        }
        let (garbage, now) = (self.watched.storage.garbage(), Instant::now());
        if garbage.bytes > 0 {
            let age = now - *self.garbage_since.get_or_insert(now);
            let is_growing =
                std::mem::replace(&mut self.garbage_bytes, garbage.bytes) < garbage.bytes;
            if (is_full && is_urgent(garbage, age, is_growing))
                || (now >= self.paused_until && is_worth_it(garbage, age))
            {
                self.sweep(garbage);
            }
        }
        if !is_full && self.is_purge_due() {
            self.purge();
        }
        self
    }

    fn is_purge_due(&self) -> bool {
        Instant::now() >= self.next_purge && self.watched.storage.is_purge_due()
    }

    fn purge(&mut self) {
        let (storage, began) = (&self.watched.storage, Instant::now());
        if !self.has_space_for(storage.purge_needs_bytes()) {
            return;
        }
        // As for a sweep.
        _ = storage.stop_collecting();
        match storage.purge() {
            Ok(()) => tracing::debug!("purged tombstones in {:.1?}", began.elapsed()),
            Err(error) => tracing::warn!("cannot compact the rows that slow scans down: {error}"),
        }
        self.next_purge = Instant::now() + began.elapsed() * PAUSE_TIMES;
    }

    fn sweep(&mut self, garbage: Garbage) {
        if !self.has_space_for(garbage.needs_bytes) {
            if !std::mem::replace(&mut self.is_cramped, true) {
                tracing::warn!(
                    "freeing the space of deleted data requires up to {} MiB of free space: delete \
                     more keys, or make room on the database's disk",
                    (garbage.needs_bytes + SPARE_BYTES).div_ceil(1 << 20)
                );
            }
            return;
        }
        // A collection must not run unsupervised during the sweep. The next step resumes it.
        _ = self.watched.storage.stop_collecting();
        let began = Instant::now();
        self.watched.storage.sweep();
        let (took, kibibytes) = (began.elapsed(), garbage.bytes >> 10);
        tracing::debug!("swept about {kibibytes} KiB of deleted data in {took:.1?}");
        (self.garbage_since, self.garbage_bytes, self.is_cramped) = (None, 0, false);
        self.paused_until = Instant::now() + took * PAUSE_TIMES;
        self.trim_logs();
    }

    fn trim_logs(&mut self) {
        let Watched { disks, raft, log_bytes, .. } = &self.watched;
        let is_large = folder_bytes(&disks.data_dir.join(LOG)) > log_bytes / LOG_FILES;
        // A trim flushes, and so waits for space.
        self.is_trim_due = is_large && !self.has_space_for(0);
        if is_large && !self.is_trim_due {
            raft.trim_logs();
            self.trimmed = Some(Instant::now());
        }
    }

    /// Whether the database's disk has space for a flush and this many bytes more.
    fn has_space_for(&self, bytes: u64) -> bool {
        room_beyond(&self.watched, bytes).is_some()
    }
}

/// The space that the database's disk has left after a flush and this many bytes more.
pub(super) fn room_beyond(watched: &Watched, bytes: u64) -> Option<u64> {
    let space = Space::of(&watched.disks.data_dir.join(STATE)).ok()?;
    space.free.checked_sub(bytes + watched.pending_bytes() + SPARE_BYTES)
}

/// Whether garbage of this age is swept on a nearly full disk.
pub(super) fn is_urgent(garbage: Garbage, age: Duration, is_growing: bool) -> bool {
    garbage.bytes >= URGENT_BYTES.min(garbage.among_bytes / URGENT_PART)
        && (!is_growing || age >= DELETES_END_WITHIN)
}

/// Whether it is swept on any disk.
pub(super) fn is_worth_it(garbage: Garbage, age: Duration) -> bool {
    let is_due = |(part, after): &(u64, Duration)| {
        garbage.bytes >= LEAST_GARBAGE_BYTES.max(garbage.among_bytes / part) && age >= *after
    };
    DUE.iter().any(is_due)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_due_by_the_share_and_the_age_of_the_garbage() {
        // MiB of garbage among 32,000, its age, whether it grows; due on a roomy disk, and on a full one.
        for (mebibytes, seconds, is_growing, expected) in [
            (32_000, 4, true, (false, false)),
            (8000, 5, true, (true, false)),
            (7999, 599, true, (false, true)),
            (1000, 600, false, (true, true)),
            (999, 1_000_000, false, (false, true)),
            (16, 0, false, (false, true)),
            (15, 1_000_000, false, (false, false)),
        ] {
            let garbage =
                Garbage { bytes: mebibytes << 20, among_bytes: 32_000 << 20, needs_bytes: 0 };
            let age = Duration::from_secs(seconds);
            let found = (is_worth_it(garbage, age), is_urgent(garbage, age, is_growing));
            assert_eq!(found, expected, "{mebibytes} MiB after {seconds} s");
        }
    }
}
