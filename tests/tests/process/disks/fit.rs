//! A restore or a move that cannot fit says so at once.

use std::{ffi::OsStr, fs, os::unix::fs::PermissionsExt};

use raft_kv_tests::{
    NodeOptions, binary, cli,
    files::{files_with_suffix, flip_byte},
    http::Response,
};

use super::*;
use crate::small_disks::SmallDisks;

/// Of a shard that is moved. They fit into the memtables, so the shard reports a size of 0.
const MOVED_VALUES: u64 = 10 * VALUES_PER_MIB;

/// Leaves `default` as it is while it waits for its turn.
#[tokio::main]
async fn close_as_in_a_set(node: &Node, backup: &std::path::Path) {
    let (sender, mut has_turn) = tokio::sync::watch::channel(false);
    let options = raft_kv_backup::Options::new().on_progress(move |progress| {
        sender.send_modify(|has| *has |= progress.stage == raft_kv_backup::Stage::Preparing);
    });
    let client = node.client().await;
    tokio::select! {
        biased;
        _ = has_turn.wait_for(|has| *has) => {}
        ended = raft_kv_backup::restore_all(&client, backup, &options) => panic!("{ended:?}"),
    }
}

fn wait_for_less_room(node: &Node, mebibytes: u64) {
    wait_for("the node to see its room", WITHIN, || {
        (metric(node, "raftkv_storage_disk_room_bytes") <= mebibytes * MIB).then_some(())
    });
}

#[test]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
fn a_backup_is_restored_only_if_it_fits_once_compressed() {
    let small = SmallDisks::new();
    let (old, folder) = (Node::start(), tempfile::tempdir().unwrap());
    let run = |node: &Node, words: &[&str], name: &str| {
        let backup = folder.path().join(name);
        cli::run(&node.endpoint(), words.iter().map(OsStr::new).chain([backup.as_os_str()]))
    };
    let count = 12 * VALUES_PER_MIB;
    put_all(&old, 0..count);
    assert_eq!(run(&old, &["backup", "create"], "random").code, 0);
    let plain = vec![b'x'; value(0).len()];
    (0..count).for_each(|number| assert_eq!(send(&old, "PUT", number, &plain), 200));
    assert_eq!(run(&old, &["backup", "create"], "plain").code, 0);

    for (name, fits, is_closed) in
        [("random", false, false), ("random", false, true), ("plain", true, false)]
    {
        let mut node = small.node().start();
        let disk = small.move_folder(&mut node, "state", 128);
        if is_closed {
            close_as_in_a_set(&node, &folder.path().join(name));
        }
        // The reserve is 32 MiB.
        disk.leave(42);
        wait_for_less_room(&node, 10);
        let mut restored = run(&node, &["restore"], name);
        if !fits {
            let words = ["does not fit", "node node1 would get about 13 MiB", "make room"];
            assert!(words.iter().all(|words| restored.stderr.contains(words)), "{restored:?}");
            if is_closed {
                assert_eq!(node.http().get("/kv/k0").unwrap().status, 503);
            } else {
                assert_eq!(send(&node, "GET", 0, b""), 404, "the cluster is still open");
            }
            disk.make_room();
            wait_for("the node to see its room", WITHIN, || {
                (metric(&node, "raftkv_storage_disk_room_bytes") > 64 * MIB).then_some(())
            });
            restored = run(&node, &["restore"], name);
        }
        assert_eq!(restored.code, 0, "{name}: {restored:?}");
        assert_eq!(run(&node, &["backup", "compare"], name).code, 0, "{name}");
    }
}

/// A node with one shard, and with the balancer off.
fn start_sender(options: NodeOptions) -> Node {
    let node = options.shards(1).start();
    let answer = node.http().request("PUT", "/admin/balancer", br#"{"enabled":false}"#).unwrap();
    assert_eq!(answer.status, 200);
    node
}

fn start_receiver(options: NodeOptions, sender: &Node) -> Node {
    options.arg("--node-id=node2").arg(format!("--join={}", sender.address())).start()
}

fn add_replica(sender: &Node) -> Response {
    let (target, body) = ("/admin/shard/shard_0/replica?timeout=0", br#"{"node": "node2"}"#);
    sender.http().request("POST", target, body).unwrap()
}

/// The state and the message of an operation, once it has ended.
fn ended(sender: &Node, begun: &Response) -> (String, String) {
    assert!(matches!(begun.status, 200 | 202), "{}", begun.text());
    let target = format!("/admin/operation/{}", begun.json()["id"]);
    let operation = wait_for("the operation to end", WITHIN, || {
        Some(sender.http().get(&target).unwrap().json()).filter(|found| found["state"] != "running")
    });
    let text = |field: &str| operation[field].as_str().unwrap_or_default().to_owned();
    (text("state"), text("message"))
}

#[track_caller]
fn assert_rolled_back(sender: &Node, begun: &Response, words: &[&str]) {
    let (state, message) = ended(sender, begun);
    assert_eq!(state, "rolled_back", "{message}");
    assert!(words.iter().all(|words| message.contains(words)), "{message}");
}

#[test]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
fn a_move_whose_snapshot_finds_no_room_is_rolled_back_and_succeeds_with_room() {
    let small = SmallDisks::new();
    for (on_sender, name, words) in [
        (false, "state", "node node2 cannot store the shard's snapshot: it has 11 MiB"),
        (false, "snapshots", "node node2 cannot store the shard's snapshot: it has 11 MiB"),
        (true, "snapshots", "node node1 cannot make a snapshot of the shard"),
    ] {
        let mut sender = start_sender(small.node());
        let mut target = start_receiver(small.node(), &sender);
        let cramped = if on_sender { &mut sender } else { &mut target };
        let (folder, disk) = (cramped.data_dir().join(name), small.move_folder(cramped, name, 128));
        put_all(&sender, 0..MOVED_VALUES);
        // The reserve is 32 MiB, and a sender may use half of it.
        disk.leave(if on_sender { 12 } else { 38 });
        let words = [words, folder.to_str().unwrap(), "make room"];
        assert_rolled_back(&sender, &add_replica(&sender), &words);
        disk.make_room();
        let begun = wait_for("the room to be seen", WITHIN, || {
            Some(add_replica(&sender)).filter(|answer| answer.status != 409)
        });
        assert_eq!(ended(&sender, &begun).0, "done", "{words:?}");
        assert_all_there(&target, 0..MOVED_VALUES);
    }
}

#[test]
fn a_write_error_ends_a_fetch_and_rolls_the_move_back() {
    let sender = start_sender(NodeOptions::new());
    put_all(&sender, 0..MOVED_VALUES);
    // Writes beyond 8 MiB of a file fail.
    let (script, program) = (sender.folder().join("limited"), binary("raft-kv"));
    let program = fs::canonicalize(program).unwrap();
    let text = format!("#!/bin/sh\ntrap '' XFSZ\nulimit -f 16384\nexec {program:?} \"$@\"\n");
    // By another process: a file that this one has open for writing, even in a fork, cannot be run.
    let mut write = std::process::Command::new("sh");
    write.args(["-c", r#"printf %s "$1" > "$0""#]).arg(&script).arg(text);
    assert!(write.status().unwrap().success());
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let target = start_receiver(NodeOptions::new().program(script), &sender);
    let words = ["node node2 cannot store the shard's snapshot", "File too large"];
    assert_rolled_back(&sender, &add_replica(&sender), &words);
    assert!(!target.stderr().contains("fetched a snapshot"));
}

#[test]
fn a_snapshot_that_cannot_be_installed_rolls_the_move_back() {
    let sender = start_sender(NodeOptions::new());
    put_all(&sender, 0..MOVED_VALUES);
    let hold = sender.folder().join("hold");
    fs::write(&hold, "").unwrap();
    let point = format!("snapshot-fetch=hold({})", hold.display());
    let target = start_receiver(NodeOptions::new().env("RAFTKV_FAILPOINTS", point), &sender);
    let begun = add_replica(&sender);
    wait_for("the offer", WITHIN, || target.stderr().contains("fetching a snapshot").then_some(()));
    let table = files_with_suffix(&sender.data_dir().join("snapshots"), "sst").remove(0);
    flip_byte(&table, table.metadata().unwrap().len() as usize - 1);
    fs::remove_file(hold).unwrap();
    assert_rolled_back(&sender, &begun, &["node node2 cannot install the shard's snapshot"]);
    assert_eq!(ended(&sender, &add_replica(&sender)).0, "done");
    assert_all_there(&target, 0..MOVED_VALUES);
}
