//! Counts the large values of the slots whose shares are stale, a part at a time.

use std::{
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::files::write_durably;
use raft_kv_topology::{Slot, SlotRange};

use super::shares::{Share, Shares};
use crate::{ByteCount, OwnedSnapshot, Storage, StorageError, garbage::Deleted, keys};

/// The file of the shares, in the database's folder.
const FILE: &str = "SHARES";
/// Changed shares are saved this often.
const SAVE_EVERY: Duration = Duration::from_secs(30);

/// The progress of the census.
#[derive(Debug, Default)]
pub struct Census {
    /// The slot that is being counted, and its share when that began.
    current: Option<(Slot, Share, ByteCount)>,
    /// Slots take turns, so that a busy one does not keep the others waiting.
    next: Slot,
    saved: Option<Instant>,
}

impl Storage {
    /// Loads the shares, and resumes the threshold that was chosen last.
    pub(crate) fn load_shares(&self) -> Result<(), StorageError> {
        let file = fs::read(self.db.path().join(FILE)).unwrap_or_default();
        let sequence = self.db.latest_sequence_number();
        let shares =
            Shares::at_start(&file, sequence, self.settings.blob_bytes, self.has_blob_files());
        let chosen = shares.chosen;
        *self.shares.lock() = shares;
        chosen.map_or(Ok(()), |bytes| self.set_blob_bytes(bytes))
    }

    /// Whether the database has large values to look after, or had some. This never waits for the disk.
    pub fn has_large_values(&self) -> bool {
        let has_shares = self.shares.lock().large_bytes() > 0;
        has_shares || self.has_blob_files()
    }

    /// Whether the sizes of some slots wait for the census.
    pub fn needs_census(&self) -> bool {
        self.shares.lock().is_stale()
    }

    /// Continues the census for about `time`. Overwritten values that no compaction has found yet
    /// become [garbage](Self::garbage). First it changes the [threshold](Self::blob_bytes), if that is due.
    pub fn take_census(
        self: &Arc<Self>,
        census: &mut Census,
        time: Duration,
    ) -> Result<(), StorageError> {
        if self.choose_blob_bytes()? {
            // That count has sorted its rows by the old threshold.
            census.current = None;
        }
        let (began, mut gone) = (Instant::now(), Deleted::default());
        while let Some(left) = time.checked_sub(began.elapsed()) {
            let Some((slot, before, mut count)) = self.slot_to_count(census) else { break };
            let range = SlotRange { start: slot, end: Slot(slot.0 + 1) };
            census.next = range.end;
            let snapshot = OwnedSnapshot::new(Arc::clone(self));
            // A damaged slot keeps its share, and must not hold up the others.
            let kept = Share::counted(before.large, before.small.unwrap_or(0));
            let total = count.advance(&snapshot, &[range], left);
            if total.inspect_err(|_| self.shares.lock().end_count(slot, before, kept))?.is_none() {
                census.current = Some((slot, before, count));
                break;
            }
            let (large, small) = count.stored_bytes();
            self.shares.lock().end_count(slot, before, Share::counted(large, small));
            let [key, _] = keys::slot_bounds(slot);
            gone.add(before.large.saturating_sub(large), &key, &key);
        }
        let counted = self.shares.lock().large_bytes();
        self.note_deleted(gone.at_most(self.live_blob_bytes().saturating_sub(counted)));
        let is_due = census.saved.is_none_or(|saved| saved.elapsed() >= SAVE_EVERY);
        if is_due && self.shares.lock().is_unsaved {
            census.saved = Some(Instant::now());
            self.save_shares();
        }
        Ok(())
    }

    fn slot_to_count(&self, census: &mut Census) -> Option<(Slot, Share, ByteCount)> {
        census.current.take().or_else(|| {
            let mut shares = self.shares.lock();
            let slot = shares.next_stale(census.next)?;
            Some((slot, shares.begin_count(slot), ByteCount::default()))
        })
    }

    /// Writes the shares to their file, if there are or were any.
    pub(crate) fn save_shares(&self) {
        let mut shares = self.shares.lock();
        if std::mem::take(&mut shares.is_unsaved) || shares.large_bytes() > 0 {
            let bytes = shares.encode(self.db.latest_sequence_number());
            drop(shares);
            let path = self.db.path().join(FILE);
            // Without the file, the next start counts everything.
            if write_durably(&path, &bytes).is_err() {
                _ = fs::remove_file(path);
                self.shares.lock().is_unsaved = true;
            }
        }
    }
}
