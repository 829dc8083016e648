//! Deployments and rollbacks as a script sees them: JSON, dry runs and advice on retries.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use raft_kv_tests::{Node, binary, cli, wait_for};
use serde_json::{Value, json};

use crate::{
    module::Version,
    reports::{get, says, shop, start},
};

/// Keyspace `a` runs `1.wasm`, `2.wasm` is uploaded, and `3.wasm` is not. `twin.wasm` has the version of the second.
fn node() -> Node {
    let node = start("shop", [shop("1"), shop("2")]);
    let twin = [shop("2"), b"\0\x02\x01x".to_vec()].concat();
    for (name, module) in
        [("1", shop("1")), ("2", shop("2")), ("3", shop("3")), ("twin", twin), ("bad", vec![1])]
    {
        fs::write(node.folder().join(format!("{name}.wasm")), module).unwrap();
    }
    node
}

fn tool(node: &Node, line: &str) -> Command {
    let mut tool = Command::new(binary("raft-kv-plugin"));
    tool.current_dir(node.folder()).env("RAFT_KV_ENDPOINTS", node.endpoint()).args(line.split(' '));
    tool
}

/// The only output must be a result or an error with these members.
#[track_caller]
fn gives(node: &Node, line: &str, code: i32, members: &Value) -> Value {
    let ran = tool(node, line).arg("--json").output().unwrap();
    let (used, unused) =
        if code == 0 { (&ran.stdout, &ran.stderr) } else { (&ran.stderr, &ran.stdout) };
    assert!(ran.status.code() == Some(code) && unused.is_empty(), "{line}: {ran:?}");
    let said: Value = serde_json::from_slice(used).unwrap();
    let said = if code == 0 { said } else { said["error"].clone() };
    for (name, value) in members.as_object().unwrap() {
        assert_eq!(said[name], *value, "{line}: {said}");
    }
    said
}

#[test]
fn a_dry_run_changes_nothing_and_foretells_the_deployment() {
    let node = node();
    let refused = |code| json!({"code": code, "retryable": false, "outcome_unknown": false});
    let cases = [
        ("1.wasm --keyspace a", 0, json!({"action": "none"})),
        ("2.wasm --keyspace a", 1, refused("activation_refused")),
        ("3.wasm --keyspace a", 1, refused("activation_refused")),
        ("twin.wasm", 1, refused("conflict")),
        ("bad.wasm", 1, refused("plugin_faulty")),
        ("none.wasm", 2, refused("invalid_argument")),
        ("3.wasm --keyspace Big", 2, refused("invalid_argument")),
        ("3.wasm --endpoints ftp://", 2, refused("invalid_argument")),
        ("3.wasm --frobnicate", 2, refused("invalid_argument")),
        ("3.wasm", 0, json!({"action": "create", "keyspace": "shop"})),
        (
            "2.wasm --keyspace a --allow-breaking",
            0,
            json!({"action": "activate", "complete": true}),
        ),
    ];
    let state = || [get(&node, "operation"), get(&node, "plugin")];
    let before = state();
    for (line, code, members) in &cases {
        gives(&node, &format!("deploy --dry-run {line}"), *code, members);
    }
    let line = "deploy --dry-run 3.wasm --keyspace a --allow-breaking";
    let tried = gives(&node, line, 0, &json!({"dry_run": true, "complete": false}));
    assert!(tried["breaks"][0].to_string().contains("m1"), "{tried}");
    assert!(tried["warnings"].to_string().contains("plugin upload 3.wasm"), "{tried}");
    let tried = gives(&node, "deploy --dry-run 2.wasm --keyspace default", 0, &json!({}));
    assert!(tried["warnings"].to_string().contains("another plugin, kv"), "{tried}");
    assert_eq!(state(), before);
    for (line, code, members) in &cases {
        gives(&node, &format!("deploy --no-canary {line}"), *code, members);
    }
    let runs = &get(&node, "keyspace/a")["plugin"];
    assert_eq!(gives(&node, "check 2.wasm", 0, runs)["types"], json!(["Shop"]));
    gives(&node, "check bad.wasm", 1, &refused("plugin_faulty"));

    let back = cli::run(&node.endpoint(), "plugin rollback shop --keyspace a".split(' '));
    let said = back.text() + &back.stderr;
    assert!(said.starts_with("roll back plugin shop on all shards of keyspace a: done"), "{said}");
    assert!(back.text().contains("breaking changes:\n  from 0.2.0: the method m2"), "{said}");
    assert_eq!((said.matches(" m2").count(), said.matches("warning").count()), (1, 0), "{said}");
}

#[test]
fn a_deployment_says_what_it_waits_for_and_others_may_retry_meanwhile() {
    let node = start("vers", [1, 2].map(|number| Version::new(number).module()));
    fs::write(node.folder().join("2.wasm"), Version::new(2).module()).unwrap();
    says(&node, "plugin rollback vers --json", 3, r#""retryable":false"#);
    let line = "deploy 2.wasm --keyspace a --canary-time 2m";
    let mut first = tool(&node, line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(first.stderr.take().unwrap()).lines().map(Result::unwrap);
    let waits = lines.any(|line| {
        line.starts_with("waiting for the shards to switch") && line.contains("operation")
    });
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(waits);
    let second = gives(&node, line, 3, &json!({"code": "conflict", "retryable": true}));
    assert!(second["message"].to_string().contains("of keyspace a;"), "{second}");
    says(&node, "plugin activate vers 0.2.0 --json", 3, r#""retryable":true"#);
}

#[test]
fn a_second_deployment_does_not_take_a_canary_for_the_result() {
    let node = start("vers", [1, 2].map(|number| Version::new(number).module()));
    fs::write(node.folder().join("2.wasm"), Version::new(2).module()).unwrap();
    says(&node, "keyspace create b --plugin vers --version 0.1.0 --shards 1", 0, "");
    // Without traffic this canary fails.
    let mut first = tool(&node, "deploy 2.wasm --keyspace b --canary-time 4s");
    let mut first = first.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the canary", Duration::from_secs(60), || {
        let has_begun = get(&node, "shard").to_string().contains(r#""version":"0.2.0""#);
        (has_begun || first.try_wait().unwrap().is_some()).then_some(())
    });
    gives(&node, "deploy 2.wasm --keyspace b --no-canary", 0, &json!({"action": "activate"}));
    assert!(!first.wait().unwrap().success());
}
