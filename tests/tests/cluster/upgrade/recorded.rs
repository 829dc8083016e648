//! The data folders that older releases wrote, as `scripts/record-data-folder.sh` recorded them.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_tests::{Node, NodeOptions, WallClock, cli, wait_for};
use serde_json::Value;
use tempfile::TempDir;

use super::{WITHIN, assert_at_level, unpack};

const FAILPOINTS: &str = "RAFTKV_FAILPOINTS";

/// The name and state hash of each shard.
fn hashes(status: &Value) -> Vec<[Value; 2]> {
    let shards = status["shards"].as_array().unwrap().iter();
    shards.map(|shard| [shard["name"].clone(), shard["state_hash"].clone()]).collect()
}

/// Each space ends an argument, so the scans below have an empty prefix.
pub(super) fn run(node: &Node, command: &str) -> String {
    let ran = cli::run(&node.endpoint(), command.split(' '));
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
    ran.text()
}

/// Waits until a node's shards have the state hashes of a recorded status.
fn wait_for_hashes(node: &Node, status: &str) {
    let expected = hashes(&serde_json::from_str(status).unwrap());
    wait_for(format!("{expected:?}"), WITHIN, || {
        (hashes(&node.status()) == expected).then_some(())
    });
}

/// An unpacked record of level 2 or later.
pub(super) struct Record {
    folder: TempDir,
    /// Its plugins of objects, from level 3 on.
    pub(super) objects: &'static [&'static str],
}

impl Record {
    pub(super) fn new(archive: &str) -> Self {
        Record { folder: unpack(archive), objects: &["seats", "seats-ts"] }
    }

    pub(super) fn with_objects(self, objects: &'static [&'static str]) -> Self {
        Record { objects, ..self }
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The end of the recording.
    pub(super) fn time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.text("time").trim().parse::<u64>().unwrap() + 1)
    }

    /// Checks that the release's idempotency keys still get its answers.
    pub(super) fn assert_retries_are_answered(&self, node: &Node) {
        for key in ["flushed", "replayed"] {
            let headers = [("idempotency-key", key)];
            let retry =
                node.http().request_with_headers("POST", "/kv/once/increment", &headers, b"");
            assert_eq!(retry.unwrap().text(), self.text(&format!("{key}.json")));
        }
    }

    /// Gives a node a clock that shows a time this long after the recording.
    pub(super) fn set_clock(&self, node: &mut Node, after: Duration) {
        let then = (self.time() + after).duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        WallClock::of(node).set_ahead(then - UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    }

    /// Starts a node with such a clock.
    pub(super) fn start(&self, options: NodeOptions, after: Duration) -> Node {
        let mut node = options.default_plugin().create();
        self.set_clock(&mut node, after);
        node.launch();
        node.wait_until_ready();
        node
    }

    /// Replays a folder, and compares it with its backup.
    pub(super) fn replay(&self, folder: &str) -> Node {
        let node = self.replay_with(NodeOptions::new(), "", folder);
        run(&node, &format!("backup compare {}-backup", self.path(folder)));
        node
    }

    /// Starts a node on a folder, and checks that it replays the log to the release's state hashes.
    pub(super) fn replay_with(&self, options: NodeOptions, failpoints: &str, folder: &str) -> Node {
        let found = cli::offline("check", self.path(folder).as_ref(), &["--output", "json"]).json();
        let mut replicas = found[0]["replicas"].as_array().unwrap().iter();
        assert!(replicas.any(|replica| replica["applied"].as_u64() < replica["last"].as_u64()));
        // A wake that races with the replay would add an entry to the hash.
        let without_wakes = format!("{failpoints};task-wakes=sleep(3600000)");
        let options = options.data_dir(self.path(folder)).env(FAILPOINTS, without_wakes);
        let mut node = self.start(options, Duration::ZERO);
        assert_at_level(&node, 5);
        wait_for_hashes(&node, &self.text(&format!("{folder}-status.json")));
        node.kill();
        node.remove_env(FAILPOINTS);
        node.add_env(FAILPOINTS, failpoints);
        node.restart();
        node
    }

    pub(super) fn restore(&self, backup: &str, after: Duration) -> Node {
        let node = self.start(NodeOptions::new().shards(1), after);
        run(&node, &format!("restore {}", self.path(backup)));
        node
    }
}

/// The record of level 1, and a node that runs on its data folder.
fn start_level_1() -> (TempDir, Node) {
    let folder = unpack("level-1.tar.gz");
    let node = NodeOptions::new().default_plugin().data_dir(folder.path().join("data")).start();
    (folder, node)
}

/// The versions of the plugins that a node's shards run.
fn plugin_versions(node: &Node) -> BTreeSet<String> {
    let status = node.status();
    let shards = status["shards"].as_array().unwrap().iter();
    shards.filter_map(|shard| shard["plugin"]["version"].as_str().map(str::to_owned)).collect()
}

#[test]
fn a_data_folder_of_level_1_is_replayed_raised_and_served() {
    let (folder, mut node) = start_level_1();
    let recorded = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();

    // The end of the log was never flushed: this build has to apply it as the older one did.
    wait_for_hashes(&node, &recorded("status.json"));
    assert_eq!(run(&node, "scan  --output json"), recorded("pairs.json"));
    assert!(run(&node, "operation list").contains("split"));
    assert_at_level(&node, 5);

    run(&node, "shard merge --sources shard_0,shard_2 --target shard_0");
    run(&node, "increment counter");
    node.kill();
    node.restart();
    assert_eq!(run(&node, "get counter"), "7\n");
    assert_eq!(run(&node, "scan ").lines().count(), recorded("pairs.json").lines().count());
}

#[test]
fn a_copy_of_a_data_folder_of_level_1_is_served_whole() {
    let record = Record::new("level-1.tar.gz");
    // The file was created later than it says.
    fs::write(record.path("data/origin"), "1").unwrap();
    let node = NodeOptions::new().default_plugin().data_dir(record.path("data")).start();
    assert!(node.stderr().contains("it is the new cluster"), "{}", node.stderr());
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
    assert_at_level(&node, 5);
}

#[test]
fn a_backup_with_the_module_of_level_1_is_restored_and_switched_to_the_embedded_one() {
    let (folder, old) = start_level_1();
    let pairs = fs::read_to_string(folder.path().join("pairs.json")).unwrap();
    let backup = folder.path().join("backup");
    let backup = backup.to_str().unwrap();
    let succeed = |node: &Node, arguments: &[&str]| {
        let ran = cli::run(&node.endpoint(), arguments);
        assert_eq!(ran.code, 0, "{arguments:?}: {ran:?}");
    };
    succeed(&old, &["backup", "create", backup]);

    let new = NodeOptions::new().default_plugin().shards(1).start();
    let embedded = plugin_versions(&new);
    succeed(&new, &["restore", backup]);
    assert_eq!(plugin_versions(&new), BTreeSet::from(["0.3.0".to_owned()]));
    assert_eq!(run(&new, "scan  --output json"), pairs);

    // The upgraded cluster lacks the embedded module, and the restored one was bootstrapped with
    // it.
    for node in [&old, &new] {
        succeed(node, &["plugin", "activate", "kv", embedded.first().unwrap().as_str()]);
        assert_eq!(plugin_versions(node), embedded);
        assert_eq!(run(node, "scan  --output json"), pairs);
    }
}
