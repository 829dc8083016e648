//! A disk that another process fills to the last byte: a tmpfs in a user namespace.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use raft_kv_tests::{NodeOptions, binary, http::Connection, wait_for};

const WITHIN: Duration = Duration::from_secs(60);

/// Mounts `disk`, writes the script `node` that runs the program beside it, and waits for the end of
/// its input.
const MOUNT: &str = r#"set -e
command -v nsenter > /dev/null
mkdir disk
mount -t tmpfs -o size=384m tmpfs disk
printf '#!/bin/sh\nexec nsenter -t %s -U -m --preserve-credentials "%s" "$@"\n' $$ "$0" > node
chmod +x node
echo
exec cat"#;

/// The process that keeps the disk mounted; none if the system does not allow it.
fn mount(folder: &Path) -> Option<Child> {
    let program = fs::canonicalize(binary("raft-kv")).unwrap();
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", MOUNT]).arg(program).current_dir(folder);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
    if holder.stdout.as_mut().unwrap().read_exact(&mut [0]).is_err() {
        holder.wait().unwrap();
        return None;
    }
    Some(holder)
}

fn fill(ballast: &str) {
    let mut file = File::options().create(true).append(true).open(ballast).unwrap();
    let error = io::copy(&mut io::repeat(0).take(1 << 30), &mut file).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
}

#[test]
fn a_node_whose_disk_was_filled_says_so_and_starts_again_once_there_is_space() {
    let folder = tempfile::tempdir().unwrap();
    let Some(mut holder) = mount(folder.path()) else {
        eprintln!("skipped: this test requires user namespaces, unshare and nsenter");
        return;
    };
    let disk = folder.path().join("disk");
    let ballast = format!("/proc/{}/root{}/ballast", holder.id(), disk.display());
    let options = NodeOptions::new().program(folder.path().join("node"));
    let mut node = options.data_dir(disk.join("data")).start();
    assert_eq!(node.http().request("PUT", "/kv/a", b"kept").unwrap().status, 200);

    // The node refuses writes if it notices in time, and stops if its log meets the full disk first.
    wait_for("the node to report the full disk", WITHIN, || {
        fill(&ballast);
        (node.stderr().contains("nearly full") || node.exit_status().is_some()).then_some(())
    });
    wait_for("the node to refuse writes or to stop", WITHIN, || {
        if node.exit_status().is_some() {
            return node.stderr().to_lowercase().contains("space").then_some(());
        }
        let answer = Connection::open(node.address()).ok()?.request("PUT", "/kv/b", b"v").ok()?;
        (answer.status == 507 || answer.text().contains("No space left")).then_some(())
    });
    if node.exit_status().is_some() {
        node.wait_until_ended(WITHIN);
    } else {
        node.kill();
    }

    fill(&ballast);
    node.launch();
    assert!(!node.wait_until_ended(WITHIN).success());
    assert!(node.stderr().contains("make room"), "{}", node.stderr());

    fs::remove_file(&ballast).unwrap();
    node.restart();
    assert_eq!(node.http().get("/kv/a").unwrap().body, b"kept");
    assert_eq!(node.http().request("PUT", "/kv/b", b"v").unwrap().status, 200);
    // Waiting closes its input.
    holder.wait().unwrap();
}
