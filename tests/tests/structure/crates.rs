//! The dependencies that users of the libraries compile. `deny.toml` says which crate owns each
//! large dependency.

use crate::support::cargo_tree;

#[test]
fn the_libraries_bring_no_dependency_of_the_programs() {
    for (library, unwanted) in [
        (
            "raft-kv-client",
            &["raft", "etcd-client", "clap", "hdrhistogram", "mimalloc", "serde_json"][..],
        ),
        ("raft-kv-sdk", &["raft", "tokio", "tonic"]),
        ("raft-lite", &["tokio", "tonic"]),
    ] {
        let tree = cargo_tree(&["-p", library, "-e", "no-dev", "--prefix", "none"]);
        let names: Vec<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(names[0], library);
        for name in unwanted.iter().chain(&["rocksdb", "wasmtime"]) {
            assert!(!names.contains(name), "{library} depends on {name}");
        }
    }
}
