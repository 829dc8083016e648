//! Keyspaces in a cluster that an older release has founded.

use raft_kv_tests::{Node, cli};

use super::recorded::run;

/// Checks that a cluster below level 3 refuses a keyspace, and uploads no plugin for it.
pub(super) fn assert_refused(node: &Node) {
    let refused = cli::run(&node.endpoint(), ["keyspace", "create", "jobs", "--plugin", "queue"]);
    assert!(refused.code != 0 && refused.stderr.contains("feature level 3"), "{refused:?}");
    assert!(!run(node, "keyspace list").contains("jobs"));
    assert!(!run(node, "plugin list").contains("queue"));
}

/// Creates a queue, and a second store with its own value for a key of `default`.
pub(super) fn create(node: &Node, key: &str) {
    run(node, "keyspace create jobs --plugin queue");
    run(node, r#"--keyspace jobs call mail {"op":"send","body":"upgraded"}"#);
    run(node, "keyspace create cache --shards 2");
    assert_eq!(run(node, "--keyspace cache scan "), "");
    run(node, &format!("--keyspace cache put {key} cached"));
}

/// Checks what [`create`] has written.
pub(super) fn check(node: &Node, key: &str) {
    let received =
        run(node, r#"--keyspace jobs call mail {"op":"receive","visibility_ms":600000}"#);
    assert!(received.contains(r#""body":"upgraded""#), "{received}");
    assert_eq!(run(node, "--keyspace cache scan ").lines().count(), 1);
    assert_eq!(run(node, &format!("--keyspace cache get {key}")), "cached\n");
    assert_ne!(run(node, &format!("get {key}")), "cached\n");
}
