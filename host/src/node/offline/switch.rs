//! Switches a data folder to its recovered state.
//!
//! The new state is built in a scratch folder within `state/`, on the disk of the SST files that it
//! shares. Writing the new identity is the commit point. After it the old state and logs are set
//! aside, and the scratch folder with them; then the new state is moved into place. Opening the
//! data folder repeats both moves until the identity says that they are done.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use raft_kv_common::failpoint;
use raft_kv_service::COPY_FILE;
use raft_kv_storage::write_durably;
use raft_kv_topology::meta::MetaState;

use crate::node::{
    aside::PREFIX,
    format,
    identity::{DataFolder, IDENTITY_FILE, Identity, IdentityError},
    origin,
};

const SCRATCH: &str = "recovering";

/// The folder in which a recovery works. It is removed when this is dropped, unless it was switched to.
pub(super) struct Scratch {
    path: PathBuf,
    is_kept: bool,
}

impl Scratch {
    pub(super) fn create(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join("state").join(SCRATCH);
        fs::create_dir(&path)?;
        Ok(Scratch { path, is_kept: false })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The copy of the database.
    pub(super) fn state(&self) -> PathBuf {
        self.path.join("state")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.is_kept {
            // Opening the data folder tries again.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

impl DataFolder {
    /// Makes the closed database in `scratch` the folder's state, in the cluster of `identity` and `meta`.
    /// Returns where the previous content is.
    pub(super) fn switch_to(
        &mut self,
        mut scratch: Scratch,
        identity: Identity,
        meta: &MetaState,
    ) -> Result<PathBuf, IdentityError> {
        let name = format!("{PREFIX}before-{}", identity.cluster_id);
        let aside = self.path().join(&name);
        prepare(self.path(), &scratch, &aside, meta).map_err(|source| self.error(source))?;
        if let Some(before) = self.identity() {
            format::level_of(self.path())
                .and_then(|level| format::write(&aside.join(IDENTITY_FILE), before, level))
                .map_err(|source| self.error(source))?;
        }
        failpoint::hit_here("recover-prepared");
        // A write that fails may have reached the disk.
        scratch.is_kept = true;
        self.join(Identity { moving_to: Some(name.clone()), arriving: Some(name), ..identity })?;
        failpoint::hit_here("recover-decided");
        self.set_aside()?;
        failpoint::hit_here("recover-set-aside");
        self.finish_recovery()?;
        Ok(aside)
    }

    /// Moves the recovered state into place once the old one is set aside, or removes the scratch folder
    /// of a recovery that was not decided.
    pub(in crate::node) fn finish_recovery(&mut self) -> Result<(), IdentityError> {
        let Some(mut identity) = self.identity().cloned() else { return Ok(()) };
        let Some(aside) = identity.arriving.take() else {
            // It only takes up space; the next recovery reports it if it is in the way.
            let _ = fs::remove_dir_all(self.path().join("state").join(SCRATCH));
            return Ok(());
        };
        arrive(self.path(), &aside).map_err(|source| self.error(source))?;
        failpoint::hit_here("recover-arrived");
        self.join(identity)
    }
}

fn prepare(folder: &Path, scratch: &Scratch, aside: &Path, meta: &MetaState) -> io::Result<()> {
    write_durably(&scratch.path.join(COPY_FILE), &meta.encode())?;
    sync(&folder.join("state"))?;
    fs::create_dir_all(aside)?;
    match fs::read(folder.join(COPY_FILE)) {
        Ok(copy) => write_durably(&aside.join(COPY_FILE), &copy),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn arrive(folder: &Path, aside: &str) -> io::Result<()> {
    let state = folder.join("state");
    // The second path applies if `state/` is a symlink or mount point.
    for moved in [folder.join(aside).join("state"), state.join(aside)] {
        let scratch = moved.join(SCRATCH);
        // The file is removed first, once all else is in place.
        let copy = match fs::read(scratch.join(COPY_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            copy => copy?,
        };
        fs::create_dir_all(&state)?;
        for entry in fs::read_dir(scratch.join("state"))?.collect::<io::Result<Vec<_>>>()? {
            fs::rename(entry.path(), state.join(entry.file_name()))?;
        }
        sync(&state)?;
        write_durably(&folder.join(COPY_FILE), &copy)?;
        fs::remove_file(scratch.join(COPY_FILE))?;
        sync(&scratch)?;
        fs::remove_dir_all(&scratch)?;
    }
    // A folder that was copied to this machine is the new cluster's original.
    origin::mark(folder)
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
