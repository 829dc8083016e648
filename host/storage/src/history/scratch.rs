//! Rebuilds an earlier state of some slots in a *scratch database*: links to a point's files, with the journal
//! replayed over them. It compacts nothing, so it adds only the replayed rows to the disk.

use std::{
    collections::BTreeMap,
    mem,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use raft_kv_topology::SlotRange;
use rocksdb::{DB, WriteBatch, WriteOptions};

use super::{
    changes::{self, Change},
    marks::no_longer_kept,
    points::remove_folder,
    reader::JournalReader,
    records::RecordKind,
};
use crate::{Storage, StorageError, StorageOptions, copy_database, keys, write_buffer::push_to};

const MEMTABLE_BYTES: usize = 32 << 20;
const CACHE_BYTES: usize = 8 << 20;
const OPEN_FILES: i32 = 64;
const BATCH_BYTES: usize = 1 << 20;

/// The handle of one scratch database. Its folder is removed once the handle and the database are dropped.
#[derive(Debug, Default)]
pub struct Rebuild {
    percent: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Rebuild {
    /// The part of the journal that is replayed.
    pub fn percent(&self) -> u64 {
        self.percent.load(Relaxed)
    }

    /// Ends the replay.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Whether the database has to be dropped: by [`Rebuild::cancel`], for a purge, or for lack of room.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }
}

impl Storage {
    /// The state at a mark's offset, for `offsets` that begin with its point. Only `slots` and the replicas' records
    /// and apply states are of that state: read nothing else. This may take long.
    pub fn rebuild(
        &self,
        offsets: Range<u64>,
        slots: SlotRange,
        rebuild: &Arc<Rebuild>,
    ) -> Result<Storage, StorageError> {
        let history = &self.history;
        let mut points = history.points()?;
        let checkpoint = points.get(offsets.start).ok_or_else(no_longer_kept)?.database();
        let journal = JournalReader::open(&points, offsets)?;
        let folder = points.add_scratch(rebuild);
        history.status.lock().has_scratches = true;
        let linked = copy_database(&checkpoint, &folder).map_err(|error| history.error(error));
        drop(points);
        let rebuilt = linked.and_then(|()| {
            let mut scratch = self.open_scratch(&folder)?;
            scratch.rebuild = Some(Arc::clone(rebuild));
            scratch.replay(journal, slots, rebuild)?;
            Ok(scratch)
        });
        rebuilt.inspect_err(|_| _ = remove_folder(&folder))
    }

    fn open_scratch(&self, folder: &Path) -> Result<Storage, StorageError> {
        let settings = StorageOptions {
            memtable_bytes: self.settings.memtable_bytes.min(MEMTABLE_BYTES),
            block_cache_bytes: self.settings.block_cache_bytes.min(CACHE_BYTES),
            background_jobs: 2,
            ..self.settings
        };
        let mut options = settings.for_rocksdb();
        options.create_if_missing(false);
        options.set_disable_auto_compactions(true);
        options.set_max_open_files(OPEN_FILES);
        Self::opened(DB::open(&options, folder), folder, options, settings)
    }

    fn replay(
        &self,
        mut journal: JournalReader,
        slots: SlotRange,
        rebuild: &Rebuild,
    ) -> Result<(), StorageError> {
        let ([low, high], all_bytes) = (keys::range_bounds(slots), journal.bytes_left().max(1));
        let (low, high, mut options) = (&low[..], &high[..], WriteOptions::default());
        options.disable_wal(true);
        // Every write has an apply state, and only each group's last one matters.
        let (mut batch, mut of_replicas) =
            (WriteBatch::default(), BTreeMap::<Vec<u8>, Option<Vec<u8>>>::new());
        while let Some(record) = journal.read()? {
            let writes = record.of_kind(RecordKind::Writes).unwrap_or_default();
            changes::decode(writes, |change| match change {
                Change::Row(key, value) if low <= key && key < high => {
                    push_to(&mut batch, key, value)
                }
                Change::Row(key, value) if keys::describes_replica(key) => {
                    of_replicas.insert(key.to_vec(), value.map(<[u8]>::to_vec));
                }
                Change::Range(start, end) if start.max(low) < end.min(high) => {
                    batch.delete_range(start.max(low), end.min(high));
                }
                Change::Row(..) | Change::Range(..) => {}
            })?;
            if rebuild.is_cancelled() {
                let reason = "the rebuild was ended by a purge, its client, or a lack of room";
                return Err(StorageError::History(reason.to_owned()));
            }
            if batch.size_in_bytes() >= BATCH_BYTES {
                self.db.write_opt(mem::take(&mut batch), &options)?;
            }
            rebuild.percent.store(100 - 100 * journal.bytes_left() / all_bytes, Relaxed);
        }
        for (key, value) in &of_replicas {
            push_to(&mut batch, key, value.as_deref());
        }
        self.db.write_opt(batch, &options)?;
        // This frees the memtables.
        self.flush()
    }
}
