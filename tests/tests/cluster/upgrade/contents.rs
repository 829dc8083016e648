//! The values and timers that every record has since level 3. Each keyspace but `default` is named after its plugin.

use std::time::{Duration, SystemTime};

use raft_kv_client::{EventKind, WatchOptions};
use raft_kv_tests::{Node, eventually};
use serde_json::{Value, json};

use super::{
    WITHIN,
    keyspaces::post,
    recorded::{Record, run},
};

/// The first was written to RocksDB's files, and the second only to the Raft log.
pub(super) const KEYS: [&str; 2] = ["flushed", "replayed"];

fn etcd_pairs(node: &Node) -> Value {
    post(node, "etcd/v3/kv/range", json!({"key": "AA==", "range_end": "AA=="}))["kvs"].take()
}

/// The body and the delivery number of each visible message.
fn receive(node: &Node, queue: &str) -> Value {
    let request = json!({"op": "receive", "visibility_ms": 86_400_000, "max": 9});
    let answer = post(node, &format!("queue/apply/{queue}"), request);
    let messages = answer["messages"].as_array().unwrap().iter();
    messages.map(|message| json!([message["body"], message["delivery"]])).collect()
}

/// Only reads the rows that have timers, since a command could set a lost timer again.
pub(super) fn assert_values(record: &Record, node: &Node) {
    assert_eq!(run(node, "scan  --output json"), record.text("pairs.json"));
    let answers = record.text("answers.txt");
    for pair in Vec::from_iter(answers.lines()).chunks(2) {
        assert_eq!(run(node, pair[0]).trim_end(), pair[1], "{}", pair[0]);
    }
    let etcd: Value = serde_json::from_str(&record.text("etcd.json")).unwrap();
    assert_eq!(etcd_pairs(node), etcd["kvs"]);
}

async fn set_time(node: &Node, time: SystemTime) {
    let client = node.client().await;
    for shard in client.status().await.unwrap().shards {
        client.admin().set_time(&shard.name, Some(time)).await.unwrap();
    }
}

/// Moves the time past the timers. Events prove that they fire: a read would hide an expired row anyway.
pub(super) async fn assert_timers_fire(record: &Record, node: &Node) {
    let client = node.client().await;
    let mut watches = Vec::new();
    for key in KEYS {
        let expiry = WatchOptions::key(format!("{key}/brief")).kinds([EventKind::Expire]);
        let topic = |keyspace, data| (keyspace, WatchOptions::topic(key), data);
        let shipped = [("default", expiry, ""), topic("lock", "expired"), topic("queue", "ready")];
        let objects = record.objects.iter().map(|plugin| topic(plugin, "released"));
        for (keyspace, options, data) in shipped.into_iter().chain(objects) {
            let watch = client.keyspace(keyspace).watch_with(options).await.unwrap();
            watches.push((format!("{key} in {keyspace}"), watch, data));
        }
    }
    let mut time = record.time() + Duration::from_hours(2);
    set_time(node, time).await;
    for (name, mut watch, data) in watches {
        let events = tokio::time::timeout(WITHIN, watch.next()).await.expect(&name).unwrap();
        assert!(String::from_utf8_lossy(&events[0].value).contains(data), "{name}: {events:?}");
    }
    for key in KEYS {
        assert_eq!(run(node, &format!("get {key}/expiring")), "in a century\n");
        assert_eq!(receive(node, key), json!([["received", 2], ["delayed", 1]]));
        assert_eq!(receive(node, &format!("{key}-ready")), json!([["ready", 1]]));
        for plugin in record.objects {
            assert_eq!(
                post(node, &format!("{plugin}/objects/{key}/taken"), json!({})),
                json!(["A1"])
            );
        }
    }
    // A jump of the time counts as an outage, and the first three prolong etcd's leases by a minute.
    eventually("etcd's leases to end", WITHIN, async || {
        time += Duration::from_mins(2);
        set_time(node, time).await;
        (etcd_pairs(node).as_array().unwrap().len() == 1).then_some(())
    })
    .await;
}
