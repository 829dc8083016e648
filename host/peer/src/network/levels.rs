//! This node's feature levels: the cluster's, and the one that its data folder is prepared for.
//!
//! A folder is *prepared* for a level once it has that level's format number on disk. Older releases
//! refuse it from then on. A raise first prepares all folders, so no folder holds anything that its
//! format number does not announce. A folder that missed this is prepared at the first hello of a member
//! that names the folder's number.
//!
//! A folder below [`FeatureLevel::OLDEST`] is prepared for that level when its node first leads meta or accepts
//! a hello. A node that was started beside older ones by mistake does neither, and can go back to its program.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_common::files::write_durably;
use raft_kv_proto::{
    FeatureLevel,
    v1::{Hello, LevelOrder, LevelReport, level_order::Action},
};

/// Has the level at which an operator holds the cluster, as text.
const HOLD_FILE: &str = "level-hold";

/// When a node agrees to an automatic raise of the feature level.
#[derive(Clone, Copy, Debug)]
pub struct UpgradeConfig {
    /// The cluster is not raised from this level automatically, nor bootstrapped above it.
    pub hold_level: Option<FeatureLevel>,
    /// The uptime required before a raise.
    pub settle: Duration,
}

impl Default for UpgradeConfig {
    fn default() -> Self {
        UpgradeConfig { hold_level: None, settle: Duration::from_secs(600) }
    }
}

/// The format number of a data folder.
pub trait FolderFormat: Send + Sync {
    /// Gives the folder the format of a level, durably. A higher format stays.
    fn raise(&self, level: FeatureLevel) -> io::Result<()>;
}

/// The feature levels of the cluster and of this node's data folder.
pub struct Levels {
    config: UpgradeConfig,
    started: Instant,
    hold_file: PathBuf,
    format: Box<dyn FolderFormat>,
    cluster: AtomicU32,
    /// The level that the folder is prepared for. Written under the lock of `hold`.
    prepared: AtomicU32,
    /// The content of the hold file. Locked during each write to the folder.
    hold: Mutex<Option<FeatureLevel>>,
    last_refusal: Mutex<Option<String>>,
}

impl fmt::Debug for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Levels").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl Levels {
    /// The levels of a node whose folder is `prepared` for a level.
    ///
    /// # Errors
    /// If the folder has a hold that cannot be read.
    pub fn open(
        config: UpgradeConfig,
        folder: &Path,
        prepared: FeatureLevel,
        format: Box<dyn FolderFormat>,
    ) -> io::Result<Self> {
        let hold_file = folder.join(HOLD_FILE);
        let damaged = |_| io::Error::other(format!("its file {HOLD_FILE} holds no level"));
        let hold = match fs::read_to_string(&hold_file) {
            Ok(text) => Some(FeatureLevel::from_wire(text.trim().parse().map_err(damaged)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Levels {
            config,
            started: Instant::now(),
            hold_file,
            format,
            cluster: AtomicU32::new(0),
            prepared: AtomicU32::new(prepared.number()),
            hold: Mutex::new(hold),
            last_refusal: Mutex::default(),
        })
    }

    /// The cluster's level, as far as this node knows.
    pub fn cluster(&self) -> FeatureLevel {
        FeatureLevel::from_wire(self.cluster.load(Ordering::Acquire))
    }

    /// Takes note that the cluster has at least this level.
    pub fn note_cluster(&self, level: FeatureLevel) {
        self.cluster.fetch_max(level.number(), Ordering::AcqRel);
    }

    fn prepared(&self) -> FeatureLevel {
        FeatureLevel::from_wire(self.prepared.load(Ordering::Acquire))
    }

    /// Checks that this node and the sender of a hello have a level in common.
    pub(super) fn check(&self, hello: &Hello) -> Result<(), String> {
        self.check_sender(hello)
            .inspect_err(|why| *self.last_refusal.lock() = Some(why.clone()))?;
        FeatureLevel::from_wire(hello.level).admit(&hello.to, FeatureLevel::NEWEST)
    }

    fn check_sender(&self, hello: &Hello) -> Result<(), String> {
        let Hello { from, level, .. } = hello;
        self.cluster().admit(from, FeatureLevel::from_wire(hello.newest_level))?;
        let served = FeatureLevel::from_wire(hello.oldest_level.max(*level));
        if served.max(self.cluster()) >= FeatureLevel::OLDEST {
            return Ok(());
        }
        Err(format!(
            "node {from} runs release 0.3.0 at feature level {served}: run 0.3.0 on all nodes and \
             `raft-kv-client cluster raise-level` first, or stop all nodes and start them with this \
             release"
        ))
    }

    /// Why this node last refused another node's release or level, if it did.
    pub fn last_refusal(&self) -> Option<String> {
        self.last_refusal.lock().clone()
    }

    /// Whether a hello names a level that takes a raise by all nodes, and that the folder has missed.
    pub(super) fn has_missed_raise(&self, hello: &Hello) -> bool {
        FeatureLevel::from_wire(hello.level) > self.prepared().max(FeatureLevel::OLDEST)
    }

    /// Takes over the level in a member's checked hello, before anything else of that member is read.
    pub(super) fn follow(&self, hello: &Hello) -> Result<(), String> {
        let level = FeatureLevel::from_wire(hello.level);
        self.prepare_for(level.max(FeatureLevel::OLDEST))?;
        self.note_cluster(level);
        Ok(())
    }

    /// Prepares the folder for a level. It waits for the disk only if the folder is not prepared yet.
    ///
    /// # Errors
    /// If the folder cannot be written.
    pub fn prepare_for(&self, level: FeatureLevel) -> Result<(), String> {
        if level <= self.prepared() {
            return Ok(());
        }
        let _writing = self.hold.lock();
        self.prepare(level)
    }

    /// The caller has locked `hold`.
    fn prepare(&self, level: FeatureLevel) -> Result<(), String> {
        if level <= self.prepared() {
            return Ok(());
        }
        if level > FeatureLevel::NEWEST {
            return Err(format!("its program does not support feature level {level}"));
        }
        self.format.raise(level).map_err(|error| {
            format!("cannot prepare the data folder for feature level {level}: {error}")
        })?;
        self.prepared.store(level.number(), Ordering::Release);
        tracing::info!("the data folder has feature level {level}: older releases refuse it now");
        Ok(())
    }

    /// Carries out an order, and waits for the disk. The report lacks the folder's number.
    ///
    /// # Errors
    /// If the folder cannot be written, or the node does not agree to the preparation.
    pub fn carry_out(&self, order: LevelOrder) -> Result<LevelReport, String> {
        let level = FeatureLevel::from_wire(order.level);
        let mut hold = self.hold.lock();
        let failed = |error: io::Error| format!("{}: {error}", self.hold_file.display());
        let is_held = |hold: Option<FeatureLevel>, at: FeatureLevel| {
            hold == Some(at) || self.config.hold_level == Some(at)
        };
        match order.action() {
            Action::Report => {}
            Action::Hold => {
                write_durably(&self.hold_file, format!("{level}\n").as_bytes()).map_err(failed)?;
                *hold = Some(level);
            }
            Action::Release if hold.is_none() => {}
            Action::Release => {
                // If a crash undoes the removal, the cluster is held again, which is safe.
                fs::remove_file(&self.hold_file).map_err(failed)?;
                *hold = None;
            }
            Action::Prepare if is_held(*hold, level) => {
                return Err(format!("it holds feature level {level}"));
            }
            Action::Prepare | Action::PrepareDespiteHold => self.prepare(level.next())?,
        }
        let settles_in = self.config.settle.saturating_sub(self.started.elapsed());
        Ok(LevelReport {
            newest_level: FeatureLevel::NEWEST.number(),
            prepared_level: self.prepared().number(),
            holds: is_held(*hold, level),
            settles_in_ms: u64::try_from(settles_in.as_millis()).unwrap_or(u64::MAX),
            folder: 0,
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A disk that takes writes, or does not.
    struct Disk(bool);

    impl FolderFormat for Disk {
        fn raise(&self, _: FeatureLevel) -> io::Result<()> {
            if self.0 { Ok(()) } else { Err(io::Error::other("no room")) }
        }
    }

    pub(in crate::network) fn levels(folder: &Path, disk_works: bool) -> Levels {
        let disk = Box::new(Disk(disk_works));
        Levels::open(UpgradeConfig::default(), folder, FeatureLevel::BASE, disk).unwrap()
    }

    fn order(action: Action, level: u32) -> LevelOrder {
        LevelOrder { action: action.into(), level }
    }

    #[test]
    fn a_hold_survives_a_restart_and_stops_only_the_automatic_raise_from_its_level() {
        let folder = tempfile::tempdir().unwrap();
        levels(folder.path(), true).carry_out(order(Action::Hold, 1)).unwrap();
        let levels = levels(folder.path(), true);
        assert!(levels.carry_out(order(Action::Prepare, 1)).is_err());
        assert_eq!(levels.prepared(), FeatureLevel::BASE);
        assert!(!levels.carry_out(order(Action::Report, 2)).unwrap().holds);
        let report = levels.carry_out(order(Action::PrepareDespiteHold, 1)).unwrap();
        assert_eq!(report.prepared_level, 2);
        assert!(!levels.carry_out(order(Action::Release, 1)).unwrap().holds);
        let beyond = order(Action::Prepare, FeatureLevel::NEWEST.number());
        assert!(levels.carry_out(beyond).is_err(), "there is no level after the newest");
    }

    fn hello(level: u32, newest_level: u32, oldest_level: u32) -> Hello {
        Hello { from: "node2".into(), level, newest_level, oldest_level, ..Hello::default() }
    }

    #[test]
    fn an_old_folder_is_prepared_only_beside_a_node_that_has_level_5_or_is_raising_to_it() {
        for (hello, refusal) in [
            (hello(0, 0, 0), Some("node2 runs a release before 0.3.0")),
            (hello(4, 4, 0), Some("node2 runs a release before 0.3.0")),
            (hello(4, 5, 0), Some("cluster raise-level")),
            (hello(4, 5, 5), None),
            (hello(5, 5, 0), None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let levels = levels(folder.path(), true);
            let accepted = levels.check(&hello).and_then(|()| levels.follow(&hello));
            assert_eq!(accepted.err(), levels.last_refusal());
            assert_eq!(levels.prepared().number(), if refusal.is_some() { 1 } else { 5 });
            match refusal {
                Some(text) => assert!(levels.last_refusal().unwrap().contains(text), "{hello:?}"),
                None => assert_eq!(levels.cluster().number(), hello.level),
            }
        }
    }

    #[test]
    fn a_node_of_the_last_release_that_missed_the_raise_to_level_5_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let levels = levels(folder.path(), true);
        levels.note_cluster(FeatureLevel::OLDEST);
        assert_eq!(levels.check(&hello(4, 5, 0)), Ok(()));
        assert!(levels.check(&hello(4, 4, 0)).is_err());
    }

    #[test]
    fn a_hello_of_a_higher_level_is_refused_while_the_folder_cannot_be_prepared() {
        let folder = tempfile::tempdir().unwrap();
        let levels = levels(folder.path(), false);
        assert!(levels.follow(&hello(5, 5, 0)).unwrap_err().contains("no room"));
        assert_eq!((levels.cluster(), levels.prepared()), (FeatureLevel::BASE, FeatureLevel::BASE));
    }
}
