//! Many transactions across shards that compare the same keys.

use std::{cell::Cell, sync::Barrier, thread, time::Duration};

use futures::future::join_all;
use raft_kv_client::{AtomicOutcome, Error, RaftKVClient, Version};
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, NodeOptions};
use serde_json::json;

use crate::fixture::{create_keyspace, key_in};

const RIVALS: usize = 128;

async fn start() -> (Cluster, RaftKVClient) {
    let cluster = ClusterOptions::new().node(NodeOptions::new().default_plugin().shards(1)).start();
    cluster.stop_balancer();
    create_keyspace(cluster.node(0), "bank", "kv", 2);
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints()).keyspace("bank");
    let client = builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap();
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_rival_wins_and_the_others_fail_together_with_the_version_that_beat_them() {
    let (cluster, client) = start().await;
    let of = |place| Metrics::of(cluster.node(place));
    let index = |place| of(place).sum("raftkv_raft_commit_index", &[r#"shard="bank.0""#]) as usize;
    let entries = || (0..3).map(index).max().unwrap();
    // The compared key lies in the locked slot, and then in the home.
    for (slot, other) in [(0, 8), (8, 0)] {
        let [hot, absent] = ["hot", "absent"].map(|name| key_in(slot, name));
        let other = key_in(other, "other");
        let (old, before) = (client.put(&*hot, "").await.unwrap(), entries());
        let rivals = (0..RIVALS).map(|_| {
            let request = client.atomic().if_version(&*absent, Version::ABSENT);
            request.if_version(&*hot, old).put(&*hot, "won").increment(&*other, 1).send()
        });
        let outcomes = Vec::from_iter(join_all(rivals).await.into_iter().map(Result::unwrap));
        let version = client.get_with_version(&*hot).await.unwrap().unwrap().version;
        let lost =
            outcomes.iter().filter(|it| **it == AtomicOutcome::Failed { compare: 1, version });
        assert_eq!(lost.count(), RIVALS - 1, "{outcomes:?}");
        let taken = entries() - before;
        println!("{taken} entries");
        assert!(taken < RIVALS, "each rival took an entry: {taken}");
        assert_eq!(client.increment(&*other, 0).await.unwrap(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_commit_that_compare_a_key_which_none_changes() {
    let (_cluster, client) = start().await;
    let (guard, count) = (key_in(0, "guard"), key_in(8, "count"));
    // The second value is too long for a check by gets.
    for (bytes, total) in [(1, 16), (1 << 20, 32)] {
        let version = client.put(&*guard, vec![0_u8; bytes]).await.unwrap();
        let send = |_| client.atomic().if_version(&*guard, version).increment(&*count, 1).send();
        for outcome in join_all((0..16).map(send)).await {
            assert!(matches!(outcome, Ok(AtomicOutcome::Held(_))), "{outcome:?}");
        }
        assert_eq!(client.increment(&*count, 0).await.unwrap(), total);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_request_do_not_take_its_own_write_for_a_conflict() {
    const COPIES: usize = 12;
    let (cluster, client) = start().await;
    let [first, home] = [0, 8].map(|slot| key_in(slot, "key"));
    client.atomic().delete(&*first).delete(&*home).send().await.unwrap();
    let puts = [&first, &home].map(|key| json!({"put": {"key": key, "value": "mine"}}));
    let body = json!({"compares": [{"key": first, "version": 0}], "operations": puts}).to_string();
    let (body, together) = (body.as_bytes(), &Barrier::new(COPIES));
    let answers = thread::scope(|scope| {
        let copies = Vec::from_iter((0..COPIES).map(|copy| {
            let (mut node, headers) = (cluster.node(copy % 3).http(), [("idempotency-key", "one")]);
            scope.spawn(move || {
                together.wait();
                node.request_with_headers("POST", "/ks/bank/kv-atomic", &headers, body).unwrap()
            })
        }));
        Vec::from_iter(copies.into_iter().map(|copy| copy.join().unwrap()))
    });
    for answer in &answers {
        assert_eq!((answer.status, answer.text()), (200, answers[0].text()));
    }
    assert_eq!(client.get(&*home).await.unwrap().unwrap(), "mine");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_ten_keys_gets_its_turn_beside_transfers_and_increments() {
    let (_cluster, client) = start().await;
    // In two shards, and in one.
    for (name, slots) in [("across", 3..13), ("within", 0..5)] {
        let key = |(place, slot)| key_in(slot, &format!("{name}{place}"));
        let keys = Vec::from_iter(slots.cycle().take(10).enumerate().map(key));
        let (client, keys, is_over) = (&client, &keys, &Cell::new(false));
        let rival = async |first: usize| {
            let mut increments = 0;
            while !is_over.get() {
                let [from, to] = [0, 5].map(|step| &*keys[(first + step) % keys.len()]);
                client.atomic().increment(from, -1).increment(to, 1).send().await.unwrap();
                client.increment(to, 1).await.unwrap();
                increments += 1;
            }
            increments
        };
        let update = async {
            for _ in 0..3 {
                let add = client.update(keys.clone(), |values| {
                    let old = values[0].as_deref().map_or("0", |it| str::from_utf8(it).unwrap());
                    values[0] = Some((old.parse::<i64>().unwrap() + 1000).to_string().into());
                    Ok::<_, Error>(())
                });
                add.await.unwrap();
            }
            is_over.set(true);
        };
        let (increments, ()) = tokio::join!(join_all((0..16).map(rival)), update);
        let values = join_all(keys.iter().map(|key| client.increment(&**key, 0))).await;
        let sum: i64 = values.into_iter().map(Result::unwrap).sum();
        assert_eq!(sum, 3000 + increments.iter().sum::<i64>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rival_updates_of_the_same_keys_all_count() {
    let (_cluster, client) = start().await;
    let keys = [0, 8].map(|slot| key_in(slot, "key"));
    let add = |values: &mut [Option<bytes::Bytes>]| {
        for value in values {
            *value = Some([value.as_deref().unwrap_or_default(), b"x"].concat().into());
        }
        Ok::<_, Error>(())
    };
    let rival = async |_| {
        for _ in 0..5 {
            client.update(keys.clone(), add).await.unwrap();
        }
    };
    join_all((0..16).map(rival)).await;
    for key in keys {
        assert_eq!(client.get(key).await.unwrap().unwrap().len(), 80);
    }
}
