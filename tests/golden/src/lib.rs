//! Golden scripts in `shards/`, which both the production state machine and the simulator's must
//! pass.
//!
//! A script is a text file of commands, a line `---`, and the expected output, so a new case needs
//! no Rust. `UPDATE_GOLDEN=1` rewrites the output; review the diff. Nodes `a` and `b` each start
//! with a replica of shard 1, which owns slots 0 to 9. `src/script.rs` documents the commands.
//!
//! ```text
//! # A split hands slots over with their data.
//! put 1 7
//! split 1 2 5..10
//! b: snapshot 2 from=a
//! ---
//! ```
//!
//! Each script runs again with a crash after every command, and must produce the same output.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "it is a test")]

mod files;
mod script;
mod show;
mod size;

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_topology::{ApplyState, ShardRecord};
use raft_lite::{Command, GroupId, SnapshotMeta, StateMachine};

pub use files::{Samples, check_script, check_sent, check_stored};
pub use size::sized;

/// A node's state machine under test.
pub trait Subject {
    /// A node that has stored one shard record.
    fn new(record: ShardRecord) -> Self;

    fn machine(&self) -> &dyn StateMachine;

    /// Crashes, and restarts from the state on disk.
    fn crash(self) -> Self;

    /// All replicas with their apply states, ordered by group.
    fn replicas(&self) -> Vec<(ShardRecord, ApplyState)>;

    /// A command that stores something in a slot.
    fn put(&self, slot: u32) -> Command;

    /// Whether a slot holds data, regardless of its owner.
    fn has_data(&self, slot: u32) -> bool;

    /// Creates a snapshot of a shard and copies its data to another node. Returns the metadata and
    /// the result of that node's fetch.
    fn snapshot(&self, group: GroupId, to: &Self) -> (SnapshotMeta, Vec<u8>);
}

/// Runs all scripts.
///
/// # Panics
/// If a script's output differs from the expected one.
pub fn run_all<S: Subject>() {
    for path in scripts() {
        check_script(&mut script::Runner::<S>::new(false), &path);
        goldenscript::run(&mut script::Runner::<S>::new(true), &path).unwrap();
    }
}

/// Whether all scripts pass. Ignores `UPDATE_GOLDEN`.
pub fn all_hold<S: Subject>() -> bool {
    scripts().into_iter().all(|path| {
        let script = fs::read_to_string(path).unwrap();
        let printed = goldenscript::generate(&mut script::Runner::<S>::new(false), &script);
        printed.is_ok_and(|printed| printed == script)
    })
}

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("shards");
    let scripts: Vec<PathBuf> =
        fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    assert!(!scripts.is_empty(), "there are no scripts");
    scripts
}
