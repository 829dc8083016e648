//! Detects a data folder that is a copy of the one its node last wrote.
//!
//! A folder restored from a backup lacks votes and acknowledged entries. A marker file stores its
//! own creation time, so any copy of it was created later than it says. The node recreates the file
//! every second, so a backup written over the existing files also brings an earlier time. Only the
//! creation time is used: not all file systems keep inode numbers stable, and `chown` changes other
//! timestamps. Nothing is detected on a file system without creation times.
//!
//! This cannot detect a whole-disk image, or an original that replaces its copy again. Other nodes
//! may notice those (`network/memory.rs`).

use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use raft_kv_common::beat::next_beat;
use raft_kv_storage::{draft_of, node_number};

use super::{NodeConfig, NodeError, addresses, alone, copies, identity::DataFolder, stored_copy};
use crate::ingress::Listener;

const FILE: &str = "origin";
/// The operator's statement that this copy is the newest. Unlike `--folder-moved`, it ends with one start.
const MOVED_FILE: &str = "folder-moved";
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Checks whether the folder is safe to use. If not, the node rejoins as if it had lost its data, or
/// continues as a new cluster if it was the only node.
pub(super) async fn check(
    config: &NodeConfig,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let path = &config.data_dir;
    let shown = path.display();
    let is_declared = is_declared(config);
    if is_declared {
        folder.trust();
    }
    alone::check(folder)?;
    let doubts = doubts(path, folder).filter(|_| !is_declared);
    if let Some(reason) = doubts.as_ref().filter(|_| is_alone(config, folder)) {
        if has_lost_state(path, folder) {
            return Err(NodeError::Refused(format!(
                "the data folder {shown} {reason}, and there is no other node: put its folder \
                 `state` back, or start with an empty data folder and restore a backup"
            )));
        }
        return alone::renew(config, folder, listener).await;
    }
    if is_copy(path) {
        copies::place(config, folder)?;
    }
    if let Some(reason) = doubts {
        folder.doubt(&reason)?;
    }
    if let Some(doubted) = folder.identity().and_then(|identity| identity.doubted.as_ref()) {
        let reason = &doubted.reason;
        let advice = "if it was moved on purpose while the node was stopped, create an empty file \
                      folder-moved in it and start again; if the newer folders of a majority are \
                      lost, run `raft-kv recover`";
        let (copy, number) = (stored_copy(path), node_number(&config.node_id));
        if let Some(shard) = copy.as_ref().and_then(|copy| copy.only_on(number).next()) {
            let shard = &shard.name;
            return Err(NodeError::Config(format!(
                "the data folder {shown} {reason}, but no other node had shard {shard} when it was \
                 written: {advice}; if others have the shard by now, start with an empty folder and \
                 --join one of them"
            )));
        }
        tracing::warn!("the data folder {shown} {reason}, and is not used as it is; {advice}");
    }
    Ok(())
}

/// Whether the operator says that the folder is the newest.
fn is_declared(config: &NodeConfig) -> bool {
    let shown = config.data_dir.display();
    let has_file = config.data_dir.join(MOVED_FILE).exists();
    if config.folder_moved {
        tracing::warn!(
            "--folder-moved is set, so {shown} is used even if it is an old backup: remove the \
             option before the next start. An empty file {MOVED_FILE} in the folder has the same \
             effect for one start only"
        );
    } else if has_file {
        tracing::info!("the data folder {shown} has the file {MOVED_FILE}, and is used as it is");
    }
    config.folder_moved || has_file
}

/// The reason to suspect that the folder is stale, if any.
pub(super) fn doubts(path: &Path, folder: &DataFolder) -> Option<String> {
    folder.identity()?;
    if has_lost_state(path, folder) {
        return Some("lacks the state of its shards".to_owned());
    }
    is_copy(path).then(|| "is a copy".to_owned())
}

fn has_lost_state(path: &Path, folder: &DataFolder) -> bool {
    // An inaccessible database is not lost: opening it reports the real error.
    let is_missing = matches!(path.join("state").join("CURRENT").try_exists(), Ok(false));
    is_missing && folder.identity().is_some_and(|identity| identity.has_begun)
}

/// Whether this is the cluster's only node, and neither another node nor `--join` contradicts that.
fn is_alone(config: &NodeConfig, folder: &DataFolder) -> bool {
    let identity = folder.identity().filter(|identity| identity.doubted.is_none());
    let nodes = identity.map(|identity| addresses::recorded(config, identity));
    config.join.through.is_none() && nodes.is_some_and(|nodes| nodes.keys().eq([&config.node_id]))
}

/// A file's creation time in Unix nanoseconds; 0 if the file system has none.
fn made_at(metadata: &Metadata) -> u64 {
    let made = metadata.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
    made.and_then(|made| u64::try_from(made.as_nanos()).ok()).unwrap_or(0)
}

pub(super) fn is_copy(folder: &Path) -> bool {
    let file = folder.join(FILE);
    let made = fs::metadata(&file).map_or(0, |metadata| made_at(&metadata));
    // Only a later time counts: a file system may round the time when it persists it.
    said_by(&file).is_some_and(|said| made > said)
}

/// The time in the file, if it has one.
fn said_by(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok().filter(|said| *said != 0)
}

/// Writes the marker file, which makes this folder the node's current one.
pub(super) fn mark(folder: &Path) -> io::Result<()> {
    stamp(folder)?;
    remove(&folder.join(MOVED_FILE))?;
    File::open(folder)?.sync_all()
}

fn stamp(folder: &Path) -> io::Result<()> {
    let file = folder.join(FILE);
    let made = write(&file, None)?;
    // Some file systems report the modification time as the creation time.
    if made_at(&fs::metadata(&file)?) != made {
        write(&file, Some(0))?;
    }
    Ok(())
}

/// Renews the file for as long as the node runs.
pub(super) async fn keep_renewing(folder: PathBuf) {
    let mut has_failed = false;
    loop {
        next_beat(RENEW_EVERY).await;
        let renewing = folder.clone();
        let Ok(renewed) = tokio::task::spawn_blocking(move || renew(&renewing)).await else {
            return;
        };
        if let (Err(error), false) = (&renewed, has_failed) {
            tracing::warn!("cannot renew {}: {error}", folder.join(FILE).display());
        }
        has_failed = renewed.is_err();
    }
}

/// Leaves the marker alone if it holds no time, or if a copy has overwritten it.
fn renew(folder: &Path) -> io::Result<()> {
    match said_by(&folder.join(FILE)).is_some() && !is_copy(folder) {
        true => stamp(folder),
        false => Ok(()),
    }
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn write(file: &Path, says: Option<u64>) -> io::Result<u64> {
    let draft = draft_of(file);
    remove(&draft)?;
    let mut drafted = File::create(&draft)?;
    let made = says.unwrap_or(made_at(&drafted.metadata()?));
    writeln!(drafted, "{made}")?;
    drafted.sync_all()?;
    fs::rename(&draft, file)?;
    Ok(made)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_told_from_the_folder_itself() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_copy(folder.path()), "a new one is none");
        mark(folder.path()).unwrap();
        let file = folder.path().join(FILE);
        if fs::read_to_string(&file).unwrap().trim() == "0" {
            // This file system keeps no times.
            return;
        }
        assert!(!is_copy(folder.path()));
        let renamed = folder.path().join("renamed");
        fs::rename(&file, &renamed).unwrap();
        fs::rename(&renamed, &file).unwrap();
        assert!(!is_copy(folder.path()), "a folder may be renamed");

        let copy = tempfile::tempdir().unwrap();
        let (copied, original) = (copy.path().join(FILE), fs::metadata(&file).unwrap());
        // The clock of a file system ticks every few milliseconds.
        while fs::metadata(&copied).map_or(0, |found| made_at(&found)) <= made_at(&original) {
            let _ = fs::remove_file(&copied);
            fs::copy(&file, &copied).unwrap();
        }
        renew(copy.path()).unwrap();
        assert!(is_copy(copy.path()));
        mark(copy.path()).unwrap();
        assert!(!is_copy(copy.path()));
    }
}
