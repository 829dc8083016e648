//! Upgrades: the feature level, data folders of older releases, and stops that no client notices.

mod contents;
mod format_2;
mod keyspaces;
mod level_2;
mod level_3;
mod level_4;
mod levels;
mod messages;
mod recorded;
mod rolling;
mod superseded;

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{
    Cluster, Load, LoadOptions, Metrics, Node, NodeOptions, cli, wait_for, workspace,
};
use serde_json::Value;
use tempfile::TempDir;

/// The deadline of each wait, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const HOLD: &str = "RAFT_KV_UPGRADE_HOLD_LEVEL";
const SETTLE: &str = "RAFT_KV_UPGRADE_SETTLE";

/// A node that holds level 1, and would else agree to a raise at once.
fn holding() -> NodeOptions {
    NodeOptions::new().default_plugin().env(HOLD, "1").env(SETTLE, "0s")
}

/// The format number of a node's data folder.
fn format_of(node: &Node) -> u64 {
    let identity = fs::read(node.data_dir().join("identity.json")).unwrap();
    serde_json::from_slice::<Value>(&identity).unwrap()["format"].as_u64().unwrap()
}

/// Unpacks an archive of `tests/fixtures`.
fn unpack(name: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive = workspace().join("tests/fixtures").join(name);
    let unpacked = Command::new("tar").arg("-xf").arg(archive).current_dir(folder.path()).status();
    assert!(unpacked.unwrap().success());
    folder
}

/// Runs `raft-kv-client cluster COMMAND`.
fn cluster_command(node: &Node, command: &str) -> cli::Ran {
    cli::run(&node.endpoint(), ["cluster", command])
}

#[track_caller]
fn wait_for_level(node: &Node, level: u32) {
    wait_for(format!("level {level}"), WITHIN, || {
        (Metrics::of(node).sum("raftkv_feature_level", &[]) == f64::from(level)).then_some(())
    });
}

/// Waits until `cluster level` prints this text, among other things.
#[track_caller]
fn wait_for_reason(node: &Node, reason: &str) {
    wait_for(reason, WITHIN, || {
        cluster_command(node, "level").text().contains(reason).then_some(())
    });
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
