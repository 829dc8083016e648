//! Bytes on a disk that their owner gives up before others lack room, and that therefore count as free.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// The spare bytes in one folder.
#[derive(Debug)]
pub struct Spare {
    folder: PathBuf,
    bytes: AtomicU64,
}

impl Spare {
    /// None yet.
    pub fn new(folder: PathBuf) -> Self {
        Spare { folder, bytes: AtomicU64::new(0) }
    }

    /// Stores the owner's latest count.
    pub fn set(&self, bytes: u64) {
        self.bytes.store(bytes, Relaxed);
    }

    /// The latest count.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The same if `folder` is on their disk, and otherwise 0.
    pub fn on_disk_of(&self, folder: &Path) -> u64 {
        let disk = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let bytes = self.bytes();
        if bytes > 0 && disk(&self.folder) == disk(folder) { bytes } else { 0 }
    }
}
