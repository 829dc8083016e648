//! The dependencies that users of the libraries and of the programs compile. `deny.toml` says which
//! crate owns each large dependency.

use std::collections::BTreeSet;

use crate::support::cargo_tree;

/// The lines of `cargo tree` for the Makefile's selection, without their marks of repetition.
fn workspace_tree(arguments: &[&str]) -> BTreeSet<String> {
    let selection = ["--workspace", "--exclude", "raft-lite-sim", "--prefix", "none"];
    let tree = cargo_tree(&[&selection, arguments].concat());
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn name_in(line: &str) -> &str {
    line.split(' ').next().unwrap()
}

/// CI's kept target folder would hide such a build script, since cargo does not run it again.
#[test]
fn no_build_script_of_the_programs_calls_a_tool_that_make_run_does_not_install() {
    let all = workspace_tree(&["-e", "no-dev"]);
    for tool in ["cmake", "pkg-config", "autotools"] {
        assert!(!all.iter().any(|line| name_in(line) == tool), "a build script calls {tool}");
    }
    let users_of = |generators: &[&str]| -> BTreeSet<String> {
        let mut arguments = vec!["-e", "no-dev", "--depth", "1", "--no-dedupe"];
        arguments.extend(generators.iter().flat_map(|name| ["--invert", name]));
        let users = workspace_tree(&arguments).into_iter();
        users.filter(|line| !generators.contains(&name_in(line))).collect()
    };
    // These two call protoc, unless protox has parsed the definitions for them.
    assert_eq!(users_of(&["prost-build", "tonic-prost-build"]), users_of(&["protox"]));
}

/// A feature that only tests ask for would make `make test` compile a dependency a second time.
#[test]
fn the_tests_add_no_feature_to_a_dependency_of_the_programs() {
    let [programs, tests] = ["normal,build", "normal,build,dev"]
        .map(|edges| workspace_tree(&["-e", edges, "--format", "{p} {f}"]));
    let changed: Vec<_> = programs.difference(&tests).collect();
    assert!(changed.is_empty(), "the tests build these with other features: {changed:#?}");
}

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
