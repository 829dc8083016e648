//! A keyspace's folder in `restores/`, which is named after its id.
//!
//! ```text
//! restore.json        the record of the last restore
//! work/               the moment, until the restore is over
//! saved-TIME/state    the state that the restore of that time has replaced; `state.2` after a second attempt
//! ```

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use raft_kv_backup::read_manifest;
use raft_kv_common::files::{create_folder_durably, entries_of, write_durably};
use serde::{Deserialize, Serialize};

const FILE: &str = "restore.json";
const WORK: &str = "work";

/// The state that a keyspace goes back to. It also identifies a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) unix_ms: u64,
    /// The time of a moment's preview. Without it, the target is the saved state.
    pub(crate) previewed_unix_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// It runs, or can be finished.
    #[default]
    Begun,
    /// The cluster has another restore of the keyspace, which may rely on this one's saved state.
    Superseded,
    Done,
    Failed,
}

/// The last restore of a keyspace on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) keyspace: String,
    pub(super) target: Target,
    pub(super) phase: Phase,
    pub(super) error: Option<String>,
    pub(super) begun_unix_ms: u64,
    /// The highest generation of the keyspace's shards at that time. It changes once their rows are cleared.
    pub(super) generation: u64,
    /// The cluster's number of purges at that time.
    pub(super) purges: u64,
    /// The id of the target's backup, once that was looked up.
    pub(super) backup: Option<u64>,
    /// Until this restore is over, it is that of an earlier one.
    pub(super) saved: Option<Saved>,
}

/// The backup of a state that a restore has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    /// Relative to the keyspace's folder.
    pub(super) folder: PathBuf,
    pub(super) unix_ms: u64,
    /// The bytes of its rows, which an undo writes to the database.
    pub(super) bytes: u64,
    /// When its restore ended.
    pub(super) kept_from_ms: u64,
    /// The next purge removes it.
    pub(super) purges: u64,
}

/// The records by their keyspaces' ids. A folder without a readable one counts as that of an unfinished restore,
/// since it may have the only copy of a keyspace's rows.
pub(super) fn load_all(folder: &Path) -> BTreeMap<u64, Record> {
    let load = |path: PathBuf| {
        let id: u64 = path.file_name()?.to_str()?.parse().ok()?;
        let bytes = fs::read(path.join(FILE)).unwrap_or_default();
        Some((id, serde_json::from_slice::<Record>(&bytes).unwrap_or_default()))
    };
    entries_of(folder).unwrap_or_default().into_iter().filter_map(load).collect()
}

pub(super) fn work_in(folder: &Path) -> PathBuf {
    folder.join(WORK)
}

/// In these methods, `folder` is the keyspace's. They block.
impl Record {
    pub(super) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Done | Phase::Failed)
    }

    /// The saved state, if that is the target.
    pub(super) fn saved_target(&self) -> Option<&Saved> {
        self.saved.as_ref().filter(|_| self.target.previewed_unix_ms.is_none())
    }

    /// The folder of [`Self::saved_target`].
    pub(super) fn source_in(&self, folder: &Path) -> Option<PathBuf> {
        Some(folder.join(&self.saved_target()?.folder))
    }

    fn attempts_in(&self, folder: &Path) -> PathBuf {
        folder.join(format!("saved-{}", self.begun_unix_ms))
    }

    /// Stores the record before an attempt, and gives the folder for the present state.
    pub(super) fn prepare(&self, folder: &Path) -> io::Result<PathBuf> {
        let attempts = self.attempts_in(folder);
        create_folder_durably(&work_in(folder))?;
        create_folder_durably(&attempts)?;
        self.store(folder)?;
        Ok(attempts.join("state"))
    }

    /// The id of the target's backup, if that is complete.
    pub(super) fn find_backup(&self, folder: &Path) -> Option<u64> {
        let moment = || entries_of(&work_in(folder)).ok()?.pop();
        let source = self.source_in(folder).or_else(moment)?;
        read_manifest(&source).ok().map(|manifest| manifest.id.0)
    }

    /// The last complete backup that this restore has taken of the state before.
    pub(super) fn find_saved(&self, folder: &Path, now_ms: u64) -> io::Result<Option<Saved>> {
        let attempts = self.attempts_in(folder);
        let mut complete = Vec::new();
        for path in if attempts.try_exists()? { entries_of(&attempts)? } else { Vec::new() } {
            let (unix_ms, bytes) = match read_manifest(&path) {
                Ok(manifest) => (manifest.created_unix_ms, manifest.totals.bytes),
                // A passing fault of the disk must not cost the saved state.
                Err(raft_kv_backup::Error::File { source, .. })
                    if source.kind() != io::ErrorKind::NotFound =>
                {
                    return Err(source);
                }
                Err(_) => continue,
            };
            let folder = path.strip_prefix(folder).map_err(io::Error::other)?.to_owned();
            complete.push(Saved {
                folder,
                unix_ms,
                bytes,
                kept_from_ms: now_ms,
                purges: self.purges,
            });
        }
        Ok(complete.into_iter().max_by_key(|saved| saved.unix_ms))
    }

    /// Once the restore is over, all backups but the saved state are removed first. So a record never claims that
    /// rows are gone which are still there.
    pub(super) fn store(&self, folder: &Path) -> io::Result<()> {
        if self.is_over() {
            create_folder_durably(folder)?;
            let kept = self.saved.as_ref().map(|saved| folder.join(&saved.folder));
            remove_folders(folder, kept.as_deref())?;
        }
        write_durably(&folder.join(FILE), &serde_json::to_vec(self)?)
    }
}

/// Removes the folders below one, except for `kept` and those that lead to it.
fn remove_folders(folder: &Path, kept: Option<&Path>) -> io::Result<()> {
    for path in entries_of(folder)?.into_iter().filter(|path| path.is_dir()) {
        match kept.filter(|kept| kept.starts_with(&path)) {
            None => fs::remove_dir_all(&path)?,
            Some(kept) if kept != path => remove_folders(&path, Some(kept))?,
            Some(_) => {}
        }
    }
    Ok(())
}
