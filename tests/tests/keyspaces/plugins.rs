//! Plugins in keyspaces: the shipped ones, configurations, and the size that the byte quota goes by.

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{Node, NodeOptions, binary, cli, shipped_version, wait_for};

const WITHIN: Duration = Duration::from_secs(120);

/// Answers with its configuration. It has the name and the version of a shipped plugin.
const TELLS: &str = r#"(module
    (@custom "raftkv" "name=lock\nversion=0.1.2\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "config" (func $config (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
        (if (i64.lt_s (call $next (i32.const 0) (i32.const 4096)) (i64.const 0)) (then (return)))
        (call $respond (i32.const 0) (i32.wrap_i64 (call $config (i32.const 0) (i32.const 4096))))))"#;

#[track_caller]
fn run(node: &Node, line: &str) -> String {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran.text().trim_end().to_owned()
}

#[test]
fn an_upload_takes_the_place_of_a_shipped_plugin_and_each_keyspace_configures_it() {
    upload_as_lock(&shipped_version("lock"));
}

#[test]
fn an_upload_keeps_its_place_when_a_later_patch_ships() {
    upload_as_lock("0.1.2");
}

fn upload_as_lock(version: &str) {
    let mut node = NodeOptions::new().shards(1).start();
    let files = fs::read_dir(node.data_dir().join("plugins")).unwrap().count();
    assert_eq!(files, 2, "only the module of `default` is stored and compiled at the start");
    let module = wat::parse_str(TELLS.replace("0.1.2", version)).unwrap();
    let answer = node.http().request("POST", "/admin/plugin", &module).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    run(&node, "keyspace create a --plugin lock --config one");
    run(&node, "keyspace create b --plugin lock");
    assert_eq!(run(&node, "--keyspace a call k x"), "one");
    run(&node, "keyspace configure a --config two");
    node.kill();
    node.restart();
    assert_eq!(run(&node, "--keyspace a call k x --query"), "two");
    assert_eq!(run(&node, "--keyspace b call k x"), "");
}

#[test]
fn the_byte_quota_follows_compressible_writes_and_deletes_and_is_not_inherited() {
    let node = NodeOptions::new().shards(1).start();
    let put = |key: &str, bytes: usize| {
        node.http().request("PUT", &format!("/ks/a/kv/{key}"), &vec![b'x'; bytes]).unwrap().status
    };
    let shown = || node.http().get("/admin/keyspace/a").unwrap().json();
    run(&node, "keyspace create a --max-bytes 1000000");
    assert_eq!([put("stays", 600_000), put("goes", 600_000)], [200; 2]);
    wait_for("the quota to be exceeded", WITHIN, || (put("probe", 1) == 507).then_some(()));
    run(&node, "--keyspace a delete goes");
    wait_for("writes to pass again", WITHIN, || (put("probe", 1) == 200).then_some(()));
    assert_eq!(shown()["bytes"], (5 + 8 + 600_000) + (5 + 8 + 1));
    run(&node, "keyspace delete a --force");
    run(&node, "keyspace create a --max-bytes 1000");
    assert_eq!(shown()["bytes"], 0);
    assert_eq!(node.http().get("/ks/a/kv/stays").unwrap().status, 404);
}

#[test]
fn the_plugin_tool_passes_a_configuration_of_at_most_4_kib() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    file("m.wasm", &wat::parse_str(TELLS).unwrap());
    file("commands.txt", b"x");
    file("longest", &[0xff; 4096]);
    file("longer", &[0xff; 4097]);
    for (line, code, words) in [
        ("test m.wasm --config limit=3", 0, r#"answers "limit=3""#),
        ("test m.wasm --config-file longest", 0, r#"answers "\xff\xff"#),
        ("test m.wasm --config-file longer", 2, "at most 4096 bytes"),
        ("test m.wasm --config-file missing", 2, "cannot read the configuration missing"),
        ("test m.wasm --config a --compare", 2, "cannot be used with"),
        ("check m.wasm", 0, "config       used"),
    ] {
        let mut tool = Command::new(binary("raft-kv-plugin"));
        let output = tool.current_dir(&folder).args(line.split(' ')).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && said.contains(words), "{line}: {said}");
    }
}
