//! Tokens in the command line and the load generator, and the commands that edit the file.

use std::{fs, process::Command};

use raft_kv_tests::{binary, cli};

use super::Users;

#[test]
fn the_programs_send_their_token_and_report_a_refusal() {
    let users = Users::new();
    let alice = users.edit("add alice --read a");
    let token_file = users.folder.path().join("token");
    fs::write(&token_file, format!("{}\n", users.root)).unwrap();
    let node = users.node().start();
    let run = |words: &str| cli::run(&node.endpoint(), words.split(' '));
    for (words, code, said) in [
        ("get a".to_owned(), 5, "no credentials"),
        ("scan a --token rkv_wrong".to_owned(), 5, "not valid"),
        (format!("put a 1 --token {alice}"), 5, "lacks the role write"),
        (format!("status --token {alice} --output json"), 5, "\"permission_denied\""),
        ("get a --token é".to_owned(), 2, "invalid token"),
        ("get a --token-file /no/such/file".to_owned(), 2, "--token-file"),
        (format!("put a 1 --token-file {}", token_file.display()), 0, ""),
        (format!("get a --token {alice}"), 0, ""),
    ] {
        let ran = run(&words);
        assert!(ran.code == code && ran.stderr.contains(said), "{words}: {ran:?}");
    }
    let top = run(&format!("top --interval 10ms --token {}", users.root));
    assert!(top.code == 0 && !top.text().contains("do not include"), "{}", top.text());

    let benchmark = |token: &str, way: &str| {
        let options = format!("--ops put --duration 200ms --concurrency 2 --keys 10 {way}");
        let mut program = Command::new(binary("raft-kv-benchmark"));
        program.env("RAFT_KV_TOKEN", token).env("RAFT_KV_ENDPOINTS", node.endpoint());
        program.env("RAFT_KV_TOKEN_FILE", &token_file);
        program.args(options.split_whitespace()).output().unwrap()
    };
    for way in ["", "--route leader", "--via client"] {
        let ran = benchmark(&users.root, way);
        assert!(ran.status.success(), "{way}: {ran:?}");
        let ran = benchmark(&alice, &format!("{way} --token-file {}", token_file.display()));
        assert!(ran.status.success(), "{way}: {ran:?}");
    }
    // The variable's file counts only where no token is given.
    assert_eq!(benchmark(&alice, "").status.code(), Some(3));
    assert_eq!(benchmark("", "").status.code(), Some(0));
    for (way, said) in [
        ("--token-file /no/such/file", "--token-file /no/such/file"),
        ("--token é", "invalid token"),
        ("--cert alice.crt", "--key"),
    ] {
        let ran = benchmark("", way);
        let stderr = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.code() == Some(2) && stderr.contains(said), "{way}: {ran:?}");
    }
}

#[test]
fn a_mistaken_edit_is_refused_and_changes_nothing() {
    let users = Users::new();
    let token = users.edit("add alice --write a --write a/b --read a/c");
    assert_eq!(users.edit("add bob --certificate bob"), "bob: certificate \"bob\"");
    let before = fs::read_to_string(users.file()).unwrap();
    assert!(!before.contains(&token[4..]));
    for (words, code, said) in [
        ("add alice", 2, "exists"),
        ("add a/b", 2, "user name"),
        ("grant carol --admin", 1, "no user carol"),
        ("grant alice", 2, "give --read"),
        ("grant alice --certificate bob", 2, "both have"),
        ("revoke alice --write b", 2, "does not have write \"b\""),
        ("revoke alice --admin", 2, "does not have admin"),
        ("revoke alice --write a/b", 2, "wider role"),
        ("revoke alice --read a/c", 2, "wider role"),
    ] {
        let ran = users.run(words);
        assert!(ran.code == code && ran.stderr.contains(said), "{words}: {ran:?}");
        assert_eq!(fs::read_to_string(users.file()).unwrap(), before, "{words}");
    }
    let listed = users.run("list --output json").json();
    assert_eq!((listed.len(), &listed[0]["write"][1]), (3, &"a/b".into()));
}
