//! The packages, as pytest checks them in `tests/packaging`: the tools that validate them are Python's.

use std::process::Command;

use raft_kv_tests::{binary, workspace};

use crate::stdout_of;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_packages_are_valid_and_their_nodes_form_clusters() {
    let folder = tempfile::tempdir().unwrap();
    stdout_of(
        Command::new("pytest")
            .args(["--quiet", "-p", "no:cacheprovider", "-p", "no:schemathesis", "--basetemp"])
            .arg(folder.path().join("pytest"))
            .arg(workspace().join("tests/packaging"))
            .env("RAFTKV_TEST_BINARIES", binary("raft-kv").parent().unwrap())
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .current_dir(folder.path()),
    );
}
