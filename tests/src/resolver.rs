//! A resolver that a test makes slow or silent.

use std::{fs, path::PathBuf, time::Duration};

use tempfile::TempDir;

use crate::{node::NodeOptions, preload};

/// Answers the lookups of names that end in `.test`. No name exists at first.
#[derive(Debug)]
pub struct Resolver {
    folder: TempDir,
    library: PathBuf,
}

impl Resolver {
    /// A resolver without names.
    ///
    /// # Panics
    /// If there is no C compiler.
    pub fn create() -> Self {
        let folder = TempDir::with_prefix("raft-kv-test-").expect("a temporary folder can be made");
        Self { library: preload::compile("resolver", folder.path()), folder }
    }

    /// The variables that make a program use it.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("RAFTKV_TEST_NAMES", self.folder.path().display().to_string()),
        ]
    }

    /// The options of a node that uses it.
    pub fn node(&self) -> NodeOptions {
        let add = |node: NodeOptions, (name, value)| node.env(name, value);
        self.environment().into_iter().fold(NodeOptions::new(), add)
    }

    /// From now on a lookup of `name` takes this long, and gives these addresses. Without any it fails, as when no
    /// name server answers.
    ///
    /// # Panics
    /// If its folder is gone.
    pub fn set(&self, name: &str, delay: Duration, addresses: &[&str]) {
        let draft = self.folder.path().join("draft");
        fs::write(&draft, format!("{} {}", delay.as_millis(), addresses.join(" "))).unwrap();
        fs::rename(draft, self.folder.path().join(name)).unwrap();
    }

    /// From now on `name` does not exist.
    ///
    /// # Panics
    /// If it did not before.
    pub fn remove(&self, name: &str) {
        fs::remove_file(self.folder.path().join(name)).unwrap();
    }
}
