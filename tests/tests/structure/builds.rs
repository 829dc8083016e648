//! Which build the commands choose, and how a development build makes itself known.

use std::process::Command;

use raft_kv_tests::{Node, binary, cli, wait_for, workspace};
use serde_json::{Value, json};

#[test]
fn only_a_development_build_says_how_to_get_the_optimised_one() {
    let is_development = binary("raft-kv").parent().unwrap().ends_with("debug");
    let check = |said: &str| {
        assert_eq!(said.contains("`make run PROFILE=release`"), is_development, "{said}");
    };
    let node = Node::start();
    let status = node.status();
    let version = status["version"].as_str().unwrap();
    assert_eq!(version.ends_with("+dev"), is_development, "{version}");

    let patience = std::time::Duration::from_secs(60);
    check(&wait_for("the last line of the start", patience, || {
        Some(node.stderr()).filter(|log| log.contains("the console is at"))
    }));
    check(&cli::run(&node.endpoint(), ["status", "--node"]).text());
    check(&wait_for("the node's report", patience, || {
        Some(cli::run(&node.endpoint(), ["status"]).text()).filter(|text| text.contains(version))
    }));

    let load = Command::new(binary("raft-kv-benchmark"))
        .args(["--endpoints", &node.endpoint()])
        .args("--ops put --duration 1s --concurrency 1 --output json".split(' '))
        .output()
        .unwrap();
    check(&String::from_utf8_lossy(&load.stderr));
    let report: Value = serde_json::from_slice(&load.stdout).unwrap();
    let both = json!(["raft-kv-benchmark", status["node_id"]]);
    assert_eq!(report["development_builds"], if is_development { both } else { json!([]) });
}

/// The commands that `make` would run, or its complaint.
fn dry_run(words: &str) -> Result<String, String> {
    let mut make = Command::new("make");
    make.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(workspace());
    let output = make.arg("--dry-run").args(words.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn everyday_commands_share_one_profile_and_the_others_are_optimised() {
    let everyday = "run,cluster,test,quick,lint,test-clients,build PROFILE=dev";
    let optimised =
        "build,profile,run PROFILE=release,cluster PROFILE=release,test PROFILE=release";
    for (commands, is_optimised) in [(everyday, false), (optimised, true)] {
        for words in commands.split(',') {
            let plan = dry_run(words).unwrap();
            assert_eq!(plan.contains(" --release "), is_optimised, "make {words}: {plan}");
        }
    }
    assert!(dry_run("run PROFILE=release").unwrap().contains("/release/raft-kv' --node-id"));
    assert!(dry_run("run PROFILE=fast").unwrap_err().contains("PROFILE"));
}
