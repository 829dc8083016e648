//! The data folders, backups and plugin of commit 0d2f02e8, as `scripts/record-data-folder.sh` recorded them.

use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

use raft_kv_tests::{Node, NodeOptions, WallClock, cli, wait_for};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    WITHIN, cluster_command, format_of, keyspaces,
    recorded::{hashes, run},
    unpack,
};

const HOUR: Duration = Duration::from_secs(3600);

struct Record(TempDir);

impl Record {
    fn new() -> Self {
        Record(unpack("level-2"))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Starts a node whose clock shows a time this long after the recording.
    fn start(&self, options: NodeOptions, after: Duration) -> Node {
        let then = self.text("time").trim().parse::<i64>().unwrap() + 1 + after.as_secs() as i64;
        let mut node = options.default_plugin().create();
        WallClock::of(&mut node)
            .set_ahead(1000 * then - UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
        node.launch();
        node.wait_until_ready();
        node
    }

    /// Starts a node on a folder, and checks that it replays the log to the release's state hashes.
    fn replay(&self, folder: &str) -> Node {
        let found = cli::offline("check", self.path(folder).as_ref(), &["--output", "json"]).json();
        let mut replicas = found[0]["replicas"].as_array().unwrap().iter();
        assert!(replicas.any(|replica| replica["applied"].as_u64() < replica["last"].as_u64()));
        let node = self.start(NodeOptions::new().data_dir(self.path(folder)), Duration::ZERO);
        let status = self.text(&format!("{folder}-status.json"));
        let expected = hashes(&serde_json::from_str(&status).unwrap());
        wait_for(format!("{expected:?}"), WITHIN, || {
            (hashes(&node.status()) == expected).then_some(())
        });
        run(&node, &format!("backup compare {}-backup", self.path(folder)));
        node
    }

    fn restore(&self, backup: &str, after: Duration) -> Node {
        let node = self.start(NodeOptions::new().shards(1), after);
        run(&node, &format!("restore {}", self.path(backup)));
        node
    }
}

/// The bodies of the messages that the plugin `queue` hands out.
fn receive(node: &Node) -> Vec<Value> {
    let answer = run(node, r#"call mail {"op":"receive","visibility_ms":600000,"max":9}"#);
    let answer: Value = serde_json::from_str(&answer).unwrap();
    answer["messages"].as_array().unwrap().iter().map(|message| message["body"].clone()).collect()
}

#[test]
fn a_data_folder_is_replayed_with_its_sessions_raised_and_given_keyspaces() {
    let record = Record::new();
    let mut node = record.replay("data");
    let assert_whole = |node: &Node| {
        for key in ["flushed", "replayed"] {
            let headers = [("idempotency-key", key)];
            let retry =
                node.http().request_with_headers("POST", "/kv/once/increment", &headers, b"");
            assert_eq!(retry.unwrap().text(), record.text(&format!("{key}.json")));
        }
        assert_eq!(run(node, "scan  --output json"), record.text("pairs.json"));
    };
    assert_whole(&node);
    keyspaces::assert_refused(&node);
    assert_eq!(format_of(&node), 10);
    assert_eq!(cluster_command(&node, "raise-level").text(), "feature level 3\n");
    run(&node, "shard merge --sources shard_0,shard_2 --target shard_0");
    keyspaces::create(&node, "once");
    node.kill();
    node.restart();
    keyspaces::check(&node, "once");
    assert_whole(&node);
}

#[test]
fn a_backup_is_restored_with_its_versions_and_switched_to_todays_store() {
    let record = Record::new();
    let node = record.restore("data-backup", Duration::ZERO);
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
    let module = fs::read(raft_kv_tests::workspace().join("plugins/dist/kv.wasm")).unwrap();
    let uploaded = node.http().request("POST", "/admin/plugin", &module).unwrap().json();
    run(&node, &format!("plugin activate kv {}", uploaded["plugin"]["version"].as_str().unwrap()));
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
}

#[test]
fn keys_of_a_folder_and_of_a_backup_expire_at_their_times() {
    let record = Record::new();
    let opened = record.start(NodeOptions::new().data_dir(record.path("data")), 2 * HOUR);
    for node in [opened, record.restore("data-backup", 2 * HOUR)] {
        for prefix in ["flushed", "replayed"] {
            let get = || cli::run(&node.endpoint(), ["get", &format!("{prefix}/brief")]);
            wait_for("the key to expire", WITHIN, || (get().code == 1).then_some(()));
            assert_eq!(run(&node, &format!("get {prefix}/expiring")), "in a century\n");
        }
    }
}

#[test]
fn a_plugin_of_the_sdk_runs_on_its_folder_on_its_backup_and_in_a_new_cluster() {
    let record = Record::new();
    for node in [record.replay("queue"), record.restore("queue-backup", Duration::ZERO)] {
        assert_eq!(receive(&node), ["first", "second"]);
    }
    let node = NodeOptions::new().shards(1).start();
    run(&node, &format!("plugin upload {}", record.path("queue.wasm")));
    run(&node, "plugin activate queue 0.1.0");
    run(&node, r#"call mail {"op":"send","body":"new"}"#);
    assert_eq!(receive(&node), ["new"]);
    assert!(receive(&node).is_empty());
}
