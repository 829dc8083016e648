//! Keyspaces in a cluster that an older release bootstrapped.

use raft_kv_tests::Node;
use serde_json::{Value, json};

use super::recorded::run;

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

/// The answer to a POST below `/ks/`, which has to succeed.
pub(super) fn post(node: &Node, path: &str, body: Value) -> Value {
    let answer = node.http().request("POST", &format!("/ks/{path}"), body.to_string().as_bytes());
    let answer = answer.unwrap();
    assert_eq!(answer.status, 200, "{path} {body}: {}", answer.text());
    answer.json()
}

/// One keyspace for each shipped plugin, with the modules of the node that created them.
pub(super) struct Shipped {
    prefix: &'static str,
    rounds: u64,
}

impl Shipped {
    const PLUGINS: [&str; 5] = ["kv", "lock", "queue", "ledger", "etcd"];

    pub(super) fn create(node: &Node, prefix: &'static str) -> Self {
        for plugin in Self::PLUGINS {
            run(node, &format!("--no-direct keyspace create {prefix}-{plugin} --plugin {plugin}"));
        }
        Shipped { prefix, rounds: 0 }
    }

    pub(super) fn shards(&self) -> [String; 5] {
        Self::PLUGINS.map(|plugin| format!("{}-{plugin}.0", self.prefix))
    }

    /// Writes to each keyspace, and checks that it has the writes of all rounds.
    pub(super) fn write_and_check(&mut self, node: &Node) {
        self.rounds += 1;
        let (prefix, rounds, name) = (self.prefix, self.rounds, self.rounds.to_string());
        let ask = |path, body| post(node, &format!("{prefix}-{path}"), body);
        assert_eq!(run(node, &format!("--keyspace {prefix}-kv increment n")).trim_end(), name);
        ask(
            "lock/apply/k",
            json!({"op": "acquire", "lock": format!("{{k}}{name}"), "owner": "ann", "ttl_ms": 86_400_000}),
        );
        let locks = ask("lock/query/k", json!({"op": "held"}));
        assert_eq!(locks["held"].as_array().unwrap().len() as u64, rounds);
        ask("queue/apply/k", json!({"op": "send", "body": name}));
        assert_eq!(ask("queue/query/k", json!({"op": "status"}))["messages"], rounds);
        ask("ledger/apply/k", json!({"op": "open", "account": name, "deposit": 1}));
        assert_eq!(ask("ledger/query/k", json!({"op": "audit"}))["sum"], rounds);
        ask("etcd/v3/kv/put", json!({"key": "Zm9v", "value": "YmFy"}));
        assert_eq!(ask("etcd/v3/kv/range", json!({"key": "Zm9v"}))["kvs"][0]["version"], name);
    }
}
