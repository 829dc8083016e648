//! Leaders end the transactions that a coordinator has left.

use std::fs;

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{ClusterOptions, NodeOptions};
use serde_json::json;
use tempfile::TempDir;

use crate::fixture::{create_keyspace, key_in, post, run};

#[tokio::test(flavor = "multi_thread")]
async fn the_transactions_of_a_dead_coordinator_end_whole() {
    let folder = TempDir::new().unwrap();
    let hold = folder.path().join("hold");
    fs::write(&hold, "").unwrap();
    let points = format!(
        "decide=refuse(undecided);finish=refuse(committed);recover=hold({})",
        hold.display()
    );
    let node = NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", &points);
    let mut cluster = ClusterOptions::new().nodes(3).node(node).start();
    create_keyspace(cluster.node(0), "bank", "kv", 4);
    let keys = [0, 4, 12, 1, 5, 13].map(|slot| key_in(slot, "key"));
    for (keys, value) in keys.chunks(3).zip(["undecided", "committed"]) {
        let puts =
            Vec::from_iter(keys.iter().map(|key| json!({"put": {"key": key, "value": value}})));
        let answer = post(cluster.node(0), "/ks/bank/kv-atomic", &json!({"operations": puts}));
        assert_eq!(answer.status == 200, value == "committed", "{}", answer.json());
    }
    let client = RaftKVClient::builder().endpoints(cluster.endpoints()).keyspace("bank");
    let client = client.connect().await.unwrap();
    assert_eq!(client.admin().slot_locks(None).await.unwrap().locks.len(), 4);

    cluster.node_mut(0).kill();
    fs::remove_file(&hold).unwrap();
    for (place, key) in keys.iter().enumerate() {
        assert_eq!(client.get(&**key).await.unwrap(), (place >= 3).then(|| "committed".into()));
    }
    assert_eq!(run(cluster.node(1), "shard locks"), "no slot is locked\n");
    // The home's fence lets new transactions pass.
    client.atomic().put(&*keys[0], "next").put(&*keys[2], "next").send().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn too_long_an_answer_aborts_and_releases_all_locks() {
    let cluster = ClusterOptions::new().nodes(1).node(NodeOptions::new().default_plugin()).start();
    create_keyspace(cluster.node(0), "bank", "kv", 4);
    let client = RaftKVClient::builder().endpoints(cluster.endpoints()).keyspace("bank");
    let client = client.connect().await.unwrap();
    let (counter, keys) = (&*key_in(15, "counter"), [0, 4, 8].map(|slot| key_in(slot, "large")));
    let mut batch = client.atomic().increment(counter, 1);
    for key in &keys {
        client.put(&**key, vec![0; 6 << 20]).await.unwrap();
        batch = batch.get(&**key);
    }
    let error = batch.send().await.map(drop).unwrap_err().to_string();
    assert!(error.contains("memory limit") && error.contains("send fewer"), "{error}");
    assert_eq!(client.get(counter).await.unwrap(), None);
    for key in &keys {
        client.delete(&**key).await.unwrap();
    }
}
