//! Golden scripts that every state machine of shards must pass: the one that serves and the one of
//! the simulator run the same, in `shards/`.
//!
//! A script is a plain text file: commands, a line `---`, and what they print. With
//! `UPDATE_GOLDEN=1` the tests write that themselves; what changed is for a person to judge.
//! So a new case needs no Rust. The nodes `a` and `b` each begin with a replica of shard 1, which
//! owns slots 0 to 9. What each command does stands in `src/script.rs`.
//!
//! ```text
//! # A split hands slots over with their data.
//! put 1 7
//! split 1 2 5..10
//! b: snapshot 2 from=a
//! ---
//! ```
//!
//! Each script runs a second time with a crash after each command: nothing may come out different.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "it is a test")]

mod files;
mod script;
mod show;

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_topology::{ApplyState, ShardRecord};
use raft_lite::{Command, GroupId, SnapshotMeta, StateMachine};

pub use files::{Samples, check_script, check_sent, check_stored};

/// A node's state machine under test.
pub trait Subject {
    /// A node that has put one shard on record.
    fn new(record: ShardRecord) -> Self;

    /// The state machine.
    fn machine(&self) -> &dyn StateMachine;

    /// Ends as a crash does, and begins again with what is on the disk.
    fn crash(self) -> Self;

    /// All replicas, in the order of their groups, and how far they got.
    fn replicas(&self) -> Vec<(ShardRecord, ApplyState)>;

    /// A command that stores something in a slot.
    fn put(&self, slot: u32) -> Command;

    /// Whether something is stored in a slot, whoever owns it.
    fn has_data(&self, slot: u32) -> bool;

    /// Makes a snapshot of a shard, and brings its data to another node. Gives what the fetch gives
    /// there.
    fn snapshot(&self, group: GroupId, to: &Self) -> (SnapshotMeta, Vec<u8>);
}

/// Runs all scripts.
///
/// # Panics
/// If one prints something else than it says.
pub fn run_all<S: Subject>() {
    for path in scripts() {
        check_script(&mut script::Runner::<S>::new(false), &path);
        goldenscript::run(&mut script::Runner::<S>::new(true), &path).unwrap();
    }
}

/// Whether all scripts print what they say. Writes nothing, whatever the environment asks for.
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
