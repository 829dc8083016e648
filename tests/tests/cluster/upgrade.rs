//! Upgrades: the feature level, data folders of older releases, and stops that no client notices.

mod clusters;
mod contents;
mod format_2;
mod keyspaces;
mod level_2;
mod level_3;
mod level_4;
mod level_5;
mod levels;
mod messages;
mod orders;
mod raises;
mod recorded;
mod retreats;
mod rolling;
mod superseded;

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{Cluster, Load, LoadOptions, Node, cli, workspace};
use serde_json::Value;
use tempfile::TempDir;

/// The deadline of each wait, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const HOLD: &str = "RAFT_KV_UPGRADE_HOLD_LEVEL";

fn identity_of(node: &Node) -> Value {
    serde_json::from_slice(&fs::read(node.data_dir().join("identity.json")).unwrap()).unwrap()
}

/// The format number of a node's data folder.
fn format_of(node: &Node) -> u64 {
    identity_of(node)["format"].as_u64().unwrap()
}

#[track_caller]
fn assert_at_level(node: &Node, level: u64) {
    assert_eq!(node.status()["feature_level"], level);
    assert_eq!(format_of(node), 8 + level);
}

/// Unpacks an archive of `tests/fixtures`.
fn unpack(name: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive = workspace().join("tests/fixtures").join(name);
    // Without that file, a node takes the folder for its original.
    let mut tar = Command::new("tar");
    let unpacked = tar.args(["--exclude=origin", "-xf"]).arg(archive).current_dir(&folder).status();
    assert!(unpacked.unwrap().success());
    folder
}

/// Runs `raft-kv-client cluster COMMAND`.
fn cluster_command(node: &Node, command: &str) -> cli::Ran {
    cli::run(&node.endpoint(), ["cluster", command])
}

/// Writers for which any error is a failure.
async fn strict_load(cluster: &Cluster) -> Load {
    let request_timeout = Duration::from_secs(20);
    let options = LoadOptions { writers: 3, counters: 2, request_timeout, errors_allowed: false };
    Load::start_with(&cluster.endpoints(), options).await
}

fn restart(cluster: &mut Cluster, place: usize) {
    cluster.restart(place);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
}
