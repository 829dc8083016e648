//! Nodes whose wall clocks are wrong.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use tempfile::TempDir;

use crate::{node::Node, preload};

/// The wall clock of one node, which a test sets. It is right at first.
#[derive(Debug)]
pub struct WallClock {
    file: PathBuf,
}

impl WallClock {
    /// Gives a node that was not started yet a clock of its own.
    ///
    /// # Panics
    /// If there is no C compiler.
    pub fn of(node: &mut Node) -> Self {
        let clock = Self { file: node.folder().join("wall_clock") };
        fs::write(&clock.file, 0i64.to_ne_bytes()).expect("the folder is writable");
        node.add_env("LD_PRELOAD", library().display().to_string());
        node.add_env("RAFTKV_TEST_WALL_CLOCK", clock.file.display().to_string());
        clock
    }

    /// Sets the clock `ms` milliseconds ahead of real time.
    ///
    /// # Panics
    /// If the node's folder is gone.
    pub fn set_ahead(&self, ms: i64) {
        use std::os::unix::fs::FileExt;
        // Writes in place, because the node has mapped the file.
        let file = fs::File::options().write(true).open(&self.file);
        let written = file.and_then(|file| file.write_all_at(&ms.to_ne_bytes(), 0));
        written.expect("the node's folder is there");
    }
}

/// The library that makes a clock wrong, compiled once for each test process.
fn library() -> &'static Path {
    static LIBRARY: OnceLock<(TempDir, PathBuf)> = OnceLock::new();
    let (_, library) = LIBRARY.get_or_init(|| {
        let folder = TempDir::with_prefix("raft-kv-test-").expect("a temporary folder can be made");
        let library = preload::compile("wall_clock", folder.path());
        (folder, library)
    });
    library
}
