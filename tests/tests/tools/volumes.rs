//! Folders that are new volumes: each is a mount point, with a `lost+found` that the node cannot read.

use std::process::Command;

use raft_kv_tests::{binary, workspace};

use crate::stdout_of;

/// Mounts a volume on each argument but the first, and runs that as a user without privileges.
const MOUNT: &str = r#"
    script=$0
    for folder; do
        mkdir -p "$folder"
        mount -t tmpfs -o size=1g volume "$folder"
        mkdir -m 0 "$folder/lost+found"
    done
    ip link set lo up
    exec setpriv --bounding-set=-all --inh-caps=-all sh -eu "$script"
"#;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_node_its_backup_and_the_offline_tools_use_new_volumes() {
    let programs = binary("raft-kv").parent().unwrap().to_owned();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let layouts: [&[&str]; 2] =
        [&["data"], &["data", "data/state", "data/raft", "data/snapshots", "data/plugins"]];
    for volumes in layouts {
        let folder = tempfile::tempdir().unwrap();
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--mount", "--net", "--pid", "--kill-child"]);
        unshare.args(["--mount-proc", "sh", "-euc", MOUNT]);
        unshare.arg(workspace().join("tests/fixtures/volumes.sh")).args(volumes).arg("backup");
        let printed = stdout_of(unshare.env("PATH", &path).current_dir(folder.path()));
        assert_eq!(printed, "started: hello\nrestarted: hello\nrecovered: hello\n", "{volumes:?}");
    }
}
