//! A step that would lose or ignore something keeps it, or says so at that moment.

use std::{
    fs::{self, File},
    os::unix::fs::chown,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, binary, cli, wait_for};

const PATIENCE: Duration = Duration::from_secs(20);

/// Runs each line with `raft-kv-` before it, and expects its exit code and a part of its output.
#[track_caller]
fn expect(folder: &Path, endpoint: &str, rows: &[(&str, i32, &str)]) {
    let wrong = rows.iter().filter_map(|(line, code, part)| {
        let (program, words) = line.split_once(' ').unwrap();
        let mut command = Command::new(binary(&format!("raft-kv-{program}")));
        command.args(words.split(' ')).current_dir(folder).env("RAFT_KV_ENDPOINTS", endpoint);
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_right = output.status.code() == Some(*code) && said.contains(part);
        (!is_right).then(|| format!("{line}: {said}"))
    });
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[track_caller]
fn expect_in_log(node: &Node, parts: &[&str]) {
    let began = Instant::now();
    let missing = wait_for("the log", PATIENCE * 2, || {
        let log = node.stderr();
        let missing = Vec::from_iter(parts.iter().filter(|part| !log.contains(**part)));
        (missing.is_empty() || began.elapsed() > PATIENCE).then_some(missing)
    });
    assert!(missing.is_empty(), "the log lacks {missing:?}");
}

/// Writes a module that answers every call with nothing.
fn write_module(file: &Path, manifest: &str) {
    let text = format!(
        r#"(module (@custom "raftkv" "name=heir\nversion=1.0.0\n{manifest}\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (memory (export "memory") 1)
        (func (export "apply") (export "query") (export "migrate")
            (loop (br_if 0 (i64.ge_s (call $next (i32.const 0) (i32.const 9999)) (i64.const 0))))))"#
    );
    fs::write(file, wat::parse_str(text).unwrap()).unwrap();
}

#[test]
fn commands_name_what_they_replace_or_ignore() {
    let node = NodeOptions::new().shards(1).start();
    let folder = node.folder();
    write_module(&folder.join("heir.wasm"), r"abi=1.1\nlayout=1\ntakes-over=kv");
    write_module(&folder.join("old.wasm"), r"abi=1\nlayout=2");
    fs::write(folder.join("commands.txt"), "a\n@answers 5\n").unwrap();
    let rows = [
        ("client keyspace configure default --config a=1", 0, "done"),
        ("client keyspace configure default --config b=2", 0, "which was: a=1"),
        ("client plugin upload heir.wasm", 0, ""),
        ("client plugin activate heir 1.0.0 --dry-run", 0, ""),
        ("client put a 1", 0, ""),
        ("client plugin activate heir 1.0.0 --dry-run", 0, "one-way takeover"),
        ("plugin deploy heir.wasm --keyspace default --no-canary", 0, "warning: one-way takeover"),
        ("client keyspace create raw", 0, ""),
        ("plugin deploy heir.wasm --keyspace raw --no-canary", 0, "none were compared"),
        ("plugin check old.wasm", 0, "no effect with `abi=1`"),
        ("plugin test heir.wasm --determinism", 1, "1 unexpected result"),
        ("client certs init", 0, ""),
        ("client certs client ann", 0, ""),
        ("client certs client ann --renew", 0, "unless you revoke certs/replaced/ann.1.crt"),
        ("client certs client ann --renew", 0, "ann.2.crt"),
        ("client certs revoke certs/replaced/ann.1.crt", 0, "revoked"),
    ];
    expect(folder, &node.endpoint(), &rows);
    let read = |name: &str| fs::read(folder.join("certs").join(name)).unwrap();
    assert_ne!(read("replaced/ann.2.crt"), read("ann.crt"));
}

#[test]
fn a_node_warns_of_protections_that_are_off() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    expect(folder.path(), "", &[("client certs init", 0, ""), ("client certs node node1", 0, "")]);
    File::create(file("audit")).unwrap().set_len(256 << 20).unwrap();
    let mut node = (NodeOptions::new().shards(1).arg("--folder-moved"))
        .env("RAFT_KV_AUDIT_FILE", file("audit"))
        .env("RAFT_KV_PEERS_CA", file("certs/ca.crt"))
        .env("RAFT_KV_PEERS_CERT", file("certs/node1.crt"))
        .env("RAFT_KV_PEERS_KEY", file("certs/node1.key"))
        .start();
    expect(folder.path(), &node.endpoint(), &[("client --token rkv_a balancer off", 0, "")]);
    let warnings = [
        "even if it is an old backup",
        "keep the CA's key on another machine",
        "has no users and accepts any",
        "audit.old: archive it",
    ];
    expect_in_log(&node, &warnings);
    node.stop();
    // Only root can give a file away, or recover another user's folder.
    if chown(node.data_dir().join("identity.json"), Some(54321), None).is_ok() {
        let ran = cli::offline("recover", node.data_dir(), &[]);
        assert!(ran.stderr.contains("chown -R 54321"), "{ran:?}");
    }
}

#[test]
fn a_join_under_the_id_of_a_member_is_reported_on_both_sides() {
    let mut cluster = ClusterOptions::new().nodes(1).node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    let second = cluster.join(0);
    cluster.wait_until_ready();
    let warning = "its earlier replicas are discarded";
    assert!(!cluster.node(second).stderr().contains(warning));
    cluster.kill(second);
    wait_for("the node to count as down", PATIENCE, || {
        (cluster.view_at(0).node("node2")?["state"] == "down").then_some(())
    });
    fs::remove_dir_all(cluster.node(second).data_dir()).unwrap();
    cluster.join_again(second, 0);
    for place in [second, 0] {
        expect_in_log(cluster.node(place), &[warning]);
    }
}

#[test]
fn edits_of_the_users_file_keep_its_comments() {
    for text in [
        "# one\n[users.ann] # two\n# three\nread = [\n# four\n'z/', 'a/'] # five\nadmin = false # six\n",
        "[users]\n# one\nann = { read = ['z/', 'a/'] } # two\n# three\n",
        "# one\r\nusers.ann.read = ['z/', 'a/'] # two\r\n",
    ] {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("u"), text).unwrap();
        let rows = [
            ("client user --auth-file u add bob", 0, ""),
            ("client user --auth-file u revoke ann --read a/", 0, ""),
            ("client user --auth-file u grant ann --admin --read b/", 0, ""),
            ("client user --auth-file u grant ann --keyspace k --backup", 0, ""),
            ("client user --auth-file u remove bob", 0, ""),
            (
                "client user --auth-file u list",
                0,
                r#"ann: read "b/", read "z/", admin, backup in k"#,
            ),
        ];
        expect(folder.path(), "", &rows);
        let edited = fs::read_to_string(folder.path().join("u")).unwrap();
        let mut comments = text.lines().filter_map(|line| line.split_once('#'));
        assert!(comments.all(|(_, comment)| edited.contains(comment)), "{edited}");
    }
}
