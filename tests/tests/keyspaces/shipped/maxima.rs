//! The documented maxima together, with the content that costs the most fuel.

use std::time::{Duration, SystemTime};

use raft_kv_client::{Atomic, WatchOptions};
use serde_json::json;

use super::{HOUR_MS, Plugin};

/// 1,024 bytes that both JSON and stored keys escape.
fn name(number: usize) -> String {
    format!("{number:\0>1024}")
}

/// Makes all timers due at once, and waits for their events.
async fn fire_timers(plugin: &Plugin, mut events: usize) {
    let mut watch = plugin.client.watch_with(WatchOptions::topic_prefix("")).await.unwrap();
    let later = SystemTime::now() + Duration::from_millis(2 * HOUR_MS);
    plugin.client.admin().set_time("it.0", Some(later)).await.unwrap();
    while events > 0 {
        events -= tokio::time::timeout(Duration::from_secs(90), watch.next())
            .await
            .unwrap()
            .unwrap()
            .len();
    }
    assert_eq!(plugin.metric("commands", &[]), plugin.metric("commands", &["result=\"ok\""]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_handles_full_batches_of_the_longest_bodies() {
    let mut queue = Plugin::start("queue").await;
    for (key, piece, least) in [
        ("plain".into(), "a", 32),
        ("fields".into(), r#""a":"b","#, 32),
        ("escapes".into(), "\u{1}", 30),
        ("q".repeat(1 << 16), "\u{1}", 8),
        ("\0".repeat(1 << 15), "\"", 8),
    ] {
        queue.key = key;
        let body = piece.repeat((1 << 16) / piece.len());
        queue.apply_all((0..32).map(|_| json!({"op": "send", "body": body}))).await;
        let batch = queue.receive(1).await;
        assert!(
            batch.len() >= least && batch.iter().all(|one| one["body"] == body),
            "{piece}: {}",
            batch.len()
        );
        queue.fail_all().await;
        assert_eq!(queue.list(json!({"op": "dead"}), "dead").await.len(), 32);
        queue.repeat("redrive").await;
        assert_eq!(queue.query(json!({"op": "status"})).await["messages"], 32);
        queue.repeat("purge").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timers_of_queues_with_the_longest_names_fire_together() {
    let mut queue = Plugin::start("queue").await;
    for number in 10..50 {
        queue.key = format!("{}{number}", "q".repeat(65_534));
        queue.apply(json!({"op": "send", "body": "", "delay_ms": HOUR_MS})).await;
    }
    fire_timers(&queue, 40).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_with_the_longest_names_are_listed_and_expire_together() {
    let locks = Plugin::start("lock").await;
    let acquire =
        |n| json!({"op": "acquire", "lock": name(n), "owner": name(n), "ttl_ms": HOUR_MS});
    locks.apply_all((0..400).map(acquire)).await;
    assert_eq!(locks.list(json!({"op": "held", "limit": 1000}), "held").await.len(), 400);
    fire_timers(&locks, 400).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_with_the_longest_names_is_audited() {
    let ledger = Plugin::start("ledger").await;
    ledger
        .apply_all((0..3000).map(|n| json!({"op": "open", "account": name(n), "deposit": 2})))
        .await;
    ledger
        .apply(
            json!({"op": "transfer", "id": name(0), "from": name(1), "to": name(2), "amount": 1}),
        )
        .await;
    let audit = json!({"op": "audit"});
    assert_eq!(ledger.query(audit.clone()).await["sum"], 6000);
    ledger.run(&format!(
        "plugin activate ledger {} --fuel 2000000",
        raft_kv_tests::shipped_version("ledger")
    ));
    let refused = ledger.client.query("key", audit.to_string()).await.unwrap_err();
    assert!(refused.to_string().contains("use `audit_page`"), "{refused}");
    let pages = ledger.pages(json!({"op": "audit_page"})).await;
    assert_eq!(Vec::from_iter(pages.iter().map(|page| page["sum"].clone())), [2000; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn atomic_batches_with_ttls_reach_the_size_of_a_put() {
    let kv = Plugin::start("kv").await;
    for (count, key_len, value_len) in
        [(1, 65_536, 8 << 20), (128, 65_536, 0), (5000, 32, 1640), (5000, 1670, 0)]
    {
        let keys = || (0..count).map(|number| format!("{number:04}{}", "k".repeat(key_len - 4)));
        for hours in [2, 1] {
            let ttl = Duration::from_millis(hours * HOUR_MS);
            let puts = keys().fold(kv.client.atomic(), |all, key| {
                all.put_with_ttl(key, vec![0; value_len], ttl)
            });
            puts.send().await.unwrap_or_else(|error| panic!("{count} of {key_len}: {error}"));
        }
        keys().fold(kv.client.atomic(), Atomic::delete).send().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_atomic_batch_fits_within_its_bound_and_gets_advice_beyond_the_fuel() {
    let kv = Plugin::start("kv").await;
    let (client, ttl) = (&kv.client, Duration::from_millis(HOUR_MS));
    for (count, key_len, value_len) in [(1, 4, 8 << 20), (5000, 4, 1680), (5000, 1680, 1)] {
        let keys = || (0..count).map(|number| format!("{number:\0>key_len$}"));
        let put = |all: Atomic, key| all.put_with_ttl(key, vec![b'1'; value_len], ttl);
        for _ in 0..2 {
            keys().fold(client.atomic(), put).send().await.unwrap();
        }
        keys().fold(client.atomic(), Atomic::get).send().await.unwrap();
        if value_len == 1 {
            keys()
                .fold(client.atomic(), |all, key| all.increment(key, i64::MIN))
                .send()
                .await
                .unwrap();
        }
        keys().fold(client.atomic(), Atomic::delete).send().await.unwrap();
    }
    let longest = || (0..100_000).fold(client.atomic(), |all, n| all.put(n.to_string(), "v"));
    let refused = longest().send().await.unwrap_err().to_string();
    assert_eq!(refused.matches("split the atomic batch").count(), 1, "{refused}");
    assert!(client.get("0").await.unwrap().is_none());
    kv.run(&format!(
        "plugin activate kv {} --fuel 400000000",
        raft_kv_tests::shipped_version("kv")
    ));
    longest().send().await.unwrap();
}
