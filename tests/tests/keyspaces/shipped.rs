//! The shipped plugins at their limits, with default settings.

mod dead_letters;
mod growth;
mod maxima;

use futures::{StreamExt, stream};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Metrics, Node, NodeOptions, cli};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

/// A node with the keyspace `it`, of one slot.
struct Plugin {
    node: Node,
    client: RaftKVClient,
    /// The routing key of all calls.
    key: String,
}

impl Plugin {
    async fn start(plugin: &str) -> Self {
        let node = NodeOptions::new().shards(1).start();
        if let Some((name, version)) = plugin.split_once(" --version ") {
            raft_kv_tests::upload_released(&node, &format!("{name}-{version}"));
        }
        let words = format!("--timeout=120s keyspace create it --slots 1 --plugin {plugin}");
        let ran = cli::run(&node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{ran:?}");
        Self { client: node.client().await.keyspace("it"), node, key: "key".into() }
    }

    fn run(&self, words: &str) {
        let words = format!("--timeout=120s --keyspace it {words}");
        let ran = cli::run(&self.node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{ran:?}");
    }

    async fn apply(&self, command: Value) -> Value {
        let reply = self.client.apply(self.key.clone(), command.to_string()).await;
        serde_json::from_slice(&reply.unwrap_or_else(|error| panic!("{}: {error}", command["op"])))
            .unwrap()
    }

    async fn apply_all(&self, commands: impl Iterator<Item = Value>) {
        stream::iter(commands)
            .for_each_concurrent(32, async |one| drop(self.apply(one).await))
            .await;
    }

    async fn query(&self, query: Value) -> Value {
        let answer = self.client.query(self.key.clone(), query.to_string()).await;
        serde_json::from_slice(&answer.unwrap_or_else(|error| panic!("{}: {error}", query["op"])))
            .unwrap()
    }

    /// All pages of a query.
    async fn pages(&self, mut query: Value) -> Vec<Value> {
        let mut pages = Vec::new();
        while pages.is_empty() || !query["after"].is_null() {
            let page = self.query(query.clone()).await;
            query["after"] = page["after"].clone();
            pages.push(page);
        }
        pages
    }

    async fn list(&self, query: Value, field: &str) -> Vec<Value> {
        self.pages(query)
            .await
            .iter()
            .flat_map(|page| page[field].as_array().unwrap().clone())
            .collect()
    }

    async fn receive(&self, visibility_ms: u64) -> Vec<Value> {
        let reply = self.apply(json!({"op": "receive", "visibility_ms": visibility_ms, "max": 32}));
        reply.await["messages"].as_array().unwrap().clone()
    }

    /// Receives without acknowledging until all messages are dead letters.
    async fn fail_all(&self) {
        self.apply(json!({"op": "configure", "max_deliveries": 1})).await;
        while self.query(json!({"op": "status"})).await["messages"] != 0 {
            self.receive(1).await;
        }
    }

    async fn repeat(&self, op: &str) {
        while self.apply(json!({"op": op})).await["remaining"] != 0 {}
    }

    fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        Metrics::of(&self.node).sum(&format!("raftkv_plugin_{name}_total"), labels)
    }
}
