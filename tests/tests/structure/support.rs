//! Shared helpers for manifests and the dependency tree.

use std::fs;

use raft_kv_tests::workspace;
use toml::Table;

pub fn manifest(folder: &str) -> Table {
    let file = workspace().join(folder).join("Cargo.toml");
    fs::read_to_string(file).unwrap().parse().unwrap()
}

/// The output of `cargo tree`.
pub fn cargo_tree(arguments: &[&str]) -> String {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut tree = std::process::Command::new(cargo);
    tree.current_dir(workspace()).args(["tree", "--locked", "--offline"]);
    let output = tree.args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
