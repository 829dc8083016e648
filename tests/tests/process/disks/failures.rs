//! A node exits if its database stops accepting writes.

use std::fs;

use raft_kv_tests::{
    NodeOptions,
    files::{files_with_suffix, flip_byte},
    http::Connection,
};

use super::*;
use crate::small_disks::SmallDisks;

#[track_caller]
fn assert_ends(node: &mut Node, words: &[&str]) {
    assert_eq!(node.wait_until_ended(WITHIN).code(), Some(3));
    let stderr = node.stderr();
    assert!(words.iter().all(|words| stderr.contains(words)), "{words:?}");
}

/// Begins a split, which flushes. The node may end before it answers.
fn cause_a_flush(node: &Node) {
    let (target, body) =
        ("/admin/shard/shard_0/split?timeout=0", br#"{"new_shards":["shard_0","b"]}"#);
    let _ = Connection::open(node.address()).and_then(|mut to| to.request("POST", target, body));
}

#[test]
fn a_failed_flush_ends_the_node_and_a_restart_loses_nothing() {
    let mut node = Node::start();
    put_all(&node, 0..4);
    let (state, away) = (node.data_dir().join("state"), node.folder().join("away"));
    fs::rename(&state, &away).unwrap();
    cause_a_flush(&node);
    assert_ends(&mut node, &["takes no more writes", "No such file", "check that disk"]);
    fs::rename(&away, &state).unwrap();
    node.restart();
    assert_all_there(&node, 0..4);
    put_all(&node, 4..5);
}

#[test]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
fn a_flush_that_finds_no_room_ends_the_node_which_starts_again_only_with_room() {
    let small = SmallDisks::new();
    let mut node = small.node().start();
    let state = node.data_dir().join("state");
    let disk = small.move_folder(&mut node, "state", 256);
    put_all(&node, 0..4);
    disk.fill();
    cause_a_flush(&node);
    assert_ends(&mut node, &["takes no more writes", "No space left", "make room"]);
    disk.fill();
    node.launch();
    assert_ends(&mut node, &[state.to_str().unwrap(), "needs 16 MiB to start"]);
    disk.make_room();
    node.restart();
    assert_all_there(&node, 0..4);
}

#[test]
fn a_compaction_that_meets_a_damaged_file_ends_an_idle_node() {
    assert_damage_ends_node(NodeOptions::new().config("[storage]\nblob-bytes = \"1GiB\"\n"), "sst");
}

#[test]
fn a_collection_that_meets_a_damaged_blob_ends_an_idle_node() {
    assert_damage_ends_node(NodeOptions::new(), "blob");
}

fn assert_damage_ends_node(options: NodeOptions, suffix: &str) {
    let mut node = options.shards(1).start();
    put_all(&node, 0..16);
    node.stop();
    let mark = &value(0)[1000..1032];
    let (file, offset) = (files_with_suffix(node.data_dir(), suffix).into_iter())
        .find_map(|file| {
            let offset = fs::read(&file).unwrap().windows(mark.len()).position(|at| at == mark)?;
            Some((file, offset))
        })
        .unwrap();
    node.restart();
    flip_byte(&file, offset);
    // No request reads the damaged value, and none follows the deletes.
    delete_all(&node, 1..16);
    assert_ends(&mut node, &["takes no more writes", "Corruption", "an empty data folder"]);
}
