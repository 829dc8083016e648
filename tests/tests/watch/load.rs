//! The load generator's watchers.

use std::process::{Command, Output};

use raft_kv_tests::{Node, NodeOptions, binary};
use serde_json::Value;

fn run(node: &Node, arguments: &str) -> Output {
    let mut command = Command::new(binary("raft-kv-benchmark"));
    command.args(["--endpoints", &node.endpoint(), "--watchers=3", "--concurrency=4"]);
    command.args(["--duration=1s", "--output=json"]).args(arguments.split(' ')).output().unwrap()
}

#[test]
fn the_load_generator_counts_each_put_once_for_each_of_its_watchers() {
    let node = NodeOptions::new().default_plugin().start();
    for (scope, fan_out) in [("all", 3), ("own", 1), ("idle", 0)] {
        let ran = run(&node, &format!("--ops=put --keys=48 --watch={scope}"));
        assert!(ran.status.success(), "{ran:?}");
        let report: Value = serde_json::from_slice(&ran.stdout).unwrap();
        let watch = &report["phases"][0]["watch"];
        assert_eq!(watch["events"], watch["expected"], "{report}");
        assert_eq!(watch["after_ack_ms"].is_null(), fan_out == 0, "{report}");
        assert_eq!(watch["ended"], 0, "{report}");
    }
    for (arguments, advice) in [
        ("--ops=get", "requires --ops put"),
        ("--ops=put --batch=2", "without --batch"),
        ("--ops=put --value-size=15", "--value-size 16 or more"),
        ("--ops=put --watch=own --keys=50", "such as 48"),
        ("--ops=put --target=nats", "requires RaftKV or etcd"),
    ] {
        let ran = run(&node, arguments);
        assert_eq!(ran.status.code(), Some(2), "{ran:?}");
        assert!(String::from_utf8_lossy(&ran.stderr).contains(advice), "{ran:?}");
    }
}
