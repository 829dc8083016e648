//! Shipped plugins of earlier releases, which later versions have replaced. Their modules are those of the records.

use std::{fs, path::PathBuf};

use raft_kv_tests::{Node, NodeOptions, files::files_with_suffix, shipped_version, workspace};
use serde_json::Value;
use tempfile::TempDir;

use super::{recorded::run, unpack};

/// Each plugin's versions in the releases 089484e1 and 667976ef.
const RELEASED: [(&str, [&str; 2]); 5] = [
    ("kv", ["0.5.0", "0.5.1"]),
    ("lock", ["0.1.2", "0.1.3"]),
    ("queue", ["0.1.2", "0.1.3"]),
    ("ledger", ["0.1.1", "0.1.2"]),
    ("etcd", ["0.1.0", "0.1.1"]),
];

fn records() -> [TempDir; 2] {
    ["level-3.tar.xz", "level-4.tar.xz"].map(unpack)
}

/// The name, version and file of each module.
fn released_modules(records: &[TempDir; 2]) -> Vec<(&'static str, &'static str, PathBuf)> {
    let mut modules = Vec::new();
    for (name, versions) in RELEASED {
        let keyspace = if name == "kv" { "default" } else { name };
        for (record, version) in records.iter().zip(versions) {
            let backup = record.path().join("data-backup").join(keyspace);
            modules.push((name, version, files_with_suffix(&backup, "wasm").remove(0)));
        }
    }
    modules
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn version_of(node: &Node, keyspace: &str) -> Value {
    let answer = node.http().request("GET", &format!("/admin/keyspace/{keyspace}"), b"");
    answer.unwrap().json()["plugin"]["version"].take()
}

#[test]
fn a_keyspace_is_created_with_a_released_version_upgraded_and_rolled_back() {
    let node = options().start();
    for (name, released, file) in released_modules(&records()) {
        run(&node, &format!("plugin upload {}", file.display()));
        let keyspace = format!("{name}-{}", released.replace('.', "-"));
        run(&node, &format!("keyspace create {keyspace} --plugin {name} --version {released}"));
        assert_eq!(version_of(&node, &keyspace), released);
        let newest = shipped_version(name);
        run(&node, &format!("plugin activate {name} {newest} --keyspace {keyspace}"));
        assert_eq!(version_of(&node, &keyspace), newest);
        run(&node, &format!("plugin rollback {name} --keyspace {keyspace}"));
        assert_eq!(version_of(&node, &keyspace), released);
    }
}

#[test]
fn a_released_version_is_activated_on_new_data() {
    let node = options().start();
    for (name, _) in RELEASED {
        run(&node, &format!("keyspace create {name} --plugin {name}"));
        assert_eq!(version_of(&node, name), shipped_version(name));
    }
    run(&node, "--keyspace kv put k v --ttl 1h");
    run(
        &node,
        r#"--keyspace lock call k {"op":"acquire","lock":"a","owner":"ann","ttl_ms":600000}"#,
    );
    run(&node, r#"--keyspace queue call k {"op":"send","body":"a"}"#);
    run(&node, r#"--keyspace ledger call k {"op":"open","account":"a","deposit":1}"#);
    for (name, released, file) in released_modules(&records()) {
        run(&node, &format!("plugin upload {}", file.display()));
        run(&node, &format!("plugin activate {name} {released} --keyspace {name}"));
        assert_eq!(version_of(&node, name), released);
    }
    assert_eq!(run(&node, "--keyspace kv get k"), "v\n");
}

#[test]
fn a_node_restarts_after_a_package_has_replaced_the_module_that_it_names() {
    let dist = workspace().join("plugins/dist");
    for (name, released, file) in released_modules(&records()) {
        let module = tempfile::NamedTempFile::new().unwrap();
        fs::copy(file, &module).unwrap();
        let mut node = options().plugin(module.path()).start();
        node.stop();
        fs::copy(dist.join(format!("{name}.wasm")), &module).unwrap();
        node.restart();
        assert_eq!(version_of(&node, "default"), released);
    }
}
