//! A watch pays neither for other keys nor for other tenants.

use etcd_client::WatchOptions;
use raft_kv_tests::{Metrics, Node, NodeOptions, wait_for};
use serde_json::json;

use crate::{
    support::*,
    watches::{fill, watch_json, watch_prefix},
};

fn metric(node: &Node, name: &str) -> f64 {
    Metrics::of(node).sum(name, &[])
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_watches_do_not_read_the_history_of_other_keys() {
    const STREAMS: u32 = 20;
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let queries = || metric(&node, "raftkv_plugin_queries_total");
    // The feed reads 40 pages once. A stream asks for the revision, and if it resumes, locates and reads its event.
    for (start, most) in [(0, 60 + STREAMS), (1, 5 + 3 * STREAMS)] {
        let (before, mut streams) = (queries(), Vec::new());
        for _ in 0..STREAMS {
            streams.push(
                watch_prefix(&client, "quiet/", WatchOptions::new().with_start_revision(start))
                    .await,
            );
        }
        if start == 0 {
            fill(&mut client, "busy/", 500, 10_000).await;
            client.put("quiet/end", "", None).await.unwrap();
        }
        for stream in &mut streams {
            assert_eq!(next(stream).await.events()[0].kv().unwrap().key(), b"quiet/end");
        }
        // On a stalled machine the feed's batch expires, and each stream reads its event itself.
        let used = queries() - before;
        assert!(
            used > 0.0 && used <= f64::from(most + 2 * STREAMS),
            "{used} from revision {start}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_reads_nothing_does_not_hold_up_the_watches_of_another() {
    // No stream is cut within the test's patience, and the outbox has 4 MiB.
    let settings = "[server]\nsilence = \"3000s\"\n[limits]\nanswer-bytes = 16777216\n";
    let node = bare_node(NodeOptions::new().config(settings));
    for name in ["one", "slow"] {
        run(&node, &format!("keyspace create {name} --plugin etcd"));
    }
    let pair = json!({ "key": base64("k"), "value": base64(vec![7; 1 << 20]) });
    for _ in 0..6 {
        assert_eq!(post(node.address(), "/ks/slow/v3/kv/put", &[], &pair).0, 200);
    }
    let watch = json!({ "key": base64("k"), "start_revision": 1 });
    let _unread = Vec::from_iter((0..30).map(|_| watch_json(node.address(), "/ks/slow", &watch)));
    wait_for("a full outbox", PATIENCE, || {
        (metric(&node, "raftkv_watch_bytes") >= f64::from(4 << 20)).then_some(())
    });

    let mut client = connect(etcd_address(&node)).await;
    client.put("k", vec![0; 300_000], None).await.unwrap();
    let mut stream = watch_prefix(&client, "k", WatchOptions::new().with_start_revision(1)).await;
    for round in 0..5 {
        assert_eq!(next(&mut stream).await.events()[0].kv().unwrap().value()[0], round);
        client.put("k", vec![round + 1; 300_000], None).await.unwrap();
    }
    assert!(metric(&node, "raftkv_answer_bytes") < 10e6);
}
