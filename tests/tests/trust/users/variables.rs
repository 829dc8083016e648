//! The variables and token files of the client programs, and limits for users that do not exist.

use std::{fs, process::Command};

use raft_kv_tests::{Node, NodeOptions, binary, wait_for};

use super::{PATIENCE, Users};

const PROGRAMS: [(&str, &str); 2] = [
    ("raft-kv-client", "put k v"),
    ("raft-kv-benchmark", "--ops put --duration 1s --concurrency 1 --keys 1 --value-size 1KiB"),
];

/// Runs a program in the users' folder. `more` are flags and `NAME=value` variables.
fn run(users: &Users, node: &Node, (name, arguments): (&str, &str), more: &str) -> (i32, String) {
    let mut program = Command::new(binary(name));
    program.current_dir(users.folder.path()).env("RAFT_KV_ENDPOINTS", node.endpoint());
    for word in arguments.split(' ').chain(more.split(' ')) {
        match word.split_once('=').filter(|_| !word.starts_with('-')) {
            Some((name, value)) => program.env(name, value),
            None => program.arg(word),
        };
    }
    let output = program.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_flag_beats_a_variable_and_a_misspelt_variable_is_refused() {
    let users = Users::new();
    let (reader, root) = (users.edit("add reader --read k"), &users.root);
    fs::write(users.folder.path().join("root"), root).unwrap();
    let node = users.node().start();
    for (program, denied) in PROGRAMS.into_iter().zip([5, 3]) {
        for (words, code, said) in [
            (format!("RAFT_KV_TOKEN_FILE=root --token={reader}"), denied, ""),
            ("RAFT_KV_TOKEN_FILE=root --token=".to_owned(), denied, ""),
            (format!("RAFT_KV_TOKEN={reader} --token-file=root"), 0, ""),
            (
                format!("RAFT_KV_TOKEN={root} RAFT_KV_TOKEN_FILE= RAFT_KV_CACERT= RAFT_KV_KEY="),
                0,
                "",
            ),
            (
                format!("RAFT_KV_TOKENFILE=x RAFT_KV_KEYS=9 RAFT_KV_ENDPOINT=x --token={root}"),
                0,
                "",
            ),
            ("RAFT_KV_TOKENFILE=root".to_owned(), 2, "rename it to RAFT_KV_TOKEN_FILE"),
            ("RAFT_KV_CA_CERT=ca.crt".to_owned(), 2, "rename it to RAFT_KV_CACERT"),
            // The missing file keeps a program that overlooks the typo from the default endpoint.
            (
                "RAFT_KV_ENDPOINTS= RAFT_KV_ENDPOINT=x --token-file=missing".to_owned(),
                2,
                "rename it to RAFT_KV_ENDPOINTS",
            ),
        ] {
            let ran = run(&users, &node, program, &words);
            assert!(ran.0 == code && ran.1.contains(said), "{} {words}: {ran:?}", program.0);
        }
    }
    // Global options may also precede the command.
    let before = ("raft-kv-client", &*format!("--token={reader} put k v"));
    assert_eq!(run(&users, &node, before, "RAFT_KV_TOKEN_FILE=root").0, 5);
}

#[test]
fn a_token_file_is_read_as_it_was_saved_or_refused_by_name() {
    let users = Users::new();
    let node = users.node().start();
    let saved = format!("\u{feff}{}\r\n", users.root);
    for (bytes, code, said) in [
        (saved.clone().into_bytes(), 0, ""),
        (saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), 0, ""),
        (Vec::new(), 2, "--token-file token: the file is empty"),
        (b" \r\n".to_vec(), 2, "--token-file token: the file is empty"),
        (format!("{saved}# root").into_bytes(), 2, "token: the file must hold only the token"),
    ] {
        fs::write(users.folder.path().join("token"), &bytes).unwrap();
        let (found, stderr) = run(&users, &node, PROGRAMS[0], "RAFT_KV_TOKEN_FILE=token");
        assert!(found == code && stderr.contains(said), "{bytes:?}: {found} {stderr}");
        assert!(!stderr.contains(&users.root));
    }
}

#[test]
fn limits_for_a_user_that_does_not_exist_get_a_warning() {
    let warns = |node: &Node, line: &str| {
        wait_for(line, PATIENCE, || node.stderr().contains(line).then_some(()));
    };
    let limits = "[user-limits.admin]\nstreams = 9\n[user-limits.alice]\nstreams = 9\n";
    let users = Users::new();
    users.edit("add alice --monitor");
    let node = users.node().config(limits).start();
    warns(&node, "[user-limits.admin] has no effect");
    warns(&node, "serves gRPC");
    assert!(!node.stderr().contains("user-limits.alice"));
    users.edit("remove alice");
    warns(&node, "[user-limits.alice] has no effect");
    warns(&NodeOptions::new().shards(1).config(limits).start(), "without a file of users");
}
