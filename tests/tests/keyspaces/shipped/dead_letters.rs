//! The queue's limit on deliveries.

use serde_json::{Value, json};

use super::{HOUR_MS, Plugin};

/// Returns the ids. The fifth message is bad.
async fn send_ten(queue: &Plugin) -> Vec<Value> {
    let mut ids = Vec::new();
    for place in 0..10 {
        let send = json!({"op": "send", "body": if place == 4 { "bad" } else { "good" }});
        ids.push(queue.apply(send).await["id"].take());
    }
    ids
}

/// Receives a batch, and gives all of it back if one message is bad.
async fn consume(queue: &Plugin) -> Vec<Value> {
    let batch = queue.receive(HOUR_MS).await;
    for one in &batch {
        let mut command = json!({"op": "ack", "id": one["id"], "delivery": one["delivery"]});
        if batch.iter().any(|one| one["body"] == "bad") {
            (command["op"], command["visibility_ms"]) = (json!("extend"), json!(0));
        }
        queue.apply(command).await;
    }
    batch
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_bad_message_of_a_batch_becomes_a_dead_letter() {
    let mut queue = Plugin::start("queue").await;
    for (failures_before, limit, deliveries) in [(0, 1, 1), (0, 2, 2), (0, 11, 11), (5, 3, 6)] {
        queue.key = format!("limit {limit}");
        let ids = send_ten(&queue).await;
        for _ in 0..failures_before {
            assert_eq!(consume(&queue).await.len(), 10);
        }
        queue.apply(json!({"op": "configure", "max_deliveries": limit})).await;
        while !consume(&queue).await.is_empty() {}
        let dead = queue.list(json!({"op": "dead"}), "dead").await;
        assert_eq!(dead, [json!({"id": ids[4], "deliveries": deliveries, "body": "bad"})]);
        for (command, code) in [
            (json!({"op": "ack", "id": ids[4], "delivery": deliveries}), 1),
            (json!({"op": "drop_dead", "id": ids[3]}), 1),
            (json!({"op": "drop_dead", "id": null}), 1_000_001),
            (json!({"op": "purge", "id": ids[4]}), 1_000_001),
        ] {
            let refused = queue.client.apply(queue.key.clone(), command.to_string()).await;
            assert_eq!(refused.unwrap_err().plugin_code(), Some(code), "{command}");
        }
        let redriven = queue.apply(json!({"op": "redrive", "id": ids[4]})).await;
        assert_eq!(redriven, json!({"redriven": 1, "remaining": 0}));
        let again = &queue.receive(HOUR_MS).await[0];
        assert!(!ids.contains(&again["id"]) && again["delivery"] == 1, "{again}");
        assert_eq!(
            queue.apply(json!({"op": "purge"})).await,
            json!({"removed": 1, "remaining": 0})
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_dead_letters_outlast_an_upgrade_and_a_rollback() {
    let queue = Plugin::start("queue --version 0.1.2").await;
    let upgrade = format!("plugin activate queue {}", raft_kv_tests::shipped_version("queue"));
    let mut ids = send_ten(&queue).await;
    queue.run(&upgrade);
    queue.fail_all().await;
    ids.push(send_ten(&queue).await.remove(4));
    queue.run("plugin rollback queue");
    assert_eq!(consume(&queue).await.len(), 10);
    queue.run(&upgrade);
    while !consume(&queue).await.is_empty() {}
    for id in [ids.remove(6), ids.remove(0)] {
        queue.apply(json!({"op": "drop_dead", "id": id})).await;
    }
    let dead = queue.list(json!({"op": "dead", "max": 3}), "dead").await;
    assert_eq!(Vec::from_iter(dead.iter().map(|one| one["id"].clone())), ids);
    assert_eq!(
        queue.apply(json!({"op": "drop_dead"})).await,
        json!({"removed": 9, "remaining": 0})
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn a_hundred_thousand_dead_letters_are_listed_redriven_and_purged() {
    let queue = Plugin::start("queue").await;
    let many = |command| std::iter::repeat_n(command, 100_000);
    queue.apply(json!({"op": "configure", "max_deliveries": 1})).await;
    queue.apply_all(many(json!({"op": "send", "body": "bad"}))).await;
    queue.apply_all(many(json!({"op": "receive", "visibility_ms": 1}))).await;
    queue.fail_all().await;
    assert_eq!(queue.list(json!({"op": "dead"}), "dead").await.len(), 100_000);
    assert_eq!(queue.apply(json!({"op": "drop_dead"})).await["remaining"], 99_000);
    queue.repeat("redrive").await;
    assert_eq!(queue.apply(json!({"op": "purge"})).await["remaining"], 98_000);
    queue.repeat("purge").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_sets_dead_letters_aside_and_is_emptied() {
    let queue = Plugin::start("queue").await;
    queue.apply(json!({"op": "configure", "max_deliveries": 2})).await;
    send_ten(&queue).await;
    queue.run("keyspace quota it --max-bytes 1");
    let send = json!({"op": "send", "body": "later", "delay_ms": HOUR_MS}).to_string();
    let refused = async || queue.client.apply("key", send.clone()).await.err();
    raft_kv_tests::eventually("the quota", std::time::Duration::from_secs(90), refused).await;
    while !consume(&queue).await.is_empty() {}
    assert_eq!(queue.apply(json!({"op": "drop_dead"})).await["removed"], 1);
    queue.repeat("purge").await;
}
