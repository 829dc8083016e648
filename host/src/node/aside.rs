//! Handles a data folder that is not in the state its node last wrote.
//!
//! At first the folder is only *doubted* (marked as suspect): the node joins no group and contacts
//! the cluster as if it had lost its folder. The operator can still trust the folder again, with
//! nothing changed. Once the cluster has recorded that the node restarts empty, the shards' state
//! and logs are moved to a separate folder and no longer used.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use raft_kv_common::files::LOST_AND_FOUND;
use raft_kv_topology::meta::FolderNoted;
use serde::{Deserialize, Serialize};

use super::{
    format,
    identity::{DataFolder, IDENTITY_FILE, Identity, IdentityError},
};

/// The subfolders that are set aside: the shards' state and logs.
const MOVED: [&str; 2] = ["state", "raft"];
/// Name prefix of the set-aside folders.
pub(super) const PREFIX: &str = "set-aside-";
/// Number of recent automatic set-aside folders to keep, besides the first. After repeated doubts,
/// only the first may have data.
const KEPT: usize = 2;

/// A folder's identity before it was doubted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Doubted {
    pub(super) reason: String,
    before: Box<Identity>,
}

impl DataFolder {
    /// Marks the folder as suspect: its data is not used unless the operator trusts it.
    pub(super) fn doubt(&mut self, reason: &str) -> Result<(), IdentityError> {
        let Some(before) = self.identity().filter(|known| known.noted.is_some()).cloned() else {
            return Ok(());
        };
        let mut identity = Identity { noted: None, ..before.clone() };
        // A new folder id makes the cluster treat it as a different folder.
        identity.set_folder(rand::random_range(1..=u64::MAX));
        identity.doubted = Some(Doubted { reason: reason.to_owned(), before: Box::new(before) });
        self.join(identity)
    }

    /// Overrides all doubts: if the node starts, it uses the folder as it is.
    pub(super) fn trust(&mut self) {
        let Some(identity) = self.identity().cloned() else { return };
        let identity = match identity.doubted {
            Some(doubted) => *doubted.before,
            None => identity,
        };
        // A timestamp, not a counter: a trusted older folder must outrank its successors.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let moved = u32::try_from(now).unwrap_or(0).max(identity.moved.saturating_add(1));
        self.assume(Identity { moved, alone: None, ..identity });
    }

    /// Stores the cluster's confirmation that the node restarts empty with this folder.
    pub(super) fn note(&mut self, noted: FolderNoted) -> Result<(), IdentityError> {
        let Some(mut identity) = self.identity().cloned() else { return Ok(()) };
        identity.noted = Some(noted);
        identity.came_back = true;
        identity.has_begun = false;
        if let Some(doubted) = identity.doubted.take() {
            // The timestamp tells the operator when the data was set aside.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let name = format!("{PREFIX}{}", now.as_secs());
            let aside = self.path().join(&name);
            fs::create_dir_all(&aside).map_err(|source| self.error(source))?;
            format::level_of(self.path())
                .and_then(|level| format::write(&aside.join(IDENTITY_FILE), &doubted.before, level))
                .map_err(|source| self.error(source))?;
            identity.moving_to = Some(name);
        }
        self.join(identity)?;
        self.set_aside()
    }

    /// Moves the discarded data aside. Resumes a move that a crash interrupted.
    pub(super) fn set_aside(&mut self) -> Result<(), IdentityError> {
        let Some(mut identity) = self.identity().cloned() else { return Ok(()) };
        let Some(name) = identity.moving_to.take() else { return Ok(()) };
        relocate(self.path(), &name).map_err(|source| self.error(source))?;
        tracing::warn!(
            "what the data folder held is in {} now, and is not used any more: delete it when \
             nothing in it is missed",
            self.path().join(&name).display()
        );
        remove_oldest(self.path(), &name);
        self.join(identity)
    }
}

/// Moves the shards' state and logs into the folder `aside` within the data folder.
fn relocate(folder: &Path, aside: &str) -> io::Result<()> {
    for name in MOVED {
        let content = folder.join(name);
        let moved = match content.is_symlink() {
            true => Err(io::ErrorKind::CrossesDevices.into()),
            false => fs::rename(&content, folder.join(aside).join(name)),
        };
        let moved = match moved {
            // A symlink or mount point stays in place, so that new data goes to the same disk.
            Err(error) if is_elsewhere(&error) => relocate_within(&content, aside),
            moved => moved,
        };
        match moved {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    File::open(folder.join(aside))?.sync_all()?;
    File::open(folder)?.sync_all()
}

/// Removes the folders beyond [`KEPT`], but never `newest`: the clock may have been set back. Those of a
/// recovery have no time in their names, and stay.
fn remove_oldest(data_dir: &Path, newest: &str) {
    for folder in MOVED.map(|name| data_dir.join(name)).into_iter().chain([data_dir.to_owned()]) {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let dated = |name: String| {
            let seconds: u64 = name.strip_prefix(PREFIX)?.parse().ok()?;
            Some((if name == newest { u64::MAX } else { seconds }, folder.join(name)))
        };
        let mut all: Vec<_> = names.filter_map(dated).collect();
        all.sort_unstable();
        for (_, old) in all.into_iter().skip(1).rev().skip(KEPT) {
            match fs::remove_dir_all(&old) {
                Ok(()) => tracing::warn!("removed {}: {KEPT} newer ones are kept", old.display()),
                Err(error) => tracing::warn!("cannot remove {}: {error}", old.display()),
            }
        }
    }
}

fn is_elsewhere(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::CrossesDevices | io::ErrorKind::ResourceBusy)
}

/// Moves a folder's contents into its subfolder `aside`.
fn relocate_within(folder: &Path, aside: &str) -> io::Result<()> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    let aside = folder.join(aside);
    fs::create_dir_all(&aside)?;
    // `lost+found` and earlier set-aside folders stay.
    let stays =
        |name: &OsString| name == LOST_AND_FOUND || name.to_string_lossy().starts_with(PREFIX);
    for name in names.into_iter().filter(|name| !stays(name)) {
        fs::rename(folder.join(&name), aside.join(&name))?;
    }
    File::open(&aside)?.sync_all()?;
    File::open(folder)?.sync_all()?;
    tracing::warn!(
        "{} is a link or a disk of its own: what it held is in {} now",
        folder.display(),
        aside.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder_with_data(path: &Path) -> DataFolder {
        let mut folder = DataFolder::open(path, "node1").unwrap();
        let number = folder.number();
        folder.join(Identity::example(number)).unwrap();
        for name in MOVED {
            fs::create_dir(path.join(name)).unwrap();
            fs::write(path.join(name).join("file"), name).unwrap();
        }
        folder
    }

    #[test]
    fn a_folder_that_is_trusted_after_all_is_as_it_was() {
        let path = tempfile::tempdir().unwrap();
        let mut folder = folder_with_data(path.path());
        let before = folder.identity().cloned();
        folder.doubt("is a copy").unwrap();
        assert!(folder.identity().is_some_and(|identity| identity.noted.is_none()));
        assert_ne!(Some(folder.number()), before.as_ref().map(|b| b.members[0].folder));
        // Doubting is idempotent.
        let doubted = folder.identity().cloned();
        folder.doubt("is a copy").unwrap();
        assert_eq!(folder.identity().cloned(), doubted);
        folder.trust();
        drop(folder);
        let mut folder = DataFolder::open(path.path(), "node1").unwrap();
        assert_eq!(folder.identity().cloned(), doubted, "that start was refused");
        folder.trust();
        folder.note_begun().unwrap();
        drop(folder);
        let folder = DataFolder::open(path.path(), "node1").unwrap();
        let moved = folder.identity().unwrap().moved;
        assert_ne!(moved, 0, "what others remember of the log counts no more");
        let as_before = before.map(|before| Identity { moved, has_begun: true, ..before });
        assert_eq!(folder.identity().cloned(), as_before);
        assert!(path.path().join("state/file").exists());
    }

    #[test]
    fn what_is_not_used_any_more_is_set_aside_even_after_a_crash() {
        let path = tempfile::tempdir().unwrap();
        let mut folder = folder_with_data(path.path());
        folder.doubt("is a copy").unwrap();
        folder.note(FolderNoted { fresh_from: 7, since: 9 }).unwrap();
        let identity = folder.identity().cloned().unwrap();
        assert!(identity.came_back && identity.doubted.is_none() && identity.moving_to.is_none());
        let entries = fs::read_dir(path.path()).unwrap().map(|entry| entry.unwrap().path());
        let aside: Vec<_> = entries
            .filter(|entry| entry.file_name().unwrap().to_string_lossy().starts_with(PREFIX))
            .collect();
        assert_eq!(fs::read_to_string(aside[0].join("raft/file")).unwrap(), "raft");
        assert!(aside[0].join(IDENTITY_FILE).exists() && !path.path().join("state").exists());

        // As if the node had stopped between the two moves.
        let name = aside[0].file_name().unwrap().to_string_lossy().into_owned();
        fs::rename(aside[0].join("raft"), path.path().join("raft")).unwrap();
        folder.join(Identity { moving_to: Some(name), ..identity.clone() }).unwrap();
        drop(folder);
        let folder = DataFolder::open(path.path(), "node1").unwrap();
        assert!(aside[0].join("raft/file").exists() && !path.path().join("raft").exists());
        assert_eq!(folder.identity(), Some(&identity));
    }

    #[test]
    fn only_the_first_and_newest_folders_and_those_of_recoveries_are_kept() {
        let path = tempfile::tempdir().unwrap();
        let mut folder = folder_with_data(path.path());
        let earlier = [("9", true), ("10", false), ("11", false), ("12", true), ("before-1", true)];
        let path_of = |name: &str| path.path().join(format!("{PREFIX}{name}"));
        earlier.iter().for_each(|(name, _)| fs::create_dir(path_of(name)).unwrap());
        folder.doubt("is a copy").unwrap();
        folder.note(FolderNoted { fresh_from: 7, since: 9 }).unwrap();
        assert_eq!(earlier.map(|(name, _)| (name, path_of(name).exists())), earlier);
    }

    #[test]
    fn a_folder_on_another_disk_stays_there_and_what_it_holds_is_set_aside_on_it() {
        let (path, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut folder = folder_with_data(path.path());
        let (link, state) = (path.path().join("state"), disk.path().join("state"));
        fs::rename(&link, &state).unwrap();
        std::os::unix::fs::symlink(&state, &link).unwrap();
        let set_aside = || {
            let entries = fs::read_dir(&state).unwrap().map(|entry| entry.unwrap().path());
            entries.collect::<Vec<_>>()
        };
        folder.doubt("is a copy").unwrap();
        folder.note(FolderNoted { fresh_from: 7, since: 9 }).unwrap();
        assert!(link.is_symlink() && !path.path().join("raft").exists());
        let first = set_aside();
        assert_eq!(first.len(), 1, "{first:?}");
        assert_eq!(fs::read_to_string(first[0].join("file")).unwrap(), "state");
        // Simulate a crash before the move was recorded as complete.
        let name = first[0].file_name().unwrap().to_string_lossy().into_owned();
        let identity = folder.identity().cloned().unwrap();
        folder.join(Identity { moving_to: Some(name), ..identity }).unwrap();
        folder.set_aside().unwrap();
        assert_eq!(set_aside(), first);
    }
}
