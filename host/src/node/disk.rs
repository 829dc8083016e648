//! Monitors the disks of the node's folders. Writes are rejected when a disk is nearly full,
//! because a full disk would stop the node. A database that takes no more writes also stops it.
//!
//! Any folder may be a symlink or mount point, so each is checked separately. The bytes of history count as free.

mod collect;
pub(super) mod history;
mod reclaim;
mod replay;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_common::{beat::next_beat, files::HISTORY_FOLDER};
use raft_kv_engine::Machine;
use raft_kv_peer::supervisor::supervise;
use raft_kv_service::metrics::{DiskFigures, Metrics};
use raft_kv_storage::{SnapshotFolders, Storage, StorageOptions, remove_history};
use raft_lite::MultiRaft;
use tokio::task::{JoinSet, spawn_blocking};

use super::{NodeError, identity::DataFolder};

const STATE: &str = "state";
const LOG: &str = "raft";
const SNAPSHOTS: &str = "snapshots";
const PLUGINS: &str = "plugins";

/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// The interval while a fast disk could fill the remaining room within `INTERVAL`.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
const LITTLE_ROOM_BYTES: u64 = 1 << 30;
/// Free space needed to start. Startup writes, so with less the node would fail immediately, and
/// leave less space after each attempt.
pub(super) const LEAST_BYTES: u64 = 16 << 20;
/// Extra free space needed before writes resume, capped at an eighth of the reserve.
const RECOVERY_BYTES: u64 = 128 << 20;
/// By default the Raft logs may use 1/N of their disk, but at least `LEAST_LOG_BYTES`.
const LOG_SHARE: u64 = 8;
const LEAST_LOG_BYTES: u64 = 16 << 20;
/// A small configured reserve does not shrink the memtables below this.
const SMALL_MEMTABLE_BYTES: usize = 16 << 20;

/// The default of `node-log-bytes` for a data folder.
pub fn usual_log_bytes(data_dir: &Path) -> u64 {
    let most = raft_lite::Config::default().node_log_bytes;
    Space::to_come(&data_dir.join(LOG))
        .map_or(most, |space| (space.total / LOG_SHARE).clamp(LEAST_LOG_BYTES, most))
}

/// The default settings of the database in a data folder, with as many background jobs as its disk has room
/// for. Compactions also fit a smaller reserve that is set.
pub fn usual_storage(data_dir: &Path, reserve_bytes: Option<u64>) -> StorageOptions {
    let space = Space::to_come(&data_dir.join(STATE));
    space.unwrap_or(Space { total: u64::MAX, free: 0 }).usual_storage(reserve_bytes)
}

/// The size of a disk, and its free bytes.
#[derive(Clone, Copy)]
struct Space {
    total: u64,
    free: u64,
}

impl Space {
    fn of(folder: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(folder)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Space { total: bytes(found.f_blocks), free: bytes(found.f_bavail) })
    }

    /// Like `of`, for a folder that may not exist yet.
    fn to_come(folder: &Path) -> Option<Self> {
        let folder = std::path::absolute(folder).ok()?;
        folder.ancestors().find_map(|folder| Space::of(folder).ok())
    }

    /// A twentieth of the disk, from 256 MiB to 1 GiB; but at most a quarter. It has to hold a
    /// compaction, and the writes that were accepted before all leaders knew of the shortage.
    fn usual_reserve(self) -> u64 {
        (self.total / 20).clamp(256 << 20, 1 << 30).min(self.total / 4)
    }

    /// Half as much again for each further compaction that may run, within a twentieth of the disk.
    fn reserve_for(self, compactions: u64) -> u64 {
        let usual = self.usual_reserve();
        usual.max((usual / 2).saturating_mul(compactions.saturating_add(1)).min(self.total / 20))
    }

    fn usual_storage(self, reserve_bytes: Option<u64>) -> StorageOptions {
        let usual = self.usual_reserve();
        let least = reserve_bytes.filter(|bytes| (1..usual).contains(bytes)).unwrap_or(usual);
        let (usual, least) = (StorageOptions::within(usual), StorageOptions::within(least));
        let most_reserve = reserve_bytes.unwrap_or(self.reserve_for(u64::MAX));
        StorageOptions {
            memtable_bytes: least
                .memtable_bytes
                .max(usual.memtable_bytes.min(SMALL_MEMTABLE_BYTES)),
            background_jobs: (most_reserve / least.compaction_bytes).max(2) as usize,
            ..least
        }
    }
}

/// The disks of a data folder.
#[derive(Clone)]
pub(super) struct Disks {
    pub(super) data_dir: PathBuf,
    /// Bytes that have to stay free on each.
    pub(super) reserve_bytes: Option<u64>,
    /// The compactions that may run at once, which the default reserve has to hold.
    pub(super) compactions: u64,
}

/// A measurement of one folder's disk.
struct Look {
    folder: PathBuf,
    free: u64,
    /// Bytes that were accepted, and are still to be written there.
    pending: u64,
    reserve: u64,
}

impl Look {
    /// Bytes that may be written before the disk is nearly full; negative if it is.
    fn room(&self) -> i128 {
        i128::from(self.free) - i128::from(self.pending) - i128::from(self.reserve)
    }

    fn room_bytes(&self) -> u64 {
        u64::try_from(self.room()).unwrap_or(0)
    }

    /// Applies hysteresis: a disk that `was` nearly full needs extra room to recover.
    fn is_nearly_full(&self, was: bool) -> bool {
        self.room() < i128::from(if was { RECOVERY_BYTES.min(self.reserve / 8) } else { 0 })
    }
}

impl Disks {
    /// The data folder, and those in it that grow.
    fn folders(&self) -> [PathBuf; 5] {
        let [state, log, snapshots, plugins] =
            [STATE, LOG, SNAPSHOTS, PLUGINS].map(|name| self.data_dir.join(name));
        [self.data_dir.clone(), state, log, snapshots, plugins]
    }

    /// Checks that there is enough free space to start. History goes if it is in the way.
    pub(super) fn check_start(&self, node_id: &str) -> Result<(), NodeError> {
        let state = self.data_dir.join(STATE);
        let is_cramped = Space::of(&state).is_ok_and(|space| space.free < LEAST_BYTES);
        // The folder's lock shows that no node is using it.
        if is_cramped
            && state.join(HISTORY_FOLDER).exists()
            && let Ok(_lock) = DataFolder::open(&self.data_dir, node_id)
            && let Err(error) = remove_history(&state)
        {
            tracing::warn!("cannot remove history to make room: {error}");
        }
        self.check_room()
    }

    /// A disk that cannot be measured passes.
    fn check_room(&self) -> Result<(), NodeError> {
        for folder in self.folders() {
            if let Some(Space { free, .. }) = Space::to_come(&folder)
                && free < LEAST_BYTES
            {
                return Err(NodeError::DiskFull { folder, free });
            }
        }
        Ok(())
    }

    /// Opens the folder of snapshots, which leave the reserves free.
    pub(super) fn open_snapshots(&self, storage: &Storage) -> io::Result<SnapshotFolders> {
        let folders = SnapshotFolders::open(self.data_dir.join(SNAPSHOTS))?;
        let folders = folders.counting_free(Arc::clone(storage.history().spare()));
        let own = self.look(self.data_dir.join(SNAPSHOTS))?;
        let state = self.look(self.data_dir.join(STATE))?;
        Ok(folders.leaving_free(own.reserve).for_database(state.folder, state.reserve))
    }

    fn look(&self, folder: PathBuf) -> io::Result<Look> {
        // A missing folder must not stop the monitoring of the others.
        let space = Space::of(&folder).or_else(|error| Space::to_come(&folder).ok_or(error))?;
        let reserve = self.reserve_bytes.unwrap_or_else(|| space.reserve_for(self.compactions));
        let free =
            if raft_kv_common::failpoint::holds("little-room") { reserve / 2 } else { space.free };
        Ok(Look { folder, free, pending: 0, reserve })
    }
}

/// The parts of a node that fill its disks or receive the measurements.
#[derive(Clone)]
pub(super) struct Watched {
    pub(super) disks: Disks,
    pub(super) raft: Arc<MultiRaft>,
    pub(super) storage: Arc<Storage>,
    pub(super) machine: Arc<Machine>,
    pub(super) metrics: Arc<Metrics>,
    /// The bound of the Raft logs.
    pub(super) log_bytes: u64,
}

impl Watched {
    /// Checks the disks now, then monitors them, flushes and reclaims space until the tasks are dropped.
    pub(super) fn start(self) -> JoinSet<()> {
        let mut guard = Guard { watched: self.clone(), is_blind: false };
        guard.look();
        let guard = Arc::new(Mutex::new(guard));
        let keep_looking = move || {
            let guard = Arc::clone(&guard);
            async move {
                loop {
                    let interval = guard.lock().look();
                    next_beat(interval).await;
                }
            }
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(supervise("disk", keep_looking));
        let watched = self.clone();
        tasks.spawn(supervise("replay", move || replay::run(watched.clone())));
        tasks.spawn(supervise("reclaim", move || reclaim::run(self.clone())));
        tasks
    }

    /// Bytes that the database has yet to write.
    fn pending_bytes(&self) -> u64 {
        self.storage.unflushed_bytes() + self.raft.footprint().unapplied_bytes
    }
}

/// Blocks writes while a disk is nearly full.
struct Guard {
    watched: Watched,
    /// The last check failed. Suppresses repeated warnings.
    is_blind: bool,
}

impl Guard {
    /// Checks all disks, and returns the delay until the next check.
    fn look(&mut self) -> Duration {
        let figures = self.figures().inspect_err(|error| {
            if !self.is_blind {
                tracing::warn!("cannot tell how much room a disk has: {error}");
            }
        });
        self.is_blind = figures.is_err();
        let Ok(figures) = figures else { return INTERVAL };
        self.watched.raft.set_disk_full(figures.is_nearly_full);
        self.watched.metrics.set_disks(figures);
        let may_fill = !figures.is_nearly_full && figures.room_bytes < LITTLE_ROOM_BYTES;
        if may_fill { SHORT_INTERVAL } else { INTERVAL }
    }

    /// The figures now. Logs a change of whether a disk is nearly full.
    fn figures(&self) -> io::Result<DiskFigures> {
        let Watched { disks, metrics, storage, .. } = &self.watched;
        let with_history = |look: Look| {
            let spare = storage.history().spare().on_disk_of(&look.folder);
            Look { free: look.free.saturating_add(spare), ..look }
        };
        let [data, state, log, snapshots, plugins] =
            disks.folders().map(|path| disks.look(path).map(with_history));
        let state = Look { pending: self.watched.pending_bytes(), ..state? };
        let snapshots = snapshots?;
        let looks = [&state, &data?, &log?, &snapshots, &plugins?];
        let was_full = metrics.disks().is_nearly_full;
        let is_nearly_full = looks.iter().any(|look| look.is_nearly_full(was_full));
        let least = looks.into_iter().min_by_key(|look| look.room()).unwrap_or(&state);
        let (free, folder) = (least.free >> 20, least.folder.display());
        match (was_full, is_nearly_full) {
            (false, true) => tracing::error!(
                "the disk of {folder} is nearly full, {free} MiB are left and {} MiB are \
                 reserved (disk-reserve-bytes): shards that need this node take only reads and \
                 writes that free space until there is more room",
                least.reserve >> 20
            ),
            (true, false) => tracing::info!("the disk of {folder} has {free} MiB left again"),
            _ => {}
        }
        Ok(DiskFigures {
            free_bytes: least.free,
            room_bytes: least.room_bytes(),
            state_room_bytes: state.room_bytes(),
            replica_room_bytes: state.room_bytes().min(snapshots.room_bytes()),
            is_nearly_full,
        })
    }
}

/// Resolves once the database takes no more writes. Only opening it again can help then.
pub(super) async fn database_failure(storage: &Arc<Storage>, data_dir: PathBuf) -> NodeError {
    loop {
        next_beat(INTERVAL).await;
        if storage.may_have_failed() {
            let storage = Arc::clone(storage);
            if let Ok(Some(failure)) = spawn_blocking(move || storage.failure()).await {
                return NodeError::Database { folder: data_dir.join(STATE), failure };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_has_to_come_free_than_was_missing() {
        for (free, pending, was_full, is_full) in [
            (800, 0, false, false),
            (799, 0, false, true),
            (899, 0, true, true),
            (900, 0, true, false),
            (900, 100, false, false),
            (900, 101, false, true),
        ] {
            let look = Look { folder: PathBuf::new(), free, pending, reserve: 800 };
            assert_eq!(look.is_nearly_full(was_full), is_full, "{free}, {pending}, {was_full}");
        }
    }

    #[test]
    fn the_reserve_and_the_database_follow_the_size_of_the_disk() {
        // In MiB: the disk, its reserve, a compaction, the memtables.
        for (total, expected) in [
            (64, (16, 8, 1)),
            (512, (128, 64, 8)),
            (1024, (256, 128, 16)),
            (5120, (256, 128, 16)),
            (10_240, (512, 256, 32)),
            (1_000_000, (1024, 512, 64)),
        ] {
            let reserve = Space { total: total << 20, free: 0 }.usual_reserve();
            let options = StorageOptions::within(reserve);
            let found =
                (reserve >> 20, options.compaction_bytes >> 20, options.memtable_bytes >> 20);
            assert_eq!(found, expected, "{total} MiB");
        }
    }

    #[test]
    fn the_default_reserve_holds_all_compactions_that_run_at_once() {
        for gibibytes in [1, 20, 35, 100, 4000] {
            let space = Space { total: gibibytes << 30, free: 0 };
            let options = space.usual_storage(None);
            let (compactions, jobs) = (options.compactions(), options.background_jobs);
            assert!((compactions + 1) * options.compaction_bytes <= space.reserve_for(compactions));
            assert_eq!(jobs > 2, gibibytes > 20, "{gibibytes} GiB");
            assert_eq!(space.reserve_for(1), space.usual_reserve());
            assert_eq!(space.usual_storage(Some(100 << 20)).background_jobs, 2);
        }
    }

    #[test]
    fn a_folder_that_is_still_to_be_made_has_the_room_of_its_disk() {
        let folder = Path::new("not/here/yet");
        assert!(Space::of(folder).is_err() && Space::to_come(folder).is_some());
    }
}
