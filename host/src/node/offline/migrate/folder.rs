//! A data folder of format 2, locked and open for reading.

use std::{
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use raft_kv_backup::PartWriter;
use raft_kv_storage::{SlotRange, Storage};
use raft_kv_topology::{MAX_KEYSPACE_SLOTS, meta::FeatureLevel};
use serde::Deserialize;
use tempfile::TempDir;

use super::{super::Logs, OfflineError, refuse};
use crate::node::identity::{self, IDENTITY_FILE, IdentityError, MIGRATED_FORMAT};

#[derive(Deserialize)]
pub(super) struct Identity {
    format: u32,
    pub node_id: String,
    pub cluster_id: String,
    pub slots: u32,
}

pub(super) struct Folder {
    pub path: PathBuf,
    pub identity: Identity,
    pub storage: Storage,
    pub logs: Logs,
    /// Holds the copy of the log, so it is dropped after `logs`.
    _scratch: TempDir,
    _lock: Option<File>,
}

impl Folder {
    /// Opens at least one folder. All are of different nodes of one cluster.
    pub fn open_all(paths: &[PathBuf]) -> Result<Vec<Folder>, OfflineError> {
        let mut folders: Vec<Folder> = Vec::new();
        for path in paths {
            let identity = read_identity(path)?;
            let (shown, Identity { node_id, cluster_id, slots, .. }) = (path.display(), &identity);
            for other in &folders {
                if other.identity.cluster_id != *cluster_id || other.identity.slots != *slots {
                    return refuse(format!(
                        "{other} and {shown} are of different clusters: migrate one at a time"
                    ));
                }
                if other.identity.node_id == *node_id {
                    return refuse(format!(
                        "{other} and {shown} are both of node {node_id}: name only its latest folder"
                    ));
                }
            }
            let lock = identity::hold(path)?;
            let storage = Storage::open_read_only(&path.join("state")).map_err(damage_in(path))?;
            let scratch = tempfile::tempdir().map_err(OfflineError::at(&std::env::temp_dir()))?;
            let logs = Logs::open(path, scratch.path())?;
            folders.push(Folder {
                path: path.clone(),
                identity,
                storage,
                logs,
                _scratch: scratch,
                _lock: lock,
            });
        }
        if folders.is_empty() {
            return refuse("name the data folders of the cluster's nodes".to_owned());
        }
        Ok(folders)
    }

    pub fn copy_rows(&self, slots: &[SlotRange], to: &mut PartWriter) -> Result<(), OfflineError> {
        for slot in slots.iter().flat_map(SlotRange::slots) {
            match self.storage.plugin_rows(slot, |key, value| Ok(to.push(slot.0, key, value)?)) {
                Err(OfflineError::State(error)) => return Err(damage_in(&self.path)(error)),
                copied => copied?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

pub(super) fn damage_in<E: fmt::Display>(folder: &Path) -> impl Fn(E) -> OfflineError {
    move |reason| {
        let advice = "copy the whole folder again, or leave it out if the others are a majority";
        OfflineError::at(folder)(io::Error::other(format!("{reason}; {advice}")))
    }
}

fn read_identity(folder: &Path) -> Result<Identity, OfflineError> {
    let file = folder.join(IDENTITY_FILE);
    let bytes = fs::read(&file).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => OfflineError::no_node(folder),
        _ => OfflineError::at(&file)(error),
    })?;
    let damaged = |reason: String| IdentityError::Damaged { file: file.clone(), reason };
    let json = raft_kv_text::as_utf8(&bytes).map_err(|error| damaged(error.to_string()))?;
    let identity: Identity = serde_json::from_str(json)
        .map_err(|error| damaged(format!("it is not a node's JSON: {error}")))?;
    match identity.format {
        MIGRATED_FORMAT if (1..=MAX_KEYSPACE_SLOTS).contains(&identity.slots) => Ok(identity),
        MIGRATED_FORMAT => {
            Err(damaged(format!("slots has to be from 1 to {MAX_KEYSPACE_SLOTS}")).into())
        }
        found if FeatureLevel::of_stored_format(found).is_some() => refuse(format!(
            "{} has format {found} and needs no migration: start the node on it",
            folder.display()
        )),
        found => Err(IdentityError::Format { folder: folder.to_owned(), found }.into()),
    }
}
