//! The data folders, backups and plugin of commit 0d2f02e8, as `scripts/record-data-folder.sh` recorded them.

use std::{fs, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};
use serde_json::Value;

use super::{
    WITHIN, keyspaces, messages,
    recorded::{Record, run},
};

const HOUR: Duration = Duration::from_secs(3600);

fn record() -> Record {
    Record::new("level-2.tar.gz")
}

/// The bodies of the messages that the plugin `queue` hands out.
fn receive(node: &Node) -> Vec<Value> {
    let answer = run(node, r#"call mail {"op":"receive","visibility_ms":600000,"max":9}"#);
    let answer: Value = serde_json::from_str(&answer).unwrap();
    answer["messages"].as_array().unwrap().iter().map(|message| message["body"].clone()).collect()
}

#[test]
fn a_data_folder_is_replayed_with_its_sessions_raised_and_given_keyspaces() {
    let record = record();
    let mut node = record.replay("data");
    let assert_whole = |node: &Node| {
        record.assert_retries_are_answered(node);
        assert_eq!(run(node, "scan  --output json"), record.text("pairs.json"));
    };
    assert_whole(&node);
    run(&node, "shard merge --sources shard_0,shard_2 --target shard_0");
    keyspaces::create(&node, "once");
    node.kill();
    node.restart();
    keyspaces::check(&node, "once");
    assert_whole(&node);
    messages::assert_delivered(&node, "jobs");
}

#[test]
fn a_backup_is_restored_with_its_versions_and_switched_to_todays_store() {
    let record = record();
    let node = record.restore("data-backup", Duration::ZERO);
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
    let module = fs::read(raft_kv_tests::workspace().join("plugins/dist/kv.wasm")).unwrap();
    let uploaded = node.http().request("POST", "/admin/plugin", &module).unwrap().json();
    run(&node, &format!("plugin activate kv {}", uploaded["plugin"]["version"].as_str().unwrap()));
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
}

#[test]
fn keys_of_a_folder_and_of_a_backup_expire_at_their_times() {
    let record = record();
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
    let record = record();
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
