//! A folder that can lose power.
//!
//! Programs use its real files, while `fixtures/power.c` records their syncs. A file's bytes are durable
//! once the file is synced, and a name once its folder is. A plain kill makes nothing durable. Deleted files
//! keep their space until the next cut.

mod cut;
mod records;

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::PathBuf,
    sync::OnceLock,
    time::Duration,
};

use rand::rngs::StdRng;
use tempfile::TempDir;

pub use self::cut::{Loss, Lost};
use self::{cut::Cut, records::Records};
use crate::{preload, wait_for};

/// A killed node's compiler runs to its end.
const UNUSED_WITHIN: Duration = Duration::from_secs(60);
const LIBRARY: &str = "power.so";
const FATAL: &str = "fatal";
const IGNORED: &str = "ignored";

/// An empty disk at first. Dropping it removes its files.
#[derive(Debug)]
pub struct Disk(TempDir);

impl Default for Disk {
    fn default() -> Self {
        static COMPILED: OnceLock<Vec<u8>> = OnceLock::new();
        // The library compares paths with those that the kernel reports.
        let parent = std::env::temp_dir().canonicalize().unwrap();
        let disk = Disk(TempDir::with_prefix_in("raft-kv-test-", parent).unwrap());
        let compile = || fs::read(preload::compile("power", disk.0.path())).unwrap();
        fs::write(disk.path(LIBRARY), COMPILED.get_or_init(compile)).unwrap();
        fs::create_dir(disk.root()).unwrap();
        fs::create_dir(disk.records().0).unwrap();
        disk
    }
}

impl Disk {
    /// The folder for the programs' files.
    pub fn root(&self) -> PathBuf {
        self.path("files")
    }

    /// The variables that a program needs for its syncs to count.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        [
            ("LD_PRELOAD", self.path(LIBRARY).display().to_string()),
            ("RAFTKV_TEST_DISK", self.0.path().display().to_string()),
        ]
    }

    /// Until the next cut, syncs of paths with this suffix succeed and do nothing.
    pub fn ignore_syncs(&self, suffix: &str) {
        symlink(format!("1:{suffix}"), self.path(IGNORED)).unwrap();
    }

    /// Until the next cut, each process is killed as it begins its `count`th sync of a path with this suffix.
    pub fn kill_at_sync(&self, count: u32, suffix: &str) {
        symlink(format!("{count}:{suffix}"), self.path(FATAL)).unwrap();
    }

    /// Undoes unsynced changes. The rest is durable afterwards.
    ///
    /// # Panics
    /// If a program still uses the disk.
    pub fn cut_power(&self, loss: Loss, rng: &mut StdRng) -> Lost {
        let lock = File::open(self.0.path()).unwrap();
        wait_for("the disk's programs to end", UNUSED_WITHIN, || lock.try_lock().ok());
        let (before, records) = (self.path("before"), self.records());
        fs::rename(self.root(), &before).unwrap();
        let lost = Cut::new(&records, loss, rng).rebuild(&before, &self.root());
        fs::remove_dir_all(before).unwrap();
        fs::remove_dir_all(&records.0).unwrap();
        fs::create_dir(&records.0).unwrap();
        records.sync(&self.root());
        for fault in [FATAL, IGNORED] {
            // Usually none was planted.
            let _ = fs::remove_file(self.path(fault));
        }
        lost
    }

    fn records(&self) -> Records {
        Records(self.path("records"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}
