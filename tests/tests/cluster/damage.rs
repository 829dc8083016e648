//! `raft-kv check`: real damage of each kind is found, and the folder is left as it is.

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_tests::{
    Node, NodeOptions, cli,
    files::{
        copy_folder, cut, files_with_suffix, fingerprint, flip_byte, newest_raft_log, used_length,
    },
};
use serde_json::Value;

/// An offset in a log file, behind its header and that of its first batch.
const IN_FIRST_BATCH: usize = 50;

/// Checks a folder, which must not change by it. Returns the exit code and the report.
fn check(folder: &Path) -> (i32, Value) {
    let before = fingerprint(folder);
    let ran = cli::offline("check", folder, &["--output", "json"]);
    assert_eq!(fingerprint(folder), before);
    assert!(ran.stderr.is_empty(), "{}", ran.stderr);
    (ran.code, ran.json().remove(0))
}

async fn write(node: &Node, prefix: &str) {
    let client = node.client().await;
    for n in 0..40 {
        let value: Vec<u8> = (0..4096).map(|_| rand::random()).collect();
        client.put(format!("{prefix} {n}"), value).await.unwrap();
    }
}

fn largest_table(folder: &Path) -> PathBuf {
    let tables = files_with_suffix(folder, "sst").into_iter();
    tables.max_by_key(|table| table.metadata().unwrap().len()).unwrap()
}

/// Damages an entry, which the log does not notice when it is opened.
fn flip_an_entry(folder: &Path) {
    let log = newest_raft_log(folder);
    let offset = fs::read(&log).unwrap().windows(6).position(|bytes| bytes == b"key 20");
    flip_byte(&log, offset.unwrap());
}

fn flip_middle(file: &Path) {
    flip_byte(file, used_length(file) / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sound_folder_passes_after_a_kill_and_is_not_checked_while_in_use() {
    let mut node = NodeOptions::new().shards(1).start();
    write(&node, "key").await;
    let ran = cli::offline("check", node.data_dir(), &[]);
    assert!(ran.code == 3 && ran.stderr.contains("in use by a running node"), "{ran:?}");
    node.kill();
    let (code, found) = check(node.data_dir());
    assert_eq!((code, &found["findings"]), (0, &serde_json::json!([])), "{found}");
    let replica = &found["replicas"][1];
    assert!(replica["last"].as_u64().unwrap() > 40 && replica["shard"] == "shard_0", "{found}");
    let ran = cli::offline("check", &node.folder().join("none"), &[]);
    assert!(ran.code == 2 && ran.stderr.contains("holds no data"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_of_each_kind_is_found_and_named() {
    let mut node = NodeOptions::new().shards(1).start();
    node.stop();
    let old_log = node.folder().join("old-log");
    copy_folder(&node.data_dir().join("raft"), &old_log);
    node.restart();
    write(&node, "key").await;
    node.stop();
    let (code, found) = check(node.data_dir());
    assert!(code == 0 && found["replicas"][1]["rows"].as_u64().unwrap() >= 40, "{found}");

    let module = |folder: &Path| files_with_suffix(folder, "wasm").remove(0);
    let put_old_log_back = |folder: &Path| {
        fs::remove_dir_all(folder.join("raft")).unwrap();
        copy_folder(&old_log, &folder.join("raft"));
    };
    let rename_node = |folder: &Path| {
        let identity = fs::read_to_string(folder.join("identity.json")).unwrap();
        fs::write(folder.join("identity.json"), identity.replace("node1", "node9")).unwrap();
    };
    type Case<'a> = (&'a str, &'a str, &'a dyn Fn(&Path));
    let cases: [Case<'_>; 13] = [
        ("identity", "is damaged", &|folder| cut(&folder.join("identity.json"), 20)),
        ("identity", "is missing", &|folder| {
            fs::remove_file(folder.join("identity.json")).unwrap()
        }),
        ("record", "is node1's, not node9's", &rename_node),
        ("log", "was durable", &|folder| flip_byte(&newest_raft_log(folder), IN_FIRST_BATCH)),
        ("log", "shard_0: log entry", &flip_an_entry),
        ("log", "WITNESS is missing", &|folder| {
            fs::remove_file(folder.join("raft/WITNESS")).unwrap()
        }),
        ("log", "missing although it had one", &|folder| {
            fs::remove_dir_all(folder.join("raft")).unwrap()
        }),
        ("log", "but its Raft log ends at", &put_old_log_back),
        ("state", "checksum mismatch", &|folder| flip_middle(&largest_table(folder))),
        ("state", ".sst", &|folder| fs::remove_file(largest_table(folder)).unwrap()),
        ("state", "is missing", &|folder| fs::remove_dir_all(folder.join("state")).unwrap()),
        ("plugin", "SHA-256 is not its name", &|folder| flip_middle(&module(folder))),
        ("plugin", "is missing; shard_0 runs it", &|folder| {
            fs::remove_file(module(folder)).unwrap()
        }),
    ];
    for (number, (part, words, damage)) in cases.into_iter().enumerate() {
        let folder = node.folder().join(format!("damaged-{number}"));
        copy_folder(node.data_dir(), &folder);
        damage(&folder);
        let (code, found) = check(&folder);
        let is_named = found["findings"].as_array().unwrap().iter().any(|finding| {
            (&finding["severity"], &finding["part"]) == (&"damage".into(), &part.into())
                && finding["message"].as_str().unwrap().contains(words)
        });
        assert!(code == 1 && is_named, "{part}, {words}: {found}");
        let text = cli::offline("check", &folder, &[]).text();
        assert!(
            text.contains("What to do") && text.ends_with("The folder is damaged.\n"),
            "{text}"
        );
    }
}
