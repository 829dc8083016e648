//! History over HTTP: the timeline, the preview of a restore, and the end of its pause.

use raft_kv_backup::{FromHistory, Options};
use raft_kv_client::Before;
use raft_kv_tests::{ClusterOptions, Node, NodeOptions};
use serde_json::{Value, json};

use super::{mark, open_shop, run};

#[track_caller]
pub(super) fn ask(node: &Node, route: &str, status: u16) -> Value {
    let (method, target) = route.split_once(' ').unwrap();
    let answer = node.http().request(method, target, b"").unwrap();
    assert_eq!(answer.status, status, "{route}: {}", answer.text());
    answer.json()
}

pub(super) fn preview_of(keyspace: &str, unix_ms: u64) -> String {
    format!("POST /ks/{keyspace}/admin/history/preview?before_unix_ms={unix_ms}")
}

fn counts(preview: &Value) -> Value {
    json!([preview["complete"], preview["created"], preview["changed"], preview["deleted"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_previews_the_same_changes_also_one_without_a_replica() {
    let mut cluster =
        ClusterOptions::new().node(NodeOptions::new().default_plugin().shards(2)).start();
    cluster.stop_balancer();
    cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let client = cluster.client().await;
    for key in ["changed", "deleted", "same"] {
        client.put(key, "1").await.unwrap();
    }
    let good = mark(&client).await;
    client.put("changed", "2").await.unwrap();
    client.delete("deleted").await.unwrap();
    for number in 0..30 {
        client.put(format!("new/{number:02}"), "1").await.unwrap();
    }
    for place in 0..cluster.size() {
        let preview = ask(cluster.node(place), &preview_of("default", good), 200);
        assert_eq!(
            (&preview["unix_ms"], counts(&preview)),
            (&json!(good), json!([true, 30, 1, 1]))
        );
        let first = preview["first"].as_array().unwrap();
        assert_eq!(first.len(), 20);
        assert_eq!(first[0], json!({"key": "changed", "change": "changed"}));
        assert_eq!(first[1], json!({"key": "deleted", "change": "deleted"}));
        assert_eq!(first[19], json!({"key": "new/17", "change": "created"}));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_is_on_the_timeline_and_its_pause_ends_over_http() {
    let node = NodeOptions::new().default_plugin().shards(2).start();
    let client = node.client().await;
    client.put("price", "25").await.unwrap();
    let good = mark(&client).await;
    client.put("price", "2500").await.unwrap();
    let past = FromHistory::new(Before::UnixMs(good), node.folder());
    past.replace(&client, &node.folder().join("saved"), &Options::new()).await.unwrap();
    assert_eq!(counts(&ask(&node, &preview_of("default", good), 200)), json!([true, 0, 0, 0]));

    let listed = ask(&node, "GET /admin/history", 200);
    let mut spans = listed["spans"].as_array().unwrap().iter();
    let span = spans.find(|span| span["before_operation"] == "replace_keyspace").unwrap();
    let undo = ask(&node, &preview_of("default", span["to_unix_ms"].as_u64().unwrap()), 200);
    assert_eq!(undo["first"], json!([{"key": "price", "change": "changed"}]));
    for was_paused in [true, false] {
        assert_eq!(
            ask(&node, "POST /admin/keyspace/default/resume", 200)["was_paused"],
            was_paused
        );
    }
    ask(&node, "POST /admin/keyspace/absent/resume", 404);
    ask(&node, "POST /admin/history/preview", 400);
    let early = ask(&node, &preview_of("default", 1), 409).to_string();
    assert!(early.contains("the oldest moment is"), "{early}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preview_names_rows_that_it_cannot_compare_and_refuses_an_earlier_keyspace() {
    let node = NodeOptions::new().default_plugin().shards(1).start();
    let earlier = mark(&open_shop(&node.client().await).await).await;
    let preview = ask(&node, &preview_of("shop", earlier), 200);
    assert_eq!(counts(&preview), json!([false, 0, 0, 0]));
    assert_eq!(preview["plugins"][0]["version"], "0.1.0");
    assert!(preview["unreadable"].as_str().unwrap().contains("the rows of prices"), "{preview}");

    run(&node, "keyspace delete shop --force", 0);
    run(&node, "keyspace create shop", 0);
    let refusal = ask(&node, &preview_of("shop", earlier), 409).to_string();
    assert!(refusal.contains("an earlier keyspace shop"), "{refusal}");
}
