//! Upgrading from commit cd76c8d: `raft-kv migrate`, and an older name.
//!
//! `format-2.tar.gz` is a folder that it wrote. The clusters here stand in for larger ones:
//! they run its module of the store at level 1, which has the same rows, records and log files, and their
//! folders are then labelled as format 2.

use std::{
    fs,
    path::{Path, PathBuf},
};

use raft_kv_tests::{
    ClusterOptions, Metrics, Node, NodeOptions,
    cli::{self, Ran},
    files::{self, fingerprint},
    wait_for, workspace,
};
use serde_json::Value;

use super::{WITHIN, holding, recorded::run, unpack};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_of_folders_gives_all_plugins_data_with_versions_and_ttls() {
    let (old, release) = (unpack("format-2.tar.gz"), unpack("level-2.tar.gz"));
    let options = holding().plugin(module_in(&old.path().join("node1"))).shards(4);
    let mut cluster = ClusterOptions::new().node(options).start();
    cluster.stop_balancer();
    for module in
        [release.path().join("queue.wasm"), workspace().join("tests/fixtures/kv-0.1.0.wasm")]
    {
        run(cluster.node(0), &format!("plugin upload {}", module.display()));
    }
    run(cluster.node(0), "plugin activate queue 0.1.0 --shards shard_2");
    run(cluster.node(0), "shard delete shard_3");
    let keys_of = |shard| {
        (0..80)
            .map(|n| format!("k{n}"))
            .filter(move |key| raft_kv_proto::slot_of(key.as_bytes(), 256) / 64 == shard)
    };
    let queue = keys_of(2).next().unwrap();
    // The folder of node3 misses all writes, and keeps a shard that is merged away.
    cluster.node_mut(2).stop();
    let stale = old.path().join("stale");
    files::copy_folder(cluster.node(2).data_dir(), &stale);
    super::restart(&mut cluster, 2);
    let client = cluster.client().await;
    client.apply(queue.as_str(), r#"{"op": "send", "body": "hello"}"#).await.unwrap();
    let mut written = Vec::new();
    for key in keys_of(0).chain(keys_of(1)) {
        client.put_with_ttl(key.as_str(), key.as_str(), 100 * WITHIN).await.unwrap();
        written.push((client.get_with_version(key.as_str()).await.unwrap(), key));
    }
    // One slot takes several blocks.
    let large = [1, 2, 3].map(|n| format!("{{{}}}{n}", written[0].1));
    for key in large {
        client.put(key.as_str(), "v".repeat(600_000)).await.unwrap();
        written.push((client.get_with_version(key.as_str()).await.unwrap(), key));
    }
    run(cluster.node(0), "shard merge --sources shard_0,shard_1 --target shard_0");
    cluster.assert_replicas_identical().await;
    (0..3).for_each(|place| cluster.node_mut(place).stop());
    let folders = [cluster.node(0).data_dir(), cluster.node(1).data_dir(), &stale];
    folders.into_iter().for_each(label_as_format_2);

    assert_refused(&folders[2..], 2, "those on node1, node2 are missing");
    for folders in [&folders[..], &folders[..2]] {
        let node = migrated(folders);
        let client = node.client().await;
        for (found, key) in &written {
            let (old, new) = (
                found.as_ref().unwrap(),
                client.get_with_version(key.as_str()).await.unwrap().unwrap(),
            );
            assert!(new.value == old.value && new.version == old.version, "{key}");
            assert!(
                (old.ttl.map(|ttl| ttl / 2)..=old.ttl).contains(&new.ttl),
                "{key}: {:?}",
                new.ttl
            );
        }
        let received =
            client.apply(queue.as_str(), r#"{"op": "receive", "visibility_ms": 1}"#).await;
        assert!(String::from_utf8_lossy(&received.unwrap()).contains("hello"));
        assert_eq!(client.admin().plugins().await.unwrap().len(), 4);
    }
}

#[test]
fn a_shard_that_is_in_none_of_the_folders_is_missed() {
    let mut cluster = ClusterOptions::new().node(holding().shards(1)).start();
    cluster.stop_balancer();
    run(cluster.node(0), "shard create far --nodes node3");
    cluster.agreed_view();
    (0..3).for_each(|place| cluster.node_mut(place).stop());
    let folders = [0, 1].map(|place| cluster.node(place).data_dir());
    folders.into_iter().for_each(label_as_format_2);
    assert_refused(&folders, 2, "give --data-dir the folders of all nodes");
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
