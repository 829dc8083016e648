//! Exports a shard's state from a snapshot to SST files, and ingests them into another database.
//!
//! The files cover disjoint key ranges of the shard's slots. Each has a range deletion for its
//! range, so ingestion replaces the previous data. The group's record is ingested atomically with
//! them.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use raft_kv_common::folders::file_in;
use raft_kv_topology::{ApplyState, ShardRecord, SlotRange, meta::MetaState};
use raft_lite::{GroupId, ReplicaId};
use rocksdb::{IngestExternalFileOptions, SstFileWriter};

use super::{
    db::{Storage, StorageError},
    garbage::Deletes,
    iterator::bounded,
    keys,
    overlay::ScanBounds,
    row_cache::Reach,
    view::OwnedSnapshot,
};

/// The target file size, in bytes of rows.
const FILE_BYTES: u64 = 32 << 20;

/// A file with a part of a shard's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedFile {
    /// Its name within its folder.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// The replica that an ingestion installs.
pub struct Arrival<'a> {
    pub record: &'a ShardRecord,
    pub state: &'a ApplyState,
    /// The meta state, if this is a meta replica.
    pub meta: Option<&'a MetaState>,
    /// Replicas to tombstone, because their shards were merged into this one.
    pub buried: &'a [(GroupId, ReplicaId)],
}

impl OwnedSnapshot {
    /// Exports all rows of these slots to files in `folder`. `has_room` is checked before each
    /// file.
    pub fn export(
        self: Arc<Self>,
        ranges: &[SlotRange],
        folder: &Path,
        has_room: &dyn Fn() -> io::Result<()>,
    ) -> Result<Vec<ExportedFile>, StorageError> {
        let mut files = Vec::new();
        for range in ranges {
            let bounds = ScanBounds::whole_range(*range);
            let [low, high] = keys::range_bounds(*range);
            let mut options = bounded([low, high]);
            options.fill_cache(false);
            let mut rows = self.iterate(&bounds, options);
            let mut start = low.to_vec();
            let mut is_done = false;
            while !is_done {
                let name = format!("{:06}.sst", files.len());
                let path = folder.join(&name);
                has_room().map_err(|source| file_error(&path, source))?;
                let mut writer = SstFileWriter::create(&self.storage().options);
                writer.open(&path)?;
                let mut written = 0;
                let mut end = high.to_vec();
                is_done = true;
                while let Some((key, value)) = rows.row()? {
                    if written >= FILE_BYTES {
                        end = key.to_vec();
                        is_done = false;
                        break;
                    }
                    writer.put(key, value)?;
                    written += (key.len() + value.len()) as u64;
                    rows.advance();
                }
                writer.delete_range(&start, &end)?;
                writer.finish()?;
                let bytes = path.metadata().map_err(|source| file_error(&path, source))?.len();
                files.push(ExportedFile { name, bytes });
                start = end;
            }
        }
        Ok(files)
    }
}

impl Storage {
    /// Ingests and consumes exported files, records their replica, and removes the replicas that it
    /// absorbed. The change is atomic, and durable on return.
    pub fn ingest(
        &self,
        folder: &Path,
        files: &[String],
        arrival: &Arrival<'_>,
    ) -> Result<(), StorageError> {
        let Arrival { record, state, meta, buried } = arrival;
        let mut paths = paths_in(folder, files)?;
        let mut rows = BTreeMap::new();
        rows.insert(keys::applied_key(record.group).to_vec(), Some(state.encode().to_vec()));
        rows.insert(keys::record_key(record.group).to_vec(), Some(record.encode()));
        if let Some(meta) = meta {
            rows.extend(
                meta.rows().into_iter().map(|(key, row)| (keys::meta_key(&key), Some(row))),
            );
        }
        for (group, replica) in *buried {
            rows.insert(keys::applied_key(*group).to_vec(), None);
            rows.insert(keys::record_key(*group).to_vec(), None);
            rows.insert(
                keys::tombstone_key(*group).to_vec(),
                Some(replica.0.to_le_bytes().to_vec()),
            );
        }
        let path = folder.join("record.sst");
        let mut writer = SstFileWriter::create(&self.options);
        writer.open(&path)?;
        for (key, value) in rows {
            match value {
                Some(value) => writer.put(key, value)?,
                None => writer.delete(key)?,
            }
        }
        if meta.is_some() {
            // This removes the earlier rows, and none in its own file.
            let [low, high] = keys::meta_bounds();
            writer.delete_range(low, high)?;
        }
        writer.finish()?;
        paths.push(path);
        for path in &paths {
            let synced = File::open(path).and_then(|file| file.sync_all());
            synced.map_err(|source| file_error(path, source))?;
        }
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        options.set_snapshot_consistency(true);
        options.set_allow_global_seqno(true);
        options.set_allow_blocking_flush(true);
        // RocksDB stops the writes of all shards for its own flush, so little must be left for that.
        if self.unflushed_bytes() >= self.settings.memtable_bytes as u64 / 4 {
            self.flush()?;
        }
        // Buffered rows are older than the files, and would hide their rows.
        self.spill()?;
        let mut replaced = Deletes::default();
        for [low, high] in record.slots.iter().copied().map(keys::range_bounds) {
            replaced.add_range(&low, &high);
        }
        let replaced = self.measure(&replaced);
        let ingest = || self.db.ingest_external_file_opts(&options, paths);
        self.indexes.bypass(&record.slots, || self.rows.change(Reach::Everything, ingest))?;
        self.history.note_replaced(&record.slots);
        self.note_deleted(replaced);
        record.slots.iter().for_each(|range| self.shares.lock().note_replaced(*range));
        Ok(())
    }
}

/// The paths of a snapshot's files, whose names another node has chosen.
fn paths_in(folder: &Path, names: &[String]) -> Result<Vec<PathBuf>, StorageError> {
    let refusal = |name: &String| {
        let source = io::Error::other("a snapshot's file cannot have this name");
        StorageError::File { path: format!("{name:?}"), source }
    };
    names.iter().map(|name| file_in(folder, name).ok_or_else(|| refusal(name))).collect()
}

fn file_error(path: &Path, source: io::Error) -> StorageError {
    StorageError::File { path: path.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use std::{fs, ops::ControlFlow};

    use raft_lite::{Epoch, Membership};

    use super::*;
    use crate::{ReadView, ShardDescriptor, Slot, StorageOptions, WriteSet, data_key};

    const RANGE: SlotRange = SlotRange { start: Slot(2), end: Slot(5) };

    fn open(folder: &Path) -> Arc<Storage> {
        Arc::new(Storage::open(&folder.join("state"), StorageOptions::default()).unwrap())
    }

    fn put(storage: &Storage, slot: u32, key: &str, value: &str) {
        let mut writes = WriteSet::new();
        writes.put(&data_key(Slot(slot), key.as_bytes()), value.as_bytes());
        storage.write(writes).unwrap();
    }

    fn rows(storage: &Arc<Storage>, slot: u32) -> Vec<String> {
        let mut rows = Vec::new();
        let bounds = ScanBounds::whole_slot(Slot(slot));
        ReadView::Latest(Arc::clone(storage))
            .scan(&bounds, &mut |_, value| {
                rows.push(String::from_utf8(value.to_vec()).unwrap());
                ControlFlow::Continue(())
            })
            .unwrap();
        rows
    }

    #[test]
    fn what_is_taken_in_replaces_what_was_there_and_nothing_else() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let source = open(from.path());
        put(&source, 2, "a", "new");
        put(&source, 4, "z", "last");
        put(&source, 5, "a", "not exported");
        let files = Arc::new(OwnedSnapshot::new(Arc::clone(&source)));
        let full = || -> io::Result<()> { Err(io::Error::other("full")) };
        let refused = Arc::clone(&files).export(&[RANGE], from.path(), &full);
        assert!(refused.unwrap_err().to_string().contains("full"));
        let files = files.export(&[RANGE], from.path(), &|| Ok(())).unwrap();
        put(&source, 2, "later", "x");

        let target = open(to.path());
        put(&target, 1, "a", "stays");
        put(&target, 2, "b", "goes");
        put(&target, 3, "b", "goes");
        put(&target, 5, "a", "stays");
        for file in &files {
            fs::copy(from.path().join(&file.name), to.path().join(&file.name)).unwrap();
        }
        let shard = ShardDescriptor {
            group: GroupId(3),
            name: "shard_2".into(),
            epoch: Epoch(4),
            slots: vec![RANGE],
            membership: Membership { next_replica: ReplicaId(10), ..Membership::default() },
            plugin: [1; 32],
            ..ShardDescriptor::default()
        };
        let mut record = shard.into_record(ReplicaId(9));
        record.local.applied_by_snapshot = true;
        let names: Vec<String> = files.into_iter().map(|file| file.name).collect();
        let state = ApplyState::INITIAL;
        let arrival = Arrival { record: &record, state: &state, meta: None, buried: &[] };
        target.ingest(to.path(), &names, &arrival).unwrap();
        let after = |target: &Arc<Storage>| {
            assert_eq!(rows(target, 1), ["stays"]);
            assert_eq!(rows(target, 2), ["new"]);
            assert_eq!(rows(target, 3), Vec::<String>::new());
            assert_eq!(rows(target, 4), ["last"]);
            assert_eq!(rows(target, 5), ["stays"]);
            assert_eq!(target.records().unwrap(), std::slice::from_ref(&record));
        };
        after(&target);
        drop(target);
        // There is no write-ahead log, so reopening shows that the ingestion was durable.
        after(&open(to.path()));
    }

    #[test]
    fn a_file_outside_the_snapshots_folder_is_not_ingested() {
        let parent = tempfile::tempdir().unwrap();
        let (storage, folder) = (open(parent.path()), parent.path().join("snapshot"));
        fs::create_dir(&folder).unwrap();
        let snapshot = Arc::new(OwnedSnapshot::new(Arc::clone(&storage)));
        let name = snapshot.export(&[RANGE], parent.path(), &|| Ok(())).unwrap().remove(0).name;
        let outside = parent.path().join(&name);
        let record = ShardDescriptor::default().into_record(ReplicaId(1));
        let state = ApplyState::INITIAL;
        let arrival = Arrival { record: &record, state: &state, meta: None, buried: &[] };
        for name in [format!("../{name}"), outside.display().to_string(), String::new()] {
            let refused = storage.ingest(&folder, &[name], &arrival).unwrap_err().to_string();
            assert!(refused.contains("cannot have this name"), "{refused}");
        }
        assert!(outside.exists() && storage.records().unwrap().is_empty());
    }

    #[test]
    fn a_wipe_leaves_the_deletion_of_files_to_another_thread() {
        let folder = tempfile::tempdir().unwrap();
        let storage = open(folder.path());
        put(&storage, 3, "a", "x");
        storage.flush().unwrap();
        storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        storage.wipe(&[RANGE]).unwrap();
        drop(storage);
        // Each line of RocksDB's log begins with the time and the thread.
        let log = fs::read_to_string(folder.path().join("state/LOG")).unwrap();
        let thread_of = |text| log.lines().find(|line| line.contains(text))?.split(' ').nth(1);
        assert_ne!(thread_of("table_file_deletion").unwrap(), thread_of("DB SUMMARY").unwrap());
    }

    #[test]
    fn wiped_slots_are_empty_and_others_are_not() {
        let folder = tempfile::tempdir().unwrap();
        let storage = open(folder.path());
        (1..7).for_each(|slot| put(&storage, slot, "a", "x"));
        storage.flush().unwrap();
        storage.wipe(&[RANGE]).unwrap();
        let left: Vec<usize> = (1..7).map(|slot| rows(&storage, slot).len()).collect();
        assert_eq!(left, [1, 0, 0, 0, 1, 1]);
    }
}
