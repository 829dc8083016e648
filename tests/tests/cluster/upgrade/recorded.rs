//! The data folders that older releases wrote, as `scripts/record-data-folder.sh` recorded them.

use std::{fs, process::Command};

use raft_kv_tests::{Node, cli, wait_for, workspace};
use serde_json::Value;

use super::{WITHIN, cluster_command, format_of, holding};

/// The name and state hash of each shard.
fn hashes(status: &Value) -> Vec<[Value; 2]> {
    let shards = status["shards"].as_array().unwrap().iter();
    shards.map(|shard| [shard["name"].clone(), shard["state_hash"].clone()]).collect()
}

/// Each space ends an argument, so the scans below have an empty prefix.
fn run(node: &Node, command: &str) -> String {
    let ran = cli::run(&node.endpoint(), command.split(' '));
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
    ran.text()
}

#[test]
fn a_data_folder_of_level_1_is_replayed_served_and_raised() {
    let folder = tempfile::tempdir().unwrap();
    let archive = workspace().join("tests/fixtures/level-1.tar.gz");
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).current_dir(folder.path()).status();
    assert!(unpacked.unwrap().success());
    let recorded = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    let mut node = holding().default_plugin().data_dir(folder.path().join("data")).start();

    // The end of the log was never flushed: this build has to apply it as the older one did.
    let expected = hashes(&serde_json::from_str(&recorded("status.json")).unwrap());
    wait_for(format!("{expected:?}"), WITHIN, || {
        (hashes(&node.status()) == expected).then_some(())
    });
    assert_eq!(run(&node, "scan  --output json"), recorded("pairs.json"));
    assert!(run(&node, "operation list").contains("split"));
    assert_eq!(format_of(&node), 9);

    run(&node, "shard merge --sources shard_0,shard_2 --target shard_0");
    assert_eq!(cluster_command(&node, "raise-level").text(), "feature level 2\n");
    run(&node, "increment counter");
    node.kill();
    node.restart();
    assert_eq!(run(&node, "get counter"), "7\n");
    assert_eq!(run(&node, "scan ").lines().count(), recorded("pairs.json").lines().count());
}
