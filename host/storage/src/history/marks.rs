//! Stores and reads marks, and the modules that they name. Both go with their point.

use std::{
    fs::{self, File},
    io::{self, BufReader, Seek, SeekFrom},
    ops::ControlFlow,
    path::PathBuf,
};

use raft_kv_common::files::write_durably;
use raft_kv_topology::{KeyspaceId, PluginId};

use super::{
    History, JournalPlace,
    journal::QueuedMark,
    points::{MARKS, MODULES, entries},
    records::{self, RecordKind},
};
use crate::StorageError;

/// A mark to be stored.
pub struct NewMark<'a> {
    pub keyspace: KeyspaceId,
    /// The keyspace's name, by which the marks of a deleted one are found.
    pub name: &'a str,
    pub content: &'a [u8],
    /// Whether its file is synced. Otherwise a power failure may lose it.
    pub is_durable: bool,
}

/// A place among the marks of one name. The default is before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MarkCursor {
    pub point: u64,
    pub keyspace: u64,
    pub offset: u64,
}

impl History {
    /// Queues a mark of the state at `place`. It is stored within a second, or by [`History::settle`].
    pub fn add_mark(&self, place: &JournalPlace, mark: &NewMark<'_>) -> Result<(), StorageError> {
        let name = format!("{}.{}", mark.name, mark.keyspace.0);
        let (file, mut record) = (self.folder_of(place.point)?.join(MARKS).join(name), Vec::new());
        records::append(&mut record, RecordKind::Mark, |out| out.extend_from_slice(mark.content));
        records::seal(&mut record);
        self.journal.add_mark(place, QueuedMark { file, record, is_durable: mark.is_durable });
        Ok(())
    }

    /// Stores the queued marks, and waits for that.
    pub fn settle(&self) {
        self.journal.settle();
    }

    /// Whether no gap has followed a place. Marks that were added for it are then stored or queued.
    pub fn is_unbroken_since(&self, place: &JournalPlace) -> bool {
        self.journal.place().is_some_and(|now| now.gaps == place.gaps)
    }

    /// Offers the stored marks of the keyspaces that had a name, or of one of them, until `each` breaks. Returns
    /// where to go on then. A damaged mark hides the later ones in its file.
    pub fn read_marks(
        &self,
        (name, only): (&str, Option<KeyspaceId>),
        from: MarkCursor,
        each: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<Option<MarkCursor>, StorageError> {
        let (failed, mut buffer) = (|error| self.error(error), Vec::new());
        for (mut cursor, path) in self.files_of(name)? {
            let (own, first) = ((cursor.point, cursor.keyspace), (from.point, from.keyspace));
            if own < first || only.is_some_and(|id| id.0 != cursor.keyspace) {
                continue;
            }
            cursor.offset = if own == first { from.offset } else { 0 };
            let mut file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => BufReader::new(opened.map_err(failed)?),
            };
            file.seek(SeekFrom::Start(cursor.offset)).map_err(failed)?;
            while let Ok(record) = records::read(&mut file, &mut buffer) {
                cursor.offset += record.bytes();
                if record.of_kind(RecordKind::Mark).is_some_and(|mark| each(mark).is_break()) {
                    return Ok(Some(cursor));
                }
            }
        }
        Ok(None)
    }

    /// The files with the marks of a name, in the order of their cursors.
    fn files_of(&self, name: &str) -> Result<Vec<(MarkCursor, PathBuf)>, StorageError> {
        let mut files = Vec::new();
        for point in self.points()?.all() {
            for entry in entries(&point.folder.join(MARKS)).map_err(|error| self.error(error))? {
                let file_name = entry.file_name();
                let id = file_name.to_str().and_then(|it| it.strip_prefix(name)?.strip_prefix('.'));
                if let Some(Ok(keyspace)) = id.map(str::parse) {
                    let cursor = MarkCursor { point: point.begin, keyspace, offset: 0 };
                    files.push((cursor, entry.path()));
                }
            }
        }
        files.sort_by_key(|(cursor, _)| (cursor.point, cursor.keyspace));
        Ok(files)
    }

    /// Keeps a copy of a module with a point, unless that has one.
    pub fn keep_module(
        &self,
        point: u64,
        id: &PluginId,
        read: impl FnOnce() -> io::Result<Vec<u8>>,
    ) -> Result<(), StorageError> {
        let file = self.module_file(point, id)?;
        // Two writers would share one draft.
        let _points = self.points()?;
        if file.exists() {
            return Ok(());
        }
        read().and_then(|module| write_durably(&file, &module)).map_err(|error| self.error(error))
    }

    /// A module that was kept with a point.
    pub fn module(&self, point: u64, id: &PluginId) -> Result<Vec<u8>, StorageError> {
        fs::read(self.module_file(point, id)?).map_err(|error| self.error(error))
    }

    fn module_file(&self, point: u64, id: &PluginId) -> Result<PathBuf, StorageError> {
        let name = id.map(|byte| format!("{byte:02x}")).concat();
        Ok(self.folder_of(point)?.join(MODULES).join(name))
    }

    fn folder_of(&self, point: u64) -> Result<PathBuf, StorageError> {
        let folder = self.points()?.get(point).map(|point| point.folder.clone());
        folder.ok_or_else(no_longer_kept)
    }
}

pub(super) fn no_longer_kept() -> StorageError {
    StorageError::History("its checkpoint is no longer kept".to_owned())
}
