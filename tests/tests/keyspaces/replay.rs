//! The replay after a crash is short, however few bytes the commands have.

use std::time::Duration;

use raft_kv_client::{Error, NewKeyspace, RaftKVClient};
use raft_kv_tests::{Metrics, NodeOptions, eventually, files::files_with_suffix};

use crate::fairness::endless;

const WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_commands_are_flushed_and_not_run_again() {
    let mut node = NodeOptions::new().default_plugin().shards(1).start();
    let builder = RaftKVClient::builder().endpoints([node.endpoint()]);
    let client = builder.request_timeout(WITHIN).connect().await.unwrap();
    client.admin().upload(endless()).await.unwrap();
    let keyspace = NewKeyspace::new("slow").plugin("endless").slots(1).fuel(100_000_000);
    client.admin().create_keyspace(keyspace).await.unwrap();
    let (slow, state) = (client.keyspace("slow"), node.data_dir().join("state"));
    let burn = async || {
        let outcome = slow.apply("key", "").await;
        assert!(matches!(outcome, Err(Error::Plugin { .. })), "{outcome:?}");
    };
    // One new table may be a compaction's, and the last may be incomplete.
    for _ in 0..3 {
        burn().await;
        let newest = || files_with_suffix(&state, "sst").into_iter().max();
        let before = newest();
        eventually("a flush", WITHIN, async || {
            burn().await;
            (newest() > before).then_some(())
        })
        .await;
    }

    let ran =
        |metrics: Metrics| metrics.sum("raftkv_plugin_commands_total", &["plugin=\"endless\""]);
    let before = ran(Metrics::of(&node));
    node.kill();
    node.restart();
    burn().await;
    let again = ran(Metrics::of(&node));
    assert!(again < before, "{again} of {before} commands ran again");
}
