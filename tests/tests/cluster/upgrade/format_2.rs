//! Upgrading from commit cd76c8d: `raft-kv migrate`, and an older name.
//!
//! `format-2.tar.gz` is a folder that it wrote. The clusters of `format-2-clusters.tar.xz` stand in for larger ones:
//! see `scripts/record-format-2.sh`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_tests::{
    ClusterOptions, Metrics, Node, NodeOptions,
    cli::{self, Ran},
    files::{self, fingerprint},
    wait_for,
};
use serde_json::Value;

use super::{
    WITHIN,
    recorded::{Record, run},
    unpack,
};

fn migrate(folders: &[&Path], to: &Path) -> Ran {
    let mut arguments: Vec<&str> = folders[1..].iter().map(|path| path.to_str().unwrap()).collect();
    arguments.extend(["--to", to.to_str().unwrap()]);
    cli::offline("migrate", folders[0], &arguments)
}

#[track_caller]
fn assert_refused(folders: &[&Path], code: i32, reason: &str) {
    let to = tempfile::tempdir().unwrap();
    let ran = migrate(folders, to.path());
    assert!(ran.code == code && ran.stderr.contains(reason), "{ran:?}");
    assert!(!to.path().join("manifest.json").exists());
}

/// A new node with the data of these folders, which stay as they are.
fn migrated(folders: &[&Path]) -> Node {
    let prints = || folders.iter().map(|folder| fingerprint(folder)).collect::<Vec<_>>();
    let (before, to) = (prints(), tempfile::tempdir().unwrap());
    let ran = migrate(folders, to.path());
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(prints(), before);
    let node = NodeOptions::new().default_plugin().shards(2).start();
    run(&node, &format!("restore {}", to.path().display()));
    node
}

fn label_as_format_2(folder: &Path) {
    let file = folder.join("identity.json");
    let mut identity: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    identity["format"] = 2.into();
    fs::write(file, identity.to_string()).unwrap();
}

fn module_in(folder: &Path) -> PathBuf {
    files::files_with_suffix(&folder.join("plugins"), "wasm").remove(0)
}

#[tokio::test]
async fn a_recorded_folder_is_migrated_as_its_refusal_says_and_switched_to_todays_store() {
    let recorded = unpack("format-2.tar.gz");
    let folder = recorded.path().join("node1");
    let mut refusing = NodeOptions::new().default_plugin().data_dir(&folder).create();
    refusing.launch();
    assert_eq!(refusing.wait_until_ended(WITHIN).code(), Some(2));
    assert!(refusing.stderr().contains("`raft-kv migrate`"), "{}", refusing.stderr());

    let node = migrated(&[&folder]);
    let (client, pairs) = (node.client().await, run(&node, "scan  --output json"));
    let plugins = client.admin().plugins().await.unwrap();
    let embedded = plugins.iter().find(|plugin| plugin.version != "0.2.0").unwrap();
    run(&node, &format!("plugin activate kv {}", embedded.version));
    assert_eq!(run(&node, "scan  --output json"), pairs);
    assert_eq!(pairs.lines().count(), 200);
    let next = client.put("new", "v").await.unwrap();
    for n in 0..200 {
        let found = client.get_with_version(format!("k{n}")).await.unwrap().unwrap();
        assert_eq!(found.value, format!("v{n}"));
        assert!(found.version < next);
    }
}

#[tokio::test]
async fn a_majority_of_folders_gives_all_plugins_data_with_versions_and_ttls() {
    let record = Record::new("format-2-clusters.tar.xz");
    let folders = ["node1", "node2", "stale"].map(|name| record.path(&format!("merged/{name}")));
    let folders = folders.each_ref().map(Path::new);
    assert_refused(&folders[2..], 2, "those on node1, node2 are missing");
    for folders in [&folders[..], &folders[..2]] {
        let node = migrated(folders);
        for line in record.text("pairs.json").lines() {
            let mut old: Value = serde_json::from_str(line).unwrap();
            let get = format!("get {} --output json", old["key"].as_str().unwrap());
            let mut new: Value = serde_json::from_str(&run(&node, &get)).unwrap();
            let [old_ttl, new_ttl] =
                [&mut old, &mut new].map(|pair| pair["ttl_ms"].take().as_u64());
            assert!(new == old, "{get}");
            assert!(
                (old_ttl.map(|ttl| ttl / 2)..=old_ttl).contains(&new_ttl),
                "{get}: {new_ttl:?}"
            );
        }
        let received = run(&node, r#"call k0 {"op":"receive","visibility_ms":1}"#);
        assert!(received.contains("hello"), "{received}");
        assert_eq!(node.client().await.admin().plugins().await.unwrap().len(), 4);
    }
}

#[test]
fn a_shard_that_is_in_none_of_the_folders_is_missed() {
    let record = Record::new("format-2-clusters.tar.xz");
    let folders = ["far/node1", "far/node2"].map(|name| record.path(name));
    assert_refused(
        &folders.each_ref().map(Path::new),
        2,
        "give --data-dir the folders of all nodes",
    );
}

#[test]
fn folders_that_are_unclean_foreign_running_or_incomplete_are_refused() {
    let (recorded, killed) = (unpack("format-2.tar.gz"), unpack("level-1.tar.gz"));
    let (folder, killed) = (recorded.path().join("node1"), killed.path().join("data"));
    assert_refused(&[&killed], 2, "needs no migration");
    label_as_format_2(&killed);
    assert_refused(&[&killed], 2, "was not stopped cleanly");
    assert_refused(&[&folder, &killed], 2, "are of different clusters");
    assert_refused(&[&folder, &folder], 2, "are both of node node1");
    assert_refused(&[recorded.path()], 2, "holds no data of a cluster's node");
    for (to, reason) in [(&*folder.join("a/b"), "is inside"), (recorded.path(), "is not empty")] {
        let ran = migrate(&[&folder], to);
        assert!(ran.code == 2 && ran.stderr.contains(reason), "{ran:?}");
    }

    let lock = fs::File::open(folder.join("lock")).unwrap();
    lock.lock().unwrap();
    assert_refused(&[&folder], 3, "in use by a running node");
    lock.unlock().unwrap();

    files::flip_byte(&folder.join("state/000012.sst"), 100);
    assert_refused(&[&folder], 3, "copy the whole folder again");
    let recorded = unpack("format-2.tar.gz");
    let folder = recorded.path().join("node1");
    files::flip_byte(&module_in(&folder), 100);
    assert_refused(&[&folder], 2, "missing or damaged in all folders");
    fs::remove_dir_all(folder.join("raft")).unwrap();
    assert_refused(&[&folder], 3, "the Raft log of shard shard_0 is missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_messages_are_also_served_under_the_name_of_that_release() {
    let mut cluster = ClusterOptions::new().start();
    let client = cluster.client().await;
    client.transfer_leader("shard_0", "node1").await.unwrap();
    cluster.kill(2);
    let (new, old) = wait_for("a dropped message", WITHIN, || {
        cluster.request(0, "POST", "/admin/shard/shard_0/set-time", r#"{"dry_run": true}"#);
        let metrics = Metrics::of(cluster.node(0));
        let of = |name| metrics.sum(name, &[r#"peer="node3""#]);
        let new = of("raftkv_peer_dropped_messages_total");
        (new > 0.0).then(|| (new, of("raftkv_peer_dropped_messages")))
    });
    assert_eq!(old, new);
}
