//! Nodes whose disks are slow, hang or are nearly full.

use std::{fs, os::unix::fs::FileExt, path::PathBuf, sync::OnceLock, time::Duration};

use crate::{node::Node, preload};

/// The disk of one node, whose syncs a test delays. It is healthy at first.
#[derive(Debug)]
pub struct BadDisk {
    file: PathBuf,
    /// While it exists, the node finds only half of its reserve free. All nodes share the real disk.
    full: PathBuf,
}

impl BadDisk {
    /// Takes effect from the node's next start on.
    ///
    /// # Panics
    /// If there is no C compiler.
    pub fn of(node: &mut Node) -> Self {
        static COMPILED: OnceLock<Vec<u8>> = OnceLock::new();
        let compile = || fs::read(preload::compile("bad_disk", node.folder())).unwrap();
        let library = node.folder().join("bad_disk.so");
        fs::write(&library, COMPILED.get_or_init(compile)).unwrap();
        let disk = Self { file: node.folder().join("bad_disk"), full: node.folder().join("full") };
        node.add_env("RAFTKV_FAILPOINTS", format!("little-room=hold({})", disk.full.display()));
        fs::write(&disk.file, [0_u8; 16]).unwrap();
        node.add_env("LD_PRELOAD", library.display().to_string());
        node.add_env("RAFTKV_TEST_BAD_DISK", disk.file.display().to_string());
        disk
    }

    /// No sync returns until the disk is healed.
    pub fn hang(&self) {
        self.slow(Duration::MAX);
    }

    /// Each sync takes this much longer.
    pub fn slow(&self, by: Duration) {
        self.slow_from(0, by);
    }

    /// Each sync that covers at least this many bytes of the Raft log takes this much longer.
    pub fn slow_from(&self, bytes: u64, by: Duration) {
        let ms = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        // Writes in place, because the node has mapped the file.
        let file = fs::File::options().write(true).open(&self.file).unwrap();
        file.write_all_at([ms, bytes].map(u64::to_ne_bytes).as_flattened(), 0).unwrap();
    }

    pub fn fill(&self) {
        fs::write(&self.full, "").unwrap();
    }

    pub fn heal(&self) {
        if self.full.exists() {
            fs::remove_file(&self.full).unwrap();
        }
        self.slow(Duration::ZERO);
    }
}
