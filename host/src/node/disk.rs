//! Watches how much room the data folder's disk has. A disk that is nearly full ends
//! writes in good time: one that is full would end the node.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_common::beat::next_beat;
use raft_lite::MultiRaft;
use tokio::task::AbortHandle;

use super::NodeError;
use crate::{metrics::Metrics, supervisor::supervise};

/// Time between two looks.
const INTERVAL: Duration = Duration::from_millis(500);
/// Unless told otherwise so much is kept free, or a twentieth of a smaller disk.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_SHARE: u64 = 20;
/// A node writes before it serves: with less it would stop at once, and leave less behind each time.
pub(super) const LEAST_BYTES: u64 = 16 << 20;
/// So much more has to be free for writes to be taken again, or an eighth of the
/// reserve.
const RECOVERY_BYTES: u64 = 128 << 20;

/// What is watched.
pub(super) struct Disk {
    pub(super) folder: PathBuf,
    /// Bytes that have to stay free.
    pub(super) reserve_bytes: Option<u64>,
}

struct Room {
    total: u64,
    free: u64,
}

impl Room {
    /// On the disk that a folder is on.
    fn beside(folder: &Path) -> std::io::Result<Self> {
        let found = rustix::fs::statvfs(folder)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Room { total: bytes(found.f_blocks), free: bytes(found.f_bavail) })
    }
}

impl Disk {
    fn room(&self) -> std::io::Result<Room> {
        Room::beside(&self.folder)
    }

    /// Checks that there is room enough to start at all.
    pub(super) fn check_start(&self) -> Result<(), NodeError> {
        // What can not be told is no reason to refuse.
        self.room_to_come().map_or(Ok(()), |room| self.check_room(&room))
    }

    /// The room there is where the folder is, or will be: it may be new.
    fn room_to_come(&self) -> Option<Room> {
        let folder = std::path::absolute(&self.folder).ok()?;
        folder.ancestors().find_map(|folder| Room::beside(folder).ok())
    }

    fn check_room(&self, room: &Room) -> Result<(), NodeError> {
        match room.free {
            free if free < LEAST_BYTES => {
                Err(NodeError::DiskFull { folder: self.folder.clone(), free })
            }
            _ => Ok(()),
        }
    }

    /// Bytes that have to stay free.
    pub(super) fn reserve(&self) -> std::io::Result<u64> {
        Ok(self.reserve_of(&self.room()?))
    }

    fn reserve_of(&self, room: &Room) -> u64 {
        self.reserve_bytes.unwrap_or_else(|| RESERVE_BYTES.min(room.total / RESERVE_SHARE))
    }

    /// Whether there is too little room, given whether there was before: so that it
    /// does not change all the time, some more has to come free first.
    fn is_nearly_full(&self, room: &Room, was: bool) -> bool {
        let reserve = self.reserve_of(room);
        room.free
            < if was { reserve.saturating_add(RECOVERY_BYTES.min(reserve / 8)) } else { reserve }
    }
}

/// Watches a disk until it is aborted.
pub(super) fn watch(disk: Disk, raft: Arc<MultiRaft>, metrics: Arc<Metrics>) -> AbortHandle {
    let (mut is_full, mut is_blind) = (false, false);
    let mut look = move || {
        let room = match disk.room() {
            Ok(room) => {
                is_blind = false;
                room
            }
            Err(error) => {
                // The same trouble is told once.
                if !std::mem::replace(&mut is_blind, true) {
                    let folder = disk.folder.display();
                    tracing::warn!("cannot tell how much room {folder} has: {error}");
                }
                return;
            }
        };
        let was_full = is_full;
        is_full = disk.is_nearly_full(&room, was_full);
        let (free, folder) = (room.free >> 20, disk.folder.display());
        match (was_full, is_full) {
            (false, true) => tracing::error!(
                "the disk of {folder} is nearly full, {free} MiB are left: its shards take \
                 reads and deletes only until there is more room"
            ),
            (true, false) => tracing::info!("the disk of {folder} has {free} MiB left again"),
            _ => {}
        }
        raft.set_disk_full(is_full);
        let left = room.free.saturating_sub(disk.reserve_of(&room));
        metrics.set_disk(room.free, left, is_full);
    };
    look();
    let look = Arc::new(Mutex::new(look));
    let keep_looking = move || {
        let look = Arc::clone(&look);
        async move {
            loop {
                next_beat(INTERVAL).await;
                (look.lock())();
            }
        }
    };
    tokio::spawn(supervise("disk", keep_looking)).abort_handle()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_has_to_come_free_than_was_missing() {
        let disk = |reserve_bytes| Disk { folder: PathBuf::new(), reserve_bytes };
        let room = |free| Room { total: 100 << 30, free };
        let own = disk(Some(800));
        assert!(!own.is_nearly_full(&room(800), false));
        assert!(own.is_nearly_full(&room(799), false));
        assert!(own.is_nearly_full(&room(899), true));
        assert!(!own.is_nearly_full(&room(900), true));
        let usual = disk(None);
        assert!(usual.is_nearly_full(&room((1 << 30) - 1), false));
        assert!(!usual.is_nearly_full(&room(1 << 30), false));
        assert!(usual.check_room(&room(LEAST_BYTES)).is_ok());
        let refused = usual.check_room(&room(1 << 20)).unwrap_err().to_string();
        assert!(refused.contains("1024 KiB free") && refused.contains("make room"), "{refused}");
        let small = Room { total: 1 << 30, free: 60 << 20 };
        assert!(!usual.is_nearly_full(&small, false), "a small disk needs less room");
    }

    #[test]
    fn a_folder_that_is_still_to_be_made_has_the_room_of_its_disk() {
        let disk = Disk { folder: "not/here/yet".into(), reserve_bytes: None };
        assert!(disk.room().is_err() && disk.room_to_come().is_some());
    }
}
