//! Clients refuse endpoints that lead to two clusters, and stay with the cluster that they met first.

use std::time::Duration;

use raft_kv_client::{Error, RaftKVClient};
use raft_kv_tests::{Node, NodeOptions, cli, files::copy_folder};

/// So long that a busy machine hides no endpoint.
const PATIENCE: Duration = Duration::from_secs(60);

fn both(one: &Node, other: &Node) -> String {
    format!("{},{}", one.endpoint(), other.endpoint())
}

fn cluster_id(node: &Node) -> String {
    node.status()["cluster_id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_cluster_and_its_copy_are_refused_in_either_order() {
    let mut original = NodeOptions::new().shards(1).start();
    original.stop();
    let folder = original.folder().join("copy");
    copy_folder(original.data_dir(), &folder);
    original.restart();
    let copy = NodeOptions::new().shards(1).data_dir(folder).start();
    let ids = [&original, &copy].map(cluster_id);
    for endpoints in [both(&original, &copy), both(&copy, &original)] {
        let refusal = RaftKVClient::new(&endpoints).await.unwrap_err();
        assert!(matches!(refusal, Error::OtherCluster { .. }), "{refusal}");
        for output in ["text", "json"] {
            let ran = cli::run(&endpoints, ["put", "key", "value", "--output", output]);
            assert!(ran.code == 3 && ids.iter().all(|id| ran.stderr.contains(id)), "{ran:?}");
        }
    }
    for (node, id) in [&original, &copy].into_iter().zip(&ids) {
        let answer = node.http().get("/kv/key").unwrap();
        assert_eq!((answer.status, answer.header("raftkv-cluster")), (404, Some(id.as_str())));
    }
    let alias = format!("{},localhost:{}", original.endpoint(), original.address().port());
    assert_eq!(cli::run(&alias, ["put", "key", "value"]).code, 0, "one node under two names");
}

#[tokio::test]
async fn a_client_does_not_fail_over_to_a_cluster_that_was_down_at_first() {
    let [mut one, mut other] = [(); 2].map(|()| NodeOptions::new().shards(1).start());
    other.stop();
    let builder = RaftKVClient::builder().endpoints(both(&one, &other)).compare_timeout(PATIENCE);
    let client = builder.request_timeout(Duration::from_secs(2)).connect().await.unwrap();
    client.current_keyspace().await.unwrap();
    other.restart();
    one.stop();
    client.put("key", "value").await.unwrap_err();
    assert_eq!(other.client().await.get("key").await.unwrap(), None);
}
