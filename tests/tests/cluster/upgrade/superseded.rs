//! Shipped plugins of earlier releases, which later versions have replaced.

use std::{fs, path::PathBuf};

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, shipped_version, workspace};
use serde_json::Value;

use super::{HOLD, recorded::run, restart};

/// Each plugin's versions in the releases 089484e1 and 667976ef.
const RELEASED: [(&str, [&str; 2]); 5] = [
    ("kv", ["0.5.0", "0.5.1"]),
    ("lock", ["0.1.2", "0.1.3"]),
    ("queue", ["0.1.2", "0.1.3"]),
    ("ledger", ["0.1.1", "0.1.2"]),
    ("etcd", ["0.1.0", "0.1.1"]),
];

fn released_modules() -> impl Iterator<Item = (&'static str, &'static str)> {
    RELEASED.into_iter().flat_map(|(name, versions)| versions.map(|version| (name, version)))
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn released_kv(version: &str) -> PathBuf {
    workspace().join(format!("plugins/dist/kv-{version}.wasm"))
}

fn version_of(node: &Node, keyspace: &str) -> Value {
    let answer = node.http().request("GET", &format!("/admin/keyspace/{keyspace}"), b"");
    answer.unwrap().json()["plugin"]["version"].take()
}

#[test]
fn a_keyspace_is_created_with_a_released_version_upgraded_and_rolled_back() {
    let node = options().start();
    for (name, released) in released_modules() {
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
fn a_released_version_is_activated_on_new_data_without_an_upload() {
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
    for (name, released) in released_modules() {
        run(&node, &format!("plugin activate {name} {released} --keyspace {name}"));
        assert_eq!(version_of(&node, name), released);
    }
    assert_eq!(run(&node, "--keyspace kv get k"), "v\n");
}

#[test]
fn a_node_restarts_after_a_package_has_replaced_the_module_that_it_names() {
    let dist = workspace().join("plugins/dist");
    for (name, released) in released_modules() {
        let module = tempfile::NamedTempFile::new().unwrap();
        fs::copy(dist.join(format!("{name}-{released}.wasm")), &module).unwrap();
        let mut node = options().plugin(module.path()).start();
        node.stop();
        fs::copy(dist.join(format!("{name}.wasm")), &module).unwrap();
        node.restart();
        assert_eq!(version_of(&node, "default"), released);
    }
}

#[test]
fn initial_members_agree_on_the_released_default_if_one_proposes_it() {
    for (proposer, proposed, level, expected) in [
        (0, "0.5.1", "4", "0.5.1"),
        (0, "0.5.0", "3", "0.5.0"),
        (2, "0.5.0", "3", "0.5.0"),
        (2, "0.5.0", "2", "0.4.0"),
    ] {
        let mut cluster = ClusterOptions::new().node(options()).create();
        cluster.node_mut(proposer).add_argument("--plugin");
        cluster.node_mut(proposer).add_argument(released_kv(proposed));
        cluster.node_mut(1).add_env(HOLD, level);
        cluster.launch_all();
        cluster.wait_until_ready();
        cluster.kill(proposer);
        restart(&mut cluster, proposer);
        (0..3).for_each(|place| assert_eq!(version_of(cluster.node(place), "default"), expected));
    }
}
