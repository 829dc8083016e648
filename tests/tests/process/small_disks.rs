//! Small disks for nodes: tmpfs mounts in a user namespace.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use raft_kv_tests::{Node, NodeOptions, binary, files::copy_folder};
use tempfile::TempDir;

/// Writes the script `node` that runs the program in the namespace, and waits for the end of its input.
const HOLD: &str = r#"set -e
command -v nsenter > /dev/null
mkdir probe
mount -t tmpfs tmpfs probe
printf '#!/bin/sh\nexec nsenter -t %s -U -m --preserve-credentials "%s" "$@"\n' $$ "$0" > node
chmod +x node
echo
exec cat"#;

/// A namespace with mounts that only its nodes see.
pub struct SmallDisks {
    holder: Child,
    folder: TempDir,
}

impl SmallDisks {
    pub fn new() -> Self {
        let (folder, program) = (TempDir::new().unwrap(), binary("raft-kv"));
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", HOLD]).arg(fs::canonicalize(program).unwrap());
        let holder = command.current_dir(&folder).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut disks = SmallDisks { holder: holder.spawn().unwrap(), folder };
        let ready = disks.holder.stdout.as_mut().unwrap().read_exact(&mut [0]);
        ready.expect("this test requires user namespaces, unshare and nsenter");
        disks
    }

    /// A node that sees the disks. It keeps no history, which would count as free beside [`Disk::leave`].
    pub fn node(&self) -> NodeOptions {
        self.node_with_history().env("RAFT_KV_STORAGE_HISTORY_TIME", "0")
    }

    pub fn node_with_history(&self) -> NodeOptions {
        NodeOptions::new().program(self.folder.path().join("node"))
    }

    /// Makes a folder, and mounts an empty disk on it.
    pub fn mount(&self, folder: &Path, mebibytes: u64) -> Disk {
        fs::create_dir_all(folder).unwrap();
        let (holder, size) = (self.holder.id().to_string(), format!("size={mebibytes}m"));
        let mut command = Command::new("nsenter");
        command.args(["-t", &holder, "-U", "-m", "--preserve-credentials"]);
        command.args(["mount", "-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder);
        assert!(command.status().unwrap().success());
        Disk(format!("/proc/{holder}/root{}", folder.display()).into())
    }

    /// Restarts a node with one of its folders on a disk of its own.
    pub fn move_folder(&self, node: &mut Node, name: &str, mebibytes: u64) -> Disk {
        node.stop();
        let folder = node.data_dir().join(name);
        let disk = self.mount(&folder, mebibytes);
        copy_folder(&folder, disk.path());
        node.restart();
        disk
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.holder.wait();
    }
}

/// A mounted disk.
pub struct Disk(PathBuf);

impl Disk {
    /// The disk's path from outside the namespace.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Fills it to the last byte.
    pub fn fill(&self) {
        let error = self.add_ballast(1 << 30).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    /// Fills it until this much is left.
    pub fn leave(&self, mebibytes: u64) {
        let found = rustix::fs::statvfs(&self.0).unwrap();
        self.add_ballast(found.f_bavail * found.f_frsize - (mebibytes << 20)).unwrap();
    }

    /// Deletes the ballast file.
    pub fn make_room(&self) {
        fs::remove_file(self.0.join("ballast")).unwrap();
    }

    fn add_ballast(&self, bytes: u64) -> io::Result<u64> {
        let mut file = File::options().create(true).append(true).open(self.0.join("ballast"))?;
        io::copy(&mut io::repeat(0).take(bytes), &mut file)
    }
}
