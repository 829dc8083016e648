//! New data folders and backups are for their owner alone, and older folders lose others' access.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use raft_kv_tests::{NodeOptions, binary, cli};

/// A program that starts with the widest umask.
fn without_umask(name: &str, folder: &Path) -> PathBuf {
    let script = folder.join(name);
    let text = format!("#!/bin/sh\numask 000\nexec '{}' \"$@\"\n", binary(name).display());
    // A file that this process has open for writing cannot be run while another test forks.
    let write = r#"printf %s "$1" > "$0" && chmod 700 "$0""#;
    assert!(
        Command::new("sh").args(["-c", write]).arg(&script).arg(text).status().unwrap().success()
    );
    script
}

/// The files and folders at or below a path that others than the owner may use.
fn open_to_others(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten();
    let mut open = Vec::from_iter(below.flat_map(|entry| open_to_others(&entry.unwrap().path())));
    open.extend((mode_of(path) & 0o077 != 0).then(|| path.to_owned()));
    open
}

fn mode_of(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

#[test]
fn new_folders_backups_and_inventories_are_for_their_owner_under_any_umask() {
    let root = tempfile::tempdir().unwrap();
    let [program, client] =
        ["raft-kv", "raft-kv-client"].map(|one| without_umask(one, root.path()));
    let made = root.path().join("made");
    let mut node =
        NodeOptions::new().shards(1).program(&program).data_dir(made.join("data")).start();
    let run = |program: &Path, line: &str| {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(&made).env("RAFT_KV_ENDPOINTS", node.endpoint());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    for line in [
        "put secret value",
        "backup create one",
        "backup create next --base one",
        "backup create series --all-keyspaces --keep 2",
        "restore one --keyspace copy",
    ] {
        run(&client, line);
    }
    node.stop();
    node.restart();
    node.stop();
    let mut export = Command::new(&program);
    export.args("recover --data-dir data --export inventory".split(' ')).current_dir(&made);
    assert!(export.output().unwrap().status.success());
    assert_eq!(open_to_others(&made), Vec::<PathBuf>::new());
}

#[test]
fn an_existing_folder_loses_the_access_of_others_and_keeps_that_of_its_group() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    let program = without_umask("raft-kv", root.path());
    let mut node = NodeOptions::new().shards(1).program(program).data_dir(&data).start();
    assert_eq!(cli::run(&node.endpoint(), ["put", "key", "value"]).code, 0);
    node.stop();
    assert_eq!(open_to_others(&data), [data.as_path()], "an empty folder gets private files");
    assert_eq!(mode_of(&data), 0o750);

    let elsewhere = root.path().join("log");
    fs::rename(data.join("raft"), &elsewhere).unwrap();
    symlink(&elsewhere, data.join("raft")).unwrap();
    assert!(
        Command::new("chmod")
            .args(["-R", "go+rX"])
            .args([&data, &elsewhere])
            .status()
            .unwrap()
            .success()
    );
    node.restart();
    node.stop();
    let mut shared = open_to_others(&data);
    assert!(shared.contains(&data.join("raft")) && shared.contains(&data.join("origin")));
    shared.retain(|path| mode_of(path) & 0o007 != 0);
    assert_eq!(shared, Vec::<PathBuf>::new());
}
