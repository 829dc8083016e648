//! A shard without a majority beside one that serves.

use std::time::Duration;

use futures::future::select_all;
use raft_kv_client::{Operation, RaftKVClient};
use raft_kv_tests::wait_for;

use crate::support::{OVER_WITHIN, SLOTS, done, slot_of, three_nodes};

/// A key of the first or the second of two shards.
fn key_of(shard: u32) -> String {
    (0..).map(|n| format!("stuck/{n}")).find(|key| slot_of(key) / (SLOTS / 2) == shard).unwrap()
}

/// The writes elsewhere exceed `session-results`, so they would be refused if the stuck ones kept
/// their results from being acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_wait_for_a_stuck_shard_hold_up_no_writes_of_their_client_elsewhere() {
    let mut cluster = three_nodes(2);
    done(&cluster, 0, "DELETE", "/admin/shard/shard_0/replica/node2?replicas=2", "");
    cluster.kill(2);
    wait_for("shard_0 to lose its leader", OVER_WITHIN, || {
        let answer = cluster.request(0, "GET", "/readyz?verbose", "");
        answer.text().contains("shard_0 has no leader").then_some(())
    });
    let builder = RaftKVClient::builder().endpoints(cluster.node(0).endpoint());
    let client = builder.request_timeout(Duration::from_secs(180)).connect().await.unwrap();
    let (stuck_key, key) = (key_of(0), key_of(1));
    let stuck = select_all((0..100).map(|_| Box::pin(client.put(&stuck_key, "v"))));
    let elsewhere = async {
        for _ in 0..135 {
            client.put(&key, "v").await.unwrap();
            let puts = (0..1000).map(|_| Operation::put(&key, "v"));
            for result in client.batch(puts).await.unwrap() {
                assert!(result.is_ok(), "{result:?}");
            }
        }
    };
    tokio::select! {
        biased;
        (result, _, _) = stuck => panic!("a write to the stuck shard ended first: {result:?}"),
        () = elsewhere => {}
    }
}
