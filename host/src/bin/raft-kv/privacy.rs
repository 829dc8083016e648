//! Keeps the files that this program creates from other users of the machine.
//!
//! RocksDB and the Raft log create files with the usual modes, so the process's umask does it. A
//! folder that others could read before stays readable to them, since a backup job may rely on that.

use std::{os::unix::fs::MetadataExt, path::Path};

use rustix::{fs::Mode, process::umask};

/// Lets only the owner use new files.
pub fn for_owner() {
    restrict(Mode::RWXG | Mode::RWXO);
}

/// Lets new files be read only by those who can read the folder's identity, or by the owner alone if
/// the folder has none yet. Returns a warning if every user can read the data.
pub fn as_in(folder: &Path) -> Option<String> {
    let mode_of = |path: &Path| {
        path.metadata().map_or(Mode::empty(), |found| Mode::from_raw_mode(found.mode()))
    };
    let identity = mode_of(&folder.join("identity.json"));
    for (reads, class) in [(Mode::RGRP, Mode::RWXG), (Mode::ROTH, Mode::RWXO)] {
        if !identity.contains(reads) {
            restrict(class);
        }
    }
    (identity.contains(Mode::ROTH) && mode_of(folder).contains(Mode::XOTH)).then(|| {
        let folder = folder.display();
        format!("other users can read the data folder {folder}: run `chmod -R go= {folder}`")
    })
}

fn restrict(denied: Mode) {
    umask(umask(Mode::RWXG | Mode::RWXO) | denied);
}
