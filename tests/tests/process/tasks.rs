//! Background tasks restart after a panic.

use std::time::Duration;

use raft_kv_tests::{ClusterOptions, NodeOptions, wait_for};

/// The tasks of every node.
const TASKS: [&str; 15] = [
    "dial",
    "disk",
    "reclaim",
    "replay",
    "health",
    "meta",
    "access",
    "max-age",
    "routing",
    "shards",
    "merges",
    "plugins",
    "controller",
    "watches",
    "wakes",
];
/// The task of a node that drives an operation.
const OPERATION: &str = "operation";

#[test]
fn each_task_that_panics_begins_anew() {
    let tasks = TASKS.iter().chain([&OPERATION]);
    let points: Vec<String> = tasks.map(|task| format!("task-{task}=panic")).collect();
    let node = NodeOptions::new().env("RAFTKV_FAILPOINTS", points.join(";"));
    let cluster = ClusterOptions::new().node(node).start();
    let split = r#"{"new_shards": ["shard_0", "half"]}"#;
    let answer = cluster.request(1, "POST", "/admin/shard/shard_0/split", split);
    assert_eq!(answer.status, 200, "{}", answer.text());
    let restarts = |place: usize, task: &str| {
        let metrics = cluster.request(place, "GET", "/metrics", "").text();
        metrics.contains(&format!("raftkv_task_restarts_total{{task=\"{task}\"}} 1"))
    };
    for task in TASKS {
        wait_for(format!("{task} to begin anew on all nodes"), Duration::from_secs(30), || {
            (0..3).all(|place| restarts(place, task)).then_some(())
        });
    }
    assert!((0..3).any(|place| restarts(place, OPERATION)), "the split was driven by a task");
}
