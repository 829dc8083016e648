//! The features compiled into the programs, and the programs that cargo builds and runs by default.

use std::{collections::BTreeSet, fs, hint::black_box};

use raft_kv_tests::{binary, workspace};

use crate::support::{cargo_tree, manifest};

/// Whether crates that are built together get a feature of the simulator.
fn have_simulation(selection: &[&str]) -> bool {
    cargo_tree(&[&["-e", "features"], selection].concat()).contains("feature \"simulation\"")
}

#[test]
fn no_node_has_bugs_that_can_be_planted() {
    assert!(have_simulation(&["-p", "raft-lite-sim"]));
    assert!(!have_simulation(&["--workspace", "--exclude", "raft-lite-sim"]));
    // The default selection of `cargo run` and `cargo build`.
    assert!(!have_simulation(&[]));
}

#[test]
fn only_the_simulator_is_left_out_of_what_cargo_builds_by_default() {
    let workspace = manifest(".").remove("workspace").unwrap();
    let folders = |key: &str| -> BTreeSet<String> {
        let folders = workspace[key].as_array().unwrap().iter();
        folders.map(|folder| folder.as_str().unwrap().to_owned()).collect()
    };
    let (all, usual) = (folders("members"), folders("default-members"));
    assert_eq!(all.difference(&usual).collect::<Vec<_>>(), ["tests/sim"]);
}

/// Inspects the binary that the other tests run, however it was built.
#[test]
fn the_node_under_test_has_no_bugs_that_can_be_planted() {
    let program = fs::read(binary("raft-kv")).unwrap();
    let holds = |text: &str| program.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(holds("the change was cancelled"), "the rules' texts are not found");
    assert!(!holds("absorb after cancel"), "it was built with the feature `simulation`");
}

/// `cargo run` looks among the default members for one `default-run`, or for one program of the
/// name given.
#[test]
fn cargo_run_finds_each_program_from_the_root() {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = std::process::Command::new(cargo)
        .current_dir(workspace())
        .args(["metadata", "--offline", "--no-deps", "--format-version", "1"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let members = metadata["workspace_default_members"].as_array().unwrap();
    let (mut defaults, mut programs) = (Vec::new(), Vec::new());
    let packages = metadata["packages"].as_array().unwrap();
    for package in packages.iter().filter(|package| members.contains(&package["id"])) {
        defaults.extend(package["default_run"].as_str());
        for target in package["targets"].as_array().unwrap() {
            if target["kind"][0] == "bin" && target["required-features"].is_null() {
                programs.push(target["name"].as_str().unwrap());
            }
        }
    }
    assert_eq!(defaults, ["raft-kv"]);
    for name in ["raft-kv", "raft-kv-client", "raft-kv-benchmark", "raft-kv-plugin"] {
        let count = programs.iter().filter(|program| **program == name).count();
        assert_eq!(count, 1, "{name} among {programs:?}");
    }
}

#[test]
#[should_panic(expected = "attempt to add with overflow")]
fn test_executables_have_overflow_checks() {
    black_box(black_box(u8::MAX) + 1);
}
