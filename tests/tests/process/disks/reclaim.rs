//! Deleted data gives its space back while the node runs.

use std::{path::Path, time::Instant};

use raft_kv_tests::{ClusterOptions, ClusterView, NodeOptions, files::files_below};

use super::*;
use crate::small_disks::SmallDisks;

/// Bytes of the files in a folder of a data folder.
fn bytes_of(data_dir: &Path, name: &str) -> u64 {
    let folder = data_dir.join(name);
    let bytes = |file| folder.join(file).metadata().map_or(0, |found| found.len());
    files_below(&folder).into_iter().map(bytes).sum()
}

/// A node on a roomy disk whose log has the bound of a disk of 128 MiB, and files of 1 MiB.
fn with_small_log() -> NodeOptions {
    NodeOptions::new().config("[raft]\nnode-log-bytes = 16777216\n")
}

/// Writes and deletes 6 MiB, which the log keeps even for a stopped replica, and waits for the sweep.
fn put_and_sweep(node: &Node) {
    put_all(node, 0..6 * VALUES_PER_MIB);
    delete_all(node, 0..6 * VALUES_PER_MIB);
    wait_for("a sweep", WITHIN, || {
        let is_begun = metric(node, "raftkv_storage_deleted_bytes") < MIB;
        (is_begun && bytes_of(node.data_dir(), "state") < 2 * MIB).then_some(())
    });
}

/// The manual lets a quarter of the bound stay.
fn wait_for_a_trimmed_log(node: &Node) {
    wait_for("the log to shrink", WITHIN, || {
        (bytes_of(node.data_dir(), "raft") <= 4 * MIB).then_some(())
    });
}

#[test]
fn the_log_is_trimmed_although_small_entries_follow_the_last_sweep() {
    let node = with_small_log().shards(8).start();
    put_and_sweep(&node);
    // These delete nothing, and so cause no other sweep.
    delete_all(&node, 0..300);
    wait_for_a_trimmed_log(&node);
}

#[test]
fn the_log_is_trimmed_once_a_replica_that_missed_the_sweep_has_caught_up() {
    let mut cluster = ClusterOptions::new().node(with_small_log()).start();
    cluster.node_mut(2).stop();
    put_and_sweep(cluster.node(0));
    cluster.launch(2);
    (0..3).for_each(|place| wait_for_a_trimmed_log(cluster.node(place)));
}

#[test]
fn the_log_is_trimmed_after_a_restart_that_follows_the_last_sweep() {
    let mut node = with_small_log().start();
    put_and_sweep(&node);
    node.kill();
    node.restart();
    wait_for_a_trimmed_log(&node);
}

#[test]
fn the_log_of_one_key_with_large_values_returns_to_its_bound_among_idle_shards() {
    let node = with_small_log().shards(128).start();
    let large: Vec<u8> = (0..3).flat_map(value).collect();
    for _ in 0..4 {
        // Raft-engine copies entries instead of waiting for their truncation if they are fewer than 32.
        (0..30).for_each(|_| assert_eq!(send(&node, "PUT", 0, &large), 200));
        wait_for("the log to return to its bound", WITHIN, || {
            (bytes_of(node.data_dir(), "raft") <= 18 * MIB).then_some(())
        });
    }
}

/// Slows the reads of large values down, from the node's next start on.
fn slow_reads_down(node: &mut Node) {
    let library = raft_kv_tests::preload::compile("slow_reads", node.folder());
    node.add_env("LD_PRELOAD", library.display().to_string());
}

#[test]
fn files_that_a_sweep_replaces_during_a_get_are_deleted() {
    let settings = "[storage]\nblock-cache-bytes = 0\nmemtable-bytes = 2097152\n";
    let mut node = NodeOptions::new().default_plugin().config(settings).start();
    let (kept, large) = (1000, Vec::from_iter((0..3).flat_map(value)));
    assert_eq!(send(&node, "PUT", kept, &large), 200);
    // The restart gives that value a file of its own, which needs no collection.
    node.stop();
    slow_reads_down(&mut node);
    node.restart();
    put_all(&node, 0..8 * VALUES_PER_MIB);
    delete_all(&node, 0..8 * VALUES_PER_MIB);
    // One get follows the other without a pause.
    let deadline = Instant::now() + WITHIN;
    while bytes_of(node.data_dir(), "state") >= 3 * MIB {
        assert!(Instant::now() < deadline, "the state does not shrink");
        assert_eq!(send(&node, "GET", kept, b""), 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
async fn a_cluster_that_filled_its_disks_takes_writes_again_once_its_keys_are_deleted() {
    let small = SmallDisks::new();
    let mut cluster = ClusterOptions::new().node(small.node_with_history()).create();
    let disks = [0, 1, 2].map(|place| small.mount(cluster.node(place).data_dir(), 128));
    cluster.launch_all();
    cluster.wait_until_ready();
    let node = cluster.node(0);

    let put = |number| send(node, "PUT", number, &value(number));
    let refused = (0..128 * VALUES_PER_MIB).find(|number| put(*number) != 200).unwrap();
    assert!(refused >= 16 * VALUES_PER_MIB, "only {refused} values were taken");
    assert!((0..3).any(|place| cluster.node(place).stderr().contains("is nearly full")));
    delete_all(node, 0..=refused);
    for disk in &disks {
        wait_for("the space of the state and the logs", WITHIN, || {
            (bytes_of(disk.path(), "state") < 4 * MIB && bytes_of(disk.path(), "raft") < 10 * MIB)
                .then_some(())
        });
    }

    let again = 1000..1000 + refused / 2;
    for number in again.clone() {
        wait_for("a put to be taken", WITHIN, || (put(number) == 200).then_some(()));
    }
    assert_all_there(node, again);
    for place in 0..3 {
        for name in ["raftkv_replicas_quarantined", "raftkv_storage_background_errors_total"] {
            assert_eq!(metric(cluster.node(place), name), 0, "{name}");
        }
    }
    cluster.assert_replicas_identical().await;
}

#[test]
fn on_a_roomy_disk_the_state_the_log_and_the_sizes_of_shards_follow_deletes() {
    // The log's files have 4 MiB, and all of them stay below its bound.
    let mut node = NodeOptions::new().config("[raft]\nnode-log-bytes = 67108864\n").start();
    let (all, kept) = (40 * VALUES_PER_MIB, 2 * VALUES_PER_MIB);
    put_all(&node, 0..all);
    let shards_bytes = || -> u64 {
        let view = ClusterView::of(&node.http().get("/admin/cluster").unwrap());
        let shards = view.json()["shards"].as_array().unwrap().iter();
        shards.map(|shard| shard["bytes"].as_u64().unwrap()).sum()
    };
    wait_for("flushes", WITHIN, || (shards_bytes() > 20 * MIB).then_some(()));
    assert!(bytes_of(node.data_dir(), "raft") > 40 * MIB);

    delete_all(&node, kept..all);
    wait_for("the state to shrink", WITHIN, || {
        (bytes_of(node.data_dir(), "state") < 4 * MIB && shards_bytes() < 4 * MIB).then_some(())
    });
    assert!(metric(&node, "raftkv_storage_deleted_bytes") < MIB);
    wait_for("the log to shrink", WITHIN, || {
        (bytes_of(node.data_dir(), "raft") < 12 * MIB).then_some(())
    });
    node.kill();
    node.restart();
    assert_all_there(&node, 0..kept);
    assert_eq!(send(&node, "GET", all - 1, b""), 404);
}

#[test]
fn overwritten_large_values_give_their_space_back_and_count_for_their_own_shard() {
    let options = NodeOptions::new().default_plugin().shards(1);
    let mut node = options.config("[storage]\nmemtable-bytes = 2097152\n").start();
    let created =
        node.http().request("POST", "/admin/keyspace", br#"{"keyspace": "small", "shards": 1}"#);
    assert!(created.unwrap().status < 300);
    for number in 0..500 {
        let put =
            node.http().request("PUT", &format!("/ks/small/kv/k{number}"), &value(number)[..1000]);
        assert_eq!(put.unwrap().status, 200);
    }
    // Every file keeps some values that are never overwritten.
    let all = 16 * VALUES_PER_MIB;
    for round in 0..4 {
        put_all(&node, (0..all).filter(|number| number % 4 >= round));
    }
    let assert_sizes = |node: &Node| {
        wait_for("the sizes of the folder and the shards", WITHIN, || {
            let view = ClusterView::of(&node.http().get("/admin/cluster").unwrap());
            let shards = view.json()["shards"].as_array().unwrap().iter();
            let mut sizes: Vec<u64> =
                shards.map(|shard| shard["bytes"].as_u64().unwrap() / MIB).collect();
            sizes.sort_unstable();
            let is_compact = bytes_of(node.data_dir(), "state") < 30 * MIB;
            (is_compact && matches!(sizes[..], [0, 13..=21])).then_some(())
        });
    };
    assert_sizes(&node);
    node.kill();
    node.restart();
    assert_sizes(&node);
    assert_all_there(&node, 0..all);
}
