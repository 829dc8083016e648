//! Which crate may depend on which, be it ours or not.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use raft_kv_tests::workspace;
use toml::{Table, Value};

use crate::support::{cargo_tree, code_of, manifest};

/// The crates, their folders, and which of ours they may depend on, directly or not; tests and
/// benchmarks may depend on all.
const CRATES: &[(&str, &str, &[&str])] = &[
    ("raft-kv-sdk", "sdk", &[]),
    ("raft-kv-formats", "proto/formats", &[]),
    ("raft-kv-proto", "proto", &["raft-kv-formats"]),
    ("raft-kv-users", "proto/users", &[]),
    ("raft-kv-tls", "proto/tls", &[]),
    ("raft-lite", "raft-lite", &[]),
    ("raft-kv-topology", "host/topology", &["raft-kv-formats", "raft-lite"]),
    (
        "raft-kv-controller",
        "host/controller",
        &["raft-kv-formats", "raft-kv-topology", "raft-lite"],
    ),
    (
        "raft-lite-sim",
        "tests/sim",
        &["raft-kv-controller", "raft-kv-formats", "raft-kv-topology", "raft-lite"],
    ),
    ("raft-kv-client", "client", &["raft-kv-formats", "raft-kv-proto", "raft-kv-tls"]),
    (
        "raft-kv-backup",
        "client/backup",
        &["raft-kv-client", "raft-kv-formats", "raft-kv-proto", "raft-kv-tls"],
    ),
    (
        "raft-kv-cli",
        "client/cli",
        &[
            "raft-kv-backup",
            "raft-kv-client",
            "raft-kv-formats",
            "raft-kv-proto",
            "raft-kv-tls",
            "raft-kv-users",
        ],
    ),
    (
        "raft-kv-load",
        "client/load",
        &["raft-kv-client", "raft-kv-formats", "raft-kv-proto", "raft-kv-tls"],
    ),
    ("raft-kv-common", "host/common", &[]),
    ("raft-kv-sandbox", "host/sandbox", &["raft-kv-common"]),
    (
        "raft-kv-storage",
        "host/storage",
        &["raft-kv-common", "raft-kv-formats", "raft-kv-topology", "raft-lite"],
    ),
    (
        "raft-kv-engine",
        "host/engine",
        &[
            "raft-kv-common",
            "raft-kv-formats",
            "raft-kv-sandbox",
            "raft-kv-storage",
            "raft-kv-topology",
            "raft-lite",
        ],
    ),
    (
        "raft-kv-peer",
        "host/peer",
        &[
            "raft-kv-common",
            "raft-kv-formats",
            "raft-kv-proto",
            "raft-kv-tls",
            "raft-kv-topology",
            "raft-lite",
        ],
    ),
    (
        "raft-kv-service",
        "host/service",
        &[
            "raft-kv-common",
            "raft-kv-controller",
            "raft-kv-engine",
            "raft-kv-formats",
            "raft-kv-peer",
            "raft-kv-plugin-kv",
            "raft-kv-proto",
            "raft-kv-sandbox",
            "raft-kv-sdk",
            "raft-kv-storage",
            "raft-kv-tls",
            "raft-kv-topology",
            "raft-kv-users",
            "raft-lite",
        ],
    ),
    (
        "raft-kv-plugin-tool",
        "host/plugin-tool",
        &[
            "raft-kv-client",
            "raft-kv-common",
            "raft-kv-engine",
            "raft-kv-formats",
            "raft-kv-proto",
            "raft-kv-sandbox",
            "raft-kv-storage",
            "raft-kv-tls",
            "raft-kv-topology",
            "raft-lite",
        ],
    ),
    ("raft-kv-plugin-kv", "plugins/kv", &["raft-kv-sdk"]),
    ("raft-kv-plugin-counter", "plugins/counter", &["raft-kv-sdk"]),
    ("raft-kv-plugin-ledger", "plugins/ledger", &["raft-kv-sdk"]),
    ("raft-kv-plugin-lock", "plugins/lock", &["raft-kv-sdk"]),
    ("raft-kv-plugin-queue", "plugins/queue", &["raft-kv-sdk"]),
];

/// The names of a crate's dependencies, for tests left out.
fn dependencies(manifest: &Table) -> BTreeSet<String> {
    let names = |table: &Table| {
        let tables = ["dependencies", "build-dependencies"].into_iter();
        let tables = tables.filter_map(|name| table.get(name)?.as_table());
        tables.flat_map(|table| table.keys().cloned()).collect::<Vec<_>>()
    };
    let mut found: BTreeSet<String> = names(manifest).into_iter().collect();
    if let Some(targets) = manifest.get("target").and_then(Value::as_table) {
        found.extend(targets.values().filter_map(Value::as_table).flat_map(names));
    }
    found
}

/// The names of our own crates.
fn ours() -> BTreeSet<String> {
    let root = manifest(".");
    let members = root["workspace"]["members"].as_array().unwrap();
    let name = |member: &Value| {
        let manifest = manifest(member.as_str().unwrap());
        manifest["package"]["name"].as_str().unwrap().to_owned()
    };
    members.iter().map(name).collect()
}

#[test]
fn crates_depend_only_on_those_they_may() {
    let ours = ours();
    for &(name, folder, allowed) in CRATES {
        let manifest = manifest(folder);
        assert_eq!(manifest["package"]["name"].as_str(), Some(name));
        let tree = cargo_tree(&["-p", name, "-e", "no-dev", "--prefix", "none"]);
        let names = tree.lines().skip(1).filter_map(|line| line.split(' ').next());
        let dependencies: BTreeSet<String> = names.map(str::to_owned).collect();
        let wrong: Vec<&String> = dependencies
            .intersection(&ours)
            .filter(|dependency| !allowed.contains(&dependency.as_str()))
            .collect();
        assert!(wrong.is_empty(), "{name} may not depend on {wrong:?}");
    }
    for name in ["tonic", "tokio", "rocksdb", "wasmtime"] {
        assert!(!dependencies(&manifest("raft-lite")).contains(name), "raft-lite and {name}");
    }
}

#[test]
fn rocksdb_and_wasmtime_each_belong_to_one_crate() {
    let (ours, packages) = (ours(), locked());
    for (library, owner) in [
        ("rocksdb", "raft-kv-storage"),
        ("wasmtime", "raft-kv-sandbox"),
        ("wasmparser", "raft-kv-sandbox"),
        ("wasm-encoder", "raft-kv-sandbox"),
    ] {
        let users = ours.iter().filter(|name| packages[name.as_str()].1.contains(library));
        assert_eq!(users.collect::<Vec<_>>(), [owner], "{library}");
    }
}

/// These are in its closure all the same, because tonic needs them.
#[test]
fn the_service_cannot_name_a_type_of_http() {
    let direct = dependencies(&manifest("host/service"));
    for name in ["axum", "http", "http-body", "http-body-util", "hyper", "hyper-util", "tower"] {
        assert!(!direct.contains(name), "raft-kv-service and {name}");
    }
}

#[test]
fn only_the_programs_and_the_tests_use_anyhow() {
    for (name, folder, _) in CRATES {
        assert!(!dependencies(&manifest(folder)).contains("anyhow"), "{name} and anyhow");
    }
}

/// Each package of the lock file: its versions, and the names it depends on.
fn locked() -> BTreeMap<String, (Vec<String>, BTreeSet<String>)> {
    let lock: Table = fs::read_to_string(workspace().join("Cargo.lock")).unwrap().parse().unwrap();
    let mut packages: BTreeMap<String, (Vec<String>, BTreeSet<String>)> = BTreeMap::new();
    for package in lock["package"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap().to_owned();
        let (versions, needs) = packages.entry(name).or_default();
        versions.push(package["version"].as_str().unwrap().to_owned());
        if let Some(dependencies) = package.get("dependencies").and_then(Value::as_array) {
            let names = dependencies.iter().map(|d| d.as_str().unwrap());
            // A version follows the name where there is more than one.
            needs.extend(names.map(|d| d.split(' ').next().unwrap().to_owned()));
        }
    }
    packages
}

#[test]
fn the_large_dependencies_come_in_one_version() {
    let packages = locked();
    for name in [
        "wasmtime",
        "wasmtime-environ",
        "tonic",
        "prost",
        "hyper",
        "h2",
        "http",
        "axum",
        "tower",
        "tokio",
        "bytes",
        "rocksdb",
        "raft",
        "raft-engine",
        "protobuf",
    ] {
        let (versions, _) = packages.get(name).unwrap_or_else(|| panic!("no {name}"));
        assert_eq!(versions.len(), 1, "{name}: {versions:?}");
    }
}

/// All that a package depends on, directly or not; what only its own tests need
/// is among it.
fn closure(
    packages: &BTreeMap<String, (Vec<String>, BTreeSet<String>)>,
    name: &str,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = vec![name.to_owned()];
    while let Some(next) = open.pop() {
        for need in &packages[&next].1 {
            if found.insert(need.clone()) {
                open.push(need.clone());
            }
        }
    }
    found
}

#[test]
fn light_crates_link_no_heavy_ones() {
    let packages = locked();
    let host = closure(&packages, "raft-kv");
    for (name, heavy) in [
        (
            "raft-kv-client",
            ["rocksdb", "librocksdb-sys", "wasmtime", "raft-engine", "raft"].as_slice(),
        ),
        ("raft-kv-proto", &["rocksdb", "wasmtime", "raft"]),
        ("raft-kv-formats", &["rocksdb", "wasmtime", "tokio", "tonic", "raft"]),
        ("raft-kv-topology", &["rocksdb", "librocksdb-sys", "wasmtime", "tokio", "tonic"]),
        ("raft-kv-common", &["rocksdb", "wasmtime", "tonic", "raft"]),
        ("raft-kv-sandbox", &["rocksdb", "tonic", "raft"]),
        ("raft-kv-storage", &["wasmtime", "tonic"]),
        ("raft-kv-engine", &["tonic", "axum"]),
        ("raft-kv-peer", &["rocksdb", "wasmtime"]),
        ("raft-kv-controller", &["rocksdb", "librocksdb-sys", "wasmtime", "tokio", "tonic"]),
        ("raft-kv-sdk", &["rocksdb", "wasmtime", "tokio", "tonic"]),
        ("raft-lite", &["rocksdb", "librocksdb-sys", "wasmtime", "tonic", "tokio", "axum"]),
        ("raft-lite-sim", &["rocksdb", "librocksdb-sys", "wasmtime", "tonic", "tokio", "axum"]),
    ] {
        let all = closure(&packages, name);
        for heavy in heavy {
            assert!(host.contains(*heavy), "nobody has {heavy}");
            assert!(!all.contains(*heavy), "{name} depends on {heavy}");
        }
    }
}

#[test]
fn the_client_library_needs_neither_protoc_nor_the_crates_of_the_programs() {
    let tree = cargo_tree(&["-p", "raft-kv-client", "-e", "no-dev", "--prefix", "none"]);
    let names: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(names.contains("protox"), "{tree}");
    for name in ["etcd-client", "clap", "hdrhistogram", "mimalloc", "serde_json"] {
        assert!(!names.contains(name), "the library depends on {name}");
    }
    // Of the code generators' entry points, `compile_protos` runs protoc and `compile_fds` does not.
    for script in ["proto/build.rs", "proto/formats/build.rs"] {
        let code = code_of(&workspace().join(script));
        assert!(code.contains("compile_fds") && !code.contains("compile_protos"), "{script}");
    }
}
