//! Keeps the files of this program from other users of the machine.
//!
//! RocksDB and the Raft log create files with the usual modes, so the process's umask does it. A folder's
//! group keeps the access that it has, since a backup job may rely on that.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raft_kv_common::files::entries_of;
use rustix::{
    fs::{Mode, chmod},
    process::umask,
};

const IDENTITY: &str = "identity.json";
/// The operator's folder in a data folder. It may be a link to files that others need.
const OPERATORS: &str = "conf.d";

/// Lets only the owner use new files.
pub fn for_owner() {
    restrict(Mode::RWXG | Mode::RWXO);
}

/// Takes all access to a data folder from other users. New files are closed to the group too, unless that
/// can read the folder's identity.
pub fn close(folder: &Path) -> Result<(), String> {
    let identity = folder.join(IDENTITY);
    match mode_of(&identity).is_ok_and(|mode| mode.contains(Mode::RGRP)) {
        true => restrict(Mode::RWXO),
        false => for_owner(),
    }
    // The start reports a folder that is unreadable, or is not a node's.
    let Ok(mut entries) = entries_of(folder) else { return Ok(()) };
    entries.retain(|entry| !entry.ends_with(OPERATORS));
    if !entries.is_empty() && !identity.exists() {
        return Ok(());
    }
    // A link leads to another disk, which has a way in of its own.
    let links = entries.iter().filter(|entry| entry.is_symlink() && entry.is_dir());
    let closed =
        links.map(|link| close_path(link)).fold(close_folder(folder, &entries), Result::and);
    closed.map_err(|(path, error)| {
        let path = path.display();
        format!(
            "other users can read {path}, and this node cannot change its mode ({error}): run \
             `chmod o= {path}` as its owner"
        )
    })
}

type Closed = Result<(), (PathBuf, io::Error)>;

fn close_path(path: &Path) -> Closed {
    match entries_of(path) {
        Ok(entries) => close_folder(path, &entries),
        Err(_) => deny_others(path),
    }
}

/// It is enough to close either the folder or all of its entries: a volume's root often belongs to root.
fn close_folder(folder: &Path, entries: &[PathBuf]) -> Closed {
    let own = deny_others(folder);
    let below = entries.iter().filter(|entry| !entry.is_symlink()).map(|entry| close_path(entry));
    own.or(below.fold(Ok(()), Result::and))
}

fn deny_others(path: &Path) -> Closed {
    let denied = mode_of(path).and_then(|mode| match mode.intersects(Mode::RWXO) {
        true => Ok(chmod(path, mode - Mode::RWXO)?),
        false => Ok(()),
    });
    denied.map_err(|error| (path.to_owned(), error))
}

fn mode_of(path: &Path) -> io::Result<Mode> {
    Ok(Mode::from_raw_mode(fs::metadata(path)?.mode()))
}

fn restrict(denied: Mode) {
    umask(umask(Mode::RWXG | Mode::RWXO) | denied);
}
