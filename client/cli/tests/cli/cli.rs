//! The command line against a node in this process.

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStringExt,
    process::Stdio,
};

use crate::common::{HANGING_KEY, Running, dead_endpoint};
use crate::program::{Ran, command, run};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tonic::Status;

/// Puts the key `k`; it must succeed.
async fn put_from_stdin(at: &str, value: &[u8]) {
    let mut put = command(at)
        .args(["put", "k", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    put.stdin.take().unwrap().write_all(value).await.unwrap();
    assert!(put.wait().await.unwrap().success());
}

#[tokio::test]
async fn a_key_is_put_read_and_deleted() {
    let node = Running::start().await;
    let at = node.endpoint();
    assert_eq!(run(&at, ["put", "k", "v"]).await.text(), "version 1\n");
    assert_eq!(run(&at, ["get", "k"]).await.text(), "v\n");
    assert_eq!(run(&at, ["get", "k", "--stale"]).await.text(), "v\n");
    assert_eq!(run(&at, ["delete", "k"]).await.text(), "deleted\n");
    for command in ["get", "delete"] {
        let message = run(&at, [command, "k"]).await.failure(1);
        assert_eq!(message, "error: the key k does not exist\n");
    }
}

#[tokio::test]
async fn endpoints_are_an_option_before_or_after_the_command() {
    let node = Running::start().await;
    let (dead, url) = (dead_endpoint().await, format!("http://{}", node.endpoint()));
    let both = format!("{dead},{url}");
    run(&dead, ["--endpoints", &both, "put", "k", "v"]).await.text();
    assert_eq!(run(&dead, ["get", "k", "--endpoints", &url]).await.text(), "v\n");
}

#[tokio::test]
async fn a_value_is_read_from_stdin_and_printed_as_it_is() {
    let node = Running::start().await;
    let at = node.endpoint();
    let value = [&[0xff, 0, b'\n'][..], &[7; 100_000]].concat();
    put_from_stdin(&at, &value).await;

    let printed = run(&at, ["get", "k"]).await.stdout;
    assert_eq!(printed, [&value[..], b"\n"].concat());
}

#[tokio::test]
async fn keys_are_any_bytes_and_may_be_given_in_hexadecimal() {
    let node = Running::start().await;
    let at = node.endpoint();
    let raw = OsString::from_vec(vec![0xff, b'-', 1]);
    run(&at, [OsStr::new("put"), &raw, OsStr::new("-5")]).await.text();
    assert_eq!(run(&at, ["get", "--hex", "ff2d01"]).await.text(), "-5\n");
    let scan = run(&at, ["scan", "--hex", "FF"]).await;
    assert_eq!(scan.text(), "ff2d01\t-5\n");
    assert_eq!(run(&at, ["scan", ""]).await.text(), "\\xff-\\x01\t-5\n");

    let message = run(&at, ["get", "--hex", "f"]).await.failure(2);
    assert!(message.contains("\"f\" is not hexadecimal"), "{message}");
}

#[tokio::test]
async fn a_value_may_be_a_dash_or_start_with_one() {
    let node = Running::start().await;
    let at = node.endpoint();
    for (put, value) in [
        ("put k - --literal", "-\n"),
        ("put k -x", "-x\n"),
        ("put k --timeout 1m --x --output text", "--x\n"),
        ("put k -- --ttl", "--ttl\n"),
    ] {
        run(&at, put.split(' ')).await.text();
        assert_eq!(run(&at, ["get", "k"]).await.text(), value, "{put}");
    }
    assert_eq!(run(&at, ["call", "k", "-", "--literal"]).await.text(), "applied -\n");
    assert_eq!(run(&at, ["call", "k", "-x"]).await.text(), "applied -x\n");
}

#[tokio::test]
async fn only_a_query_may_be_stale() {
    let node = Running::start().await;
    let at = node.endpoint();
    assert_eq!(run(&at, "call k q --query --stale".split(' ')).await.text(), "asked q\n");
    let message = run(&at, "call k q --stale".split(' ')).await.failure(2);
    assert!(message.contains("--query"), "{message}");
}

#[tokio::test]
async fn no_direct_keeps_requests_at_the_given_endpoints() {
    let (given, leader) = (Running::start().await, Running::start().await);
    given.node.route_all_to(&leader.endpoint());
    run(&given.endpoint(), ["--no-direct", "put", "k", "v"]).await.text();
    assert!(given.node.has("k"));
    assert_eq!((given.node.direct_requests(), leader.node.requests()), (0, 0));
}

#[tokio::test]
async fn a_put_may_expect_a_version() {
    let node = Running::start().await;
    let at = node.endpoint();
    let put = |expected: &'static str| ["put", "k", "v", "--expected-version", expected];
    run(&at, put("0")).await.text();
    let message = run(&at, put("0")).await.failure(4);
    assert!(message.contains("the version is 1"), "{message}");
    run(&at, put("1")).await.text();
}

#[tokio::test]
async fn a_scan_prints_all_pages_up_to_its_limit() {
    let node = Running::start().await;
    let at = node.endpoint();
    for key in ["a1", "a2", "a3", "a4", "a5", "b"] {
        run(&at, ["put", key, "tab\there"]).await.text();
    }
    let line = |key: &str| format!("{key}\ttab\\there\n");
    let expected: String = ["a1", "a2", "a3", "a4", "a5"].map(line).concat();
    assert_eq!(run(&at, ["scan", "a"]).await.text(), expected);
    let limited = run(&at, ["scan", "a", "--limit", "3", "--stale"]).await;
    assert_eq!(limited.text(), expected[..expected.len() / 5 * 3]);
    assert_eq!(run(&at, ["scan", "c"]).await.text(), "");
}

#[tokio::test]
async fn json_answers_are_one_object_a_line() {
    let node = Running::start().await;
    let at = node.endpoint();
    let put = run(&at, ["--output", "json", "put", "k", "v"]).await;
    assert_eq!(put.json(), [json!({ "key": "k", "version": "1" })]);
    let get = run(&at, ["get", "k", "--output", "json"]).await;
    let pair = json!({ "key": "k", "value": "v", "version": "1" });
    assert_eq!(get.json(), std::slice::from_ref(&pair));

    let binary = OsString::from_vec(vec![b'k', 0xff]);
    run(&at, [OsStr::new("put"), &binary, OsStr::new("line\n2")]).await.text();
    let scan = run(&at, ["--output=json", "scan", "k"]).await.json();
    let binary = json!({ "key_base64": "a/8=", "value": "line\n2", "version": "2" });
    assert_eq!(scan, [pair, binary]);

    let delete = run(&at, ["--output=json", "delete", "k"]).await;
    assert_eq!(delete.json(), [json!({ "key": "k", "existed": true })]);
    let delete = run(&at, ["--output=json", "delete", "k"]).await;
    assert_eq!(delete.code, Some(1));
    let answer: Value = serde_json::from_slice(&delete.stdout).unwrap();
    assert_eq!(answer, json!({ "key": "k", "existed": false }));
    run(&at, ["--output=json", "get", "k"]).await.failure(1);
}

#[tokio::test]
async fn the_status_of_a_node_is_a_table_or_json() {
    let node = Running::start().await;
    let at = node.endpoint();
    let expected = "\
node           node1
address        127.0.0.1:5001
version        0.1.0
feature level  5
uptime         2 min 5 s
slots          256
disk           1.5 KiB

SHARD     SLOTS    LEADER  ROLE         TERM  COMMIT  APPLIED  PLUGIN
shard_0   0-127    node1   leader       3     17      16       kv 0.1.0
shard_10  128-255  -       quarantined  3     17      16       -
shard_10 is not serving: its state differs
";
    assert_eq!(run(&at, ["status", "--node"]).await.text(), expected);

    let status = run(&at, ["status", "--node", "--output", "json"]).await.json();
    assert_eq!(status[0]["node_id"], "node1");
    assert_eq!(status[0]["shards"][0]["slots"], json!([{ "start": 0, "end": 128 }]));
    assert_eq!(status[0]["shards"][0]["plugin"]["name"], "kv");
    assert_eq!(status[0]["shards"][1]["plugin"], Value::Null);
}

#[tokio::test]
async fn bad_usage_is_exit_code_2() {
    let node = Running::start().await;
    let at = node.endpoint();
    let usages: [&[&str]; 6] = [
        &[],
        &["put", "k"],
        &["scan", "a", "--limit", "many"],
        &["--timeout", "0", "status"],
        &["--output", "xml", "status"],
        &["--endpoints", "ftp://localhost:5001", "status"],
    ];
    for arguments in usages {
        let message = run(&at, arguments).await.failure(2);
        assert_ne!(message, "", "{arguments:?}");
    }
    let message = run(&at, ["put", "", "v"]).await.failure(2);
    assert_eq!(message, "error: invalid key: a key has 1 byte at least\n");
}

#[tokio::test]
async fn a_cluster_that_cannot_serve_is_exit_code_3() {
    let dead = dead_endpoint().await;
    let message = run(&dead, ["get", "k"]).await.failure(3);
    let expected = format!("error: no node answers at {dead}: is it running? (");
    assert!(message.starts_with(&expected), "{message}");

    let node = Running::start().await;
    let at = node.endpoint();
    let message = run(&at, ["--timeout", "0.2", "get", HANGING_KEY]).await.failure(3);
    assert!(message.contains("within 200ms"), "{message}");
    node.node.fail_next(vec![Status::unavailable("no quorum"); 1000]);
    let message = run(&at, ["--timeout", "2", "put", "k", "v"]).await.failure(3);
    assert!(message.contains("no quorum"), "{message}");
}

#[tokio::test]
async fn a_command_that_the_plugin_refuses_is_exit_code_4() {
    let node = Running::start().await;
    let message = run(&node.endpoint(), ["call", "k", "refuse"]).await.failure(4);
    assert!(message.contains("as told"), "{message}");
}

#[tokio::test]
async fn errors_are_json_with_json_output() {
    let node = Running::start().await;
    let (at, dead) = (node.endpoint(), dead_endpoint().await);
    for (endpoint, arguments, exit, code) in [
        (&at, "--output json get k", 1, "not_found"),
        (&at, "--output json get --hex f", 2, "invalid_argument"),
        (&at, "frobnicate --output json", 2, "invalid_argument"),
        (&at, "--output=json put k", 2, "invalid_argument"),
        (&at, "get k --json", 1, "not_found"),
        (&at, "--json get k", 1, "not_found"),
        (&at, "get -o json k", 1, "not_found"),
        (&at, "frobnicate --json", 2, "invalid_argument"),
        (&at, "get -ojson", 2, "invalid_argument"),
        (&dead, "--json increment k", 3, "unreachable"),
        (&dead, "--output json get k", 3, "unreachable"),
        (&at, "--output json put k v --if-version 7", 4, "version_mismatch"),
        (&at, "--output json call k refuse", 4, "plugin_error"),
    ] {
        let stderr = run(endpoint, arguments.split(' ')).await.failure(exit);
        assert_eq!(stderr.lines().count(), 1, "{arguments}: {stderr}");
        let error: Value = serde_json::from_str(&stderr).unwrap();
        assert_eq!(error["error"]["code"], code, "{arguments}");
        assert_eq!(error["error"]["retryable"], code == "unreachable", "{arguments}");
        assert_eq!(error["error"]["outcome_unknown"], false, "{arguments}");
        assert_ne!(error["error"]["message"].as_str().unwrap(), "", "{arguments}");
    }
    assert!(run(&at, ["--output", "json", "--help"]).await.text().contains("Usage"));
}

#[tokio::test]
async fn a_reader_that_has_seen_enough_ends_the_program_quietly() {
    let node = Running::start().await;
    let at = node.endpoint();
    // More than a pipe holds, so that the writer notices.
    put_from_stdin(&at, &[b'x'; 1 << 20]).await;

    let mut scan = command(&at)
        .args(["scan", "k"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(scan.stdout.take());
    let ran: Ran = scan.wait_with_output().await.unwrap().into();
    assert_eq!((ran.code, ran.stderr.as_str()), (Some(0), ""));
}

#[tokio::test]
async fn completions_need_no_cluster_and_reach_the_options_of_subcommands() {
    let dead = dead_endpoint().await;
    for shell in ["zsh", "fish"] {
        let script = run(&dead, ["completions", shell]).await.text();
        assert!(script.contains("raft-kv-client") && script.contains("canary-time"), "{shell}");
    }
    let script = r#"
        eval "$("$0" completions bash)"
        registered=$(complete -p raft-kv-client)
        name=${registered#*-F }
        COMP_WORDS=(raft-kv-client shard set-time --dr)
        COMP_CWORD=3
        ${name%% *} raft-kv-client --dr set-time
        echo "${COMPREPLY[@]}"
    "#;
    let mut bash = tokio::process::Command::new("bash");
    bash.args(["-c", script, env!("CARGO_BIN_EXE_raft-kv-client")]);
    let ran: Ran = bash.output().await.unwrap().into();
    assert_eq!(ran.stdout, b"--dry-run\n", "{ran:?}");
}

#[tokio::test]
async fn every_command_has_a_man_page() {
    let dead = dead_endpoint().await;
    let page = run(&dead, ["man"]).await.text();
    assert!(page.contains(".TH") && page.contains("Exit codes"), "{page}");
    let page = run(&dead, ["man", "shard", "split"]).await.text();
    assert!(page.contains("Split a shard in two"), "{page}");
    run(&dead, ["man", "shard", "frobnicate"]).await.failure(2);

    let dir = format!("{}/man-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    run(&dead, ["man", "--dir", &dir]).await.text();
    let written = std::fs::read_to_string(format!("{dir}/raft-kv-client-shard-split.1"));
    std::fs::remove_dir_all(&dir).unwrap();
    assert!(written.unwrap().contains("Split a shard in two"));
}

#[tokio::test]
async fn without_an_answer_a_read_is_retryable_and_a_write_is_not() {
    let node = Running::start().await;
    for (words, is_write) in
        [(vec!["get", HANGING_KEY], false), (vec!["put", HANGING_KEY, "v"], true)]
    {
        let arguments = ["--json", "--timeout", "1"].into_iter().chain(words);
        let said: Value =
            serde_json::from_str(&run(&node.endpoint(), arguments).await.failure(3)).unwrap();
        assert_eq!(said["error"]["retryable"], !is_write, "{said}");
        assert_eq!(said["error"]["outcome_unknown"], is_write, "{said}");
    }
}

#[tokio::test]
async fn a_value_may_look_like_a_short_flag_for_json() {
    let node = Running::start().await;
    let at = node.endpoint();
    for value in ["--json", "-o", "-ojson"] {
        assert!(run(&at, ["put", "k", value]).await.text().starts_with("version"));
        assert_eq!(run(&at, ["get", "k", "--json"]).await.json()[0]["value"], value);
    }
    assert_eq!(run(&at, ["put", "k", "v", "-o", "json"]).await.json()[0]["key"], "k");
}
