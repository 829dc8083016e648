//! Nodes whose time since boot pauses, as on a virtual machine that is migrated.

use std::{fs::File, os::unix::fs::FileExt, time::Duration};

use crate::{node::Node, preload};

/// The time since boot of one node. It works on x86-64 only.
#[derive(Debug)]
pub struct BootClock {
    file: File,
}

impl BootClock {
    /// Gives a node that was not started yet a clock of its own.
    ///
    /// # Panics
    /// If there is no C compiler.
    pub fn of(node: &mut Node) -> Self {
        let path = node.folder().join("boot_clock");
        let clock = Self { file: File::create(&path).expect("the folder is writable") };
        clock.set_behind(Duration::ZERO);
        let library = preload::compile("boot_clock", node.folder());
        node.add_env("LD_PRELOAD", library.display().to_string());
        node.add_env("RAFTKV_TEST_BOOT_CLOCK", path.display().to_string());
        clock
    }

    /// Sets the clock behind the machine's. To pause it, call this while the node is stopped.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn set_behind(&self, behind: Duration) {
        let nanos = i64::try_from(behind.as_nanos()).expect("no test pauses for centuries");
        self.file.write_all_at(&nanos.to_ne_bytes(), 0).expect("the file is writable");
    }
}
