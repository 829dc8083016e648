//! Staging folders for outgoing and incoming snapshots.
//!
//! Each snapshot has its own folder below `snapshots`. These are removed at start-up, so a snapshot
//! that was not installed by then is made again.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{refusals::Refusals, spare::Spare};

/// The free space that an outgoing snapshot must leave, or half the usual reserve if that is less.
/// It may use the rest of the reserve, because that is the only way to relieve a nearly full node.
/// The value covers the memtables, and as much again for the following compaction.
const LEFT_BY_OWN_BYTES: u64 = 256 << 20;

/// The staging folders, and the disk space reserved for them.
#[derive(Debug)]
pub struct SnapshotFolders {
    path: PathBuf,
    next: Mutex<u64>,
    /// Bytes of the disk that have to stay free.
    reserve_bytes: u64,
    /// The database's folder, which may be on another disk, and the bytes that have to stay free there.
    database: Option<(PathBuf, u64)>,
    spare: Option<Arc<Spare>>,
    /// Bytes reserved but not yet written, by folder id.
    arriving: Mutex<BTreeMap<u64, u64>>,
    /// The outgoing snapshots, by folder id.
    own: Mutex<BTreeMap<u64, Staged>>,
    /// Bytes that were fetched since the node started.
    received: AtomicU64,
    refusals: Refusals,
}

/// A snapshot that was made here, or is being made.
#[derive(Debug)]
struct Staged {
    group: u64,
    /// Its estimated size.
    bytes: u64,
    /// Bytes of the disk that it has to leave free.
    floor_bytes: u64,
}

impl SnapshotFolders {
    /// Opens the staging area in `path`, and removes leftover snapshots.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&path)?;
        // The folder itself may be a link or a disk of its own, with other files in it.
        for entry in fs::read_dir(&path)? {
            let entry = entry?;
            let name = entry.file_name();
            if name.len() == 16 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        // Start at a random id, since peers may still request snapshots from before the restart.
        let next = Mutex::new(rand::random_range(1..u64::MAX / 2));
        let (arriving, received) = (Mutex::default(), AtomicU64::new(0));
        Ok(SnapshotFolders {
            path,
            next,
            reserve_bytes: 0,
            database: None,
            spare: None,
            arriving,
            own: Mutex::default(),
            received,
            refusals: Refusals::default(),
        })
    }

    /// Sets the disk space that fetched snapshots must leave free.
    pub fn leaving_free(self, reserve_bytes: u64) -> Self {
        SnapshotFolders { reserve_bytes, ..self }
    }

    /// Fetches only snapshots that also fit into the database in `folder`, and leave `reserve_bytes` free there.
    pub fn for_database(self, folder: PathBuf, reserve_bytes: u64) -> Self {
        SnapshotFolders { database: Some((folder, reserve_bytes)), ..self }
    }

    /// Counts these bytes as free.
    pub fn counting_free(self, spare: Arc<Spare>) -> Self {
        SnapshotFolders { spare: Some(spare), ..self }
    }

    /// The snapshots that failed here.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Whether no snapshot takes up space here, or is about to.
    pub fn is_idle(&self) -> bool {
        self.arriving.lock().is_empty()
    }

    /// Creates a folder for an incoming snapshot, reserving `bytes`.
    ///
    /// # Errors
    /// If the disk has no room for it beside the other reservations.
    pub fn create_for_fetched(&self, bytes: u64) -> io::Result<(u64, PathBuf)> {
        if let Some((folder, reserve_bytes)) = &self.database {
            let disk = (folder.as_path(), self.free_at(folder)?);
            check_fit(disk, bytes, *reserve_bytes, &self.arriving.lock())?;
        }
        self.create_for(bytes, self.reserve_bytes)
    }

    /// Creates a folder for an outgoing snapshot, reserving `bytes`.
    ///
    /// # Errors
    /// If the disk has no room for it beside the other reservations.
    pub fn create_for_own(&self, group: u64, bytes: u64) -> io::Result<(u64, PathBuf)> {
        let floor_bytes = self.floor_of_own(group)?;
        // A shard that is still in the memtables is estimated at 0 bytes.
        let (id, folder) = self.create_for(bytes.max(1), floor_bytes)?;
        self.own.lock().insert(id, Staged { group, bytes, floor_bytes });
        Ok((id, folder))
    }

    /// Checks that an outgoing snapshot may continue. It may have outgrown its estimate, or the
    /// disk may have filled up.
    ///
    /// # Errors
    /// If too little space is free.
    pub fn check_own(&self, id: u64) -> io::Result<()> {
        let left = self.own.lock().get(&id).map_or(self.reserve_bytes, |own| own.floor_bytes);
        match self.free()? {
            free if free < left => Err(io::Error::other(format!(
                "the disk has {} MiB free by now, of which {} MiB have to stay free: make room on \
                 this node's disk",
                free >> 20,
                left >> 20
            ))),
            _ => Ok(()),
        }
    }

    /// Bytes that a new snapshot of a group has to leave free. Only one group at a time may use the reserve,
    /// unless the node would be nearly full without its snapshots too. The successor of a snapshot may
    /// always use it: the older one is released only when the new one is made.
    fn floor_of_own(&self, group: u64) -> io::Result<u64> {
        let free = self.free()?;
        let own = self.own.lock();
        let is_successor = own.values().any(|other| other.group == group);
        let is_alone = own.values().all(|other| other.bytes == 0);
        let without = own.values().fold(free, |sum, staged| sum.saturating_add(staged.bytes));
        Ok(match is_alone || is_successor || without < self.reserve_bytes {
            true => (self.reserve_bytes / 2).min(LEFT_BY_OWN_BYTES),
            false => self.reserve_bytes,
        })
    }

    fn free(&self) -> io::Result<u64> {
        self.free_at(&self.path)
    }

    fn free_at(&self, folder: &Path) -> io::Result<u64> {
        let spare = self.spare.as_ref().map_or(0, |spare| spare.on_disk_of(folder));
        Ok(free_bytes(folder)?.saturating_add(spare))
    }

    fn create_for(&self, bytes: u64, reserve_bytes: u64) -> io::Result<(u64, PathBuf)> {
        let mut arriving = self.arriving.lock();
        check_fit((&self.path, self.free()?), bytes, reserve_bytes, &arriving)?;
        let (id, folder) = self.create()?;
        arriving.insert(id, bytes);
        Ok((id, folder))
    }

    /// Counts bytes that were fetched.
    pub fn count_received(&self, bytes: u64) {
        self.received.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes that were fetched since the node started.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Reduces a folder's reservation by `bytes` that have been written.
    pub fn note_arrived(&self, id: u64, bytes: u64) {
        if let Some(left) = self.arriving.lock().get_mut(&id) {
            *left = left.saturating_sub(bytes);
        }
    }

    /// A new, empty folder and its number.
    pub fn create(&self) -> io::Result<(u64, PathBuf)> {
        let mut next = self.next.lock();
        *next += 1;
        let folder = self.folder(*next);
        fs::create_dir(&folder)?;
        Ok((*next, folder))
    }

    /// The folder of a snapshot.
    pub fn folder(&self, id: u64) -> PathBuf {
        self.path.join(format!("{id:016x}"))
    }

    /// The path of a snapshot's file; `None` if the name is invalid.
    pub fn file(&self, id: u64, name: &str) -> Option<PathBuf> {
        file_in(&self.folder(id), name)
    }

    /// Removes a snapshot.
    pub fn remove(&self, id: u64) {
        self.arriving.lock().remove(&id);
        self.own.lock().remove(&id);
        if let Err(error) = fs::remove_dir_all(self.folder(id)) {
            tracing::warn!("cannot remove a snapshot: {error}");
        }
    }
}

fn free_bytes(folder: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Checks that a folder's disk has room for a snapshot beside those on their way.
fn check_fit(
    (folder, free): (&Path, u64),
    bytes: u64,
    reserve_bytes: u64,
    arriving: &BTreeMap<u64, u64>,
) -> io::Result<()> {
    let others = arriving.values().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
    if bytes <= free.saturating_sub(others.saturating_add(reserve_bytes)) {
        return Ok(());
    }
    let message = format!(
        "it has {} MiB, and the disk of {} has {} MiB free, of which {} MiB have to stay free and \
         {} MiB are for other snapshots on their way: make room on that disk",
        bytes.div_ceil(1 << 20),
        folder.display(),
        free >> 20,
        reserve_bytes >> 20,
        others >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

/// The path of a snapshot's file. Names come from other nodes, so this is `None` unless the name consists of
/// ASCII letters, digits and dots, and begins with a letter or digit.
pub fn file_in(folder: &Path, name: &str) -> Option<PathBuf> {
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    is_plain.then(|| folder.join(name))
}

/// Encodes a folder id as the state machine's handle for a fetched snapshot.
pub fn fetched(id: u64) -> Bytes {
    Bytes::copy_from_slice(&id.to_le_bytes())
}

/// Decodes the folder id from a fetched snapshot's handle.
pub fn folder_of(fetched: &[u8]) -> Option<u64> {
    fetched.try_into().ok().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_on_its_way_has_to_fit_on_the_disk_together_and_leave_the_reserve() {
        let parent = tempfile::tempdir().unwrap();
        let disk = rustix::fs::statvfs(parent.path()).unwrap();
        let free = disk.f_bavail * disk.f_frsize;
        // Other processes use the disk too, so sizes are in eighths of its free space.
        let folders = SnapshotFolders::open(parent.path().join("snapshots")).unwrap();
        let folders = folders.leaving_free(free / 2);
        let refused = folders.create_for_fetched(free / 8 * 5).unwrap_err().to_string();
        assert!(refused.contains("make room"), "{refused}");
        let (first, folder) = folders.create_for_fetched(free / 4).unwrap();
        assert!(folder.is_dir());
        folders.create_for_fetched(free / 8 * 3).unwrap_err();
        folders.note_arrived(first, free / 4);
        let (second, _) = folders.create_for_fetched(free / 8 * 3).unwrap();
        folders.create_for_fetched(free / 4).unwrap_err();
        folders.remove(second);
        folders.create_for_fetched(free / 4).unwrap();
        folders.create_for_fetched(u64::MAX).unwrap_err();
    }

    #[test]
    fn a_node_that_is_nearly_full_can_give_its_data_to_others() {
        let parent = tempfile::tempdir().unwrap();
        let folders = SnapshotFolders::open(parent.path().join("snapshots")).unwrap();
        let folders = folders.leaving_free(u64::MAX);
        folders.create_for_fetched(1).unwrap_err();
        folders.create_for_own(1, u64::MAX).unwrap_err();
        for group in [1, 2] {
            let (id, _) = folders.create_for_own(group, 1).unwrap();
            folders.check_own(id).unwrap();
        }
    }

    #[test]
    fn only_one_shard_at_a_time_may_use_the_reserve_of_a_healthy_node() {
        let parent = tempfile::tempdir().unwrap();
        let folders = SnapshotFolders::open(parent.path().join("snapshots")).unwrap();
        let eighth = folders.free().unwrap() / 8;
        let folders = folders.leaving_free(4 * eighth);
        let stage = |group: u64| -> io::Result<u64> {
            let (id, _) = folders.create_for_own(group, 5 * eighth)?;
            folders.note_arrived(id, 5 * eighth);
            Ok(id)
        };
        let (first, successor) = (stage(1).unwrap(), stage(1).unwrap());
        stage(2).unwrap_err();
        folders.remove(first);
        folders.remove(successor);
        stage(2).unwrap();
        folders.create_for_own(3, eighth).unwrap();
        // Two outdated snapshots do not block each other's successors.
        stage(2).unwrap();
    }

    #[test]
    fn a_file_name_cannot_lead_out_of_its_folder() {
        let folder = Path::new("snapshot");
        assert_eq!(file_in(folder, "000001.sst"), Some(folder.join("000001.sst")));
        for name in ["../x", "/x", "", ".", "..", "a/../../x", "a\0"] {
            assert_eq!(file_in(folder, name), None, "{name:?}");
        }
    }
}
