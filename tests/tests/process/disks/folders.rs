//! The disk of each folder is watched, and files have bounds.

use std::{
    fs::{self, File},
    path::Path,
};

use raft_kv_tests::{NodeOptions, workspace};

use super::*;
use crate::small_disks::SmallDisks;

#[test]
#[ignore = "needs user namespaces: make test runs it if they are allowed"]
fn any_folder_that_is_nearly_full_on_a_disk_of_its_own_ends_writes() {
    let small = SmallDisks::new();
    let mut node = small.node().start();
    let module = fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap();
    for name in ["state", "raft", "snapshots", "plugins"] {
        let (folder, disk) = (node.data_dir().join(name), small.move_folder(&mut node, name, 64));
        disk.leave(10);
        wait_until_nearly_full(&node, true);
        wait_for("the free space of that disk", WITHIN, || {
            (metric(&node, "raftkv_storage_disk_free_bytes") <= 11 * MIB).then_some(())
        });
        assert_eq!(send(&node, "PUT", 0, b"v"), 507, "{folder:?}");
        let upload = node.http().request("POST", "/admin/plugin", &module).unwrap();
        assert!(upload.status == 409 && upload.text().contains("nearly full"), "{upload:?}");
        let line = format!("the disk of {} is nearly full", folder.display());
        wait_for(&line, WITHIN, || node.stderr().contains(&line).then_some(()));
        disk.make_room();
        wait_until_nearly_full(&node, false);
        assert_eq!(send(&node, "PUT", 0, b"v"), 200, "{folder:?}");
    }
}

#[test]
fn a_full_audit_file_replaces_the_old_one() {
    let folder = tempfile::tempdir().unwrap();
    let [file, old] = ["audit.log", "audit.log.old"].map(|name| folder.path().join(name));
    fs::write(&old, "older lines").unwrap();
    File::create(&file).unwrap().set_len(256 * MIB - 1).unwrap();
    let node = NodeOptions::new().arg("--audit-file").arg(&file).start();
    let length = |file: &Path| file.metadata().map_or(0, |found| found.len());
    let call = || node.http().request("PUT", "/admin/balancer", br#"{"enabled":false}"#).unwrap();
    call();
    wait_for("the line that fills it", WITHIN, || (length(&file) > 256 * MIB).then_some(()));
    assert_eq!(fs::read(&old).unwrap(), b"older lines");
    let full = length(&file);
    call();
    wait_for("a new file", WITHIN, || (1..MIB).contains(&length(&file)).then_some(()));
    assert_eq!(length(&old), full);
}
