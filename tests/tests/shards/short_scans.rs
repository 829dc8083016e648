//! Short scans use the replicas' indexes of keys, and give what a long scan gives, which reads each slot.

use std::{collections::BTreeMap, time::Duration};

use raft_kv_client::{Operation, PutOptions};
use raft_kv_proto::{message, v1::ScanRequest};
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, NodeOptions, eventually, generator, grpc};
use rand::{RngExt, rngs::StdRng};

use crate::support::{OVER_WITHIN, SLOTS, client_of, done, said};

struct Store {
    model: BTreeMap<Vec<u8>, Vec<u8>>,
    rng: StdRng,
}

impl Store {
    fn key(&mut self, most_bytes: usize) -> Vec<u8> {
        let length = self.rng.random_range(0..=most_bytes);
        (0..length).map(|_| [0, 1, b'a', 0xff][self.rng.random_range(0..4)]).collect()
    }

    async fn write(&mut self, cluster: &Cluster, count: usize) {
        let (client, mut operations, mut brief) = (client_of(cluster, 0).await, vec![], vec![]);
        let ttl = |ms| PutOptions::new().ttl(Duration::from_millis(ms));
        for _ in 0..count {
            let (mut key, kind) = (self.key(7), self.rng.random_range(0..200));
            key.resize(if kind == 0 { 600 } else { key.len().max(1) }, b'a');
            let value = vec![self.rng.random::<u8>(); if kind == 1 { 200_000 } else { kind % 5 }];
            match kind {
                ..140 => self.model.insert(key.clone(), value.clone()),
                _ => self.model.remove(&key),
            };
            brief.extend((140..150).contains(&kind).then(|| key.clone()));
            operations.push(match kind {
                ..130 => Operation::put(key, value),
                130..140 => Operation::put_with(key, value, ttl(3_600_000)),
                140..150 => Operation::put_with(key, value, ttl(1)),
                _ => Operation::delete(key),
            });
        }
        for some in operations.chunks(100) {
            assert!(client.batch(some.to_vec()).await.unwrap().iter().all(Result::is_ok));
        }
        for key in brief.iter().filter(|key| !self.model.contains_key(*key)) {
            let is_gone = async || client.get(key.clone()).await.unwrap().is_none().then_some(());
            eventually("a key to expire", OVER_WITHIN, is_gone).await;
        }
    }

    /// Compares drawn scans through a node, with their versions and their last cursors.
    async fn compare(&mut self, cluster: &Cluster, place: usize) {
        let mut kv = grpc::kv(cluster.node(place).channel().await);
        let mut scan = async |request: ScanRequest| {
            let mut pages = kv.scan(request).await.unwrap().into_inner();
            let (mut pairs, mut has_cursor) = (Vec::new(), false);
            while let Some(page) = pages.message().await.unwrap() {
                pairs.extend(page.pairs);
                has_cursor = !page.cursor.is_empty();
            }
            (pairs, has_cursor)
        };
        let (all, _) = scan(ScanRequest::default()).await;
        assert!(all.len() > 2 * SLOTS as usize, "{} pairs make no long scan", all.len());
        assert!(all.iter().map(|it| (it.key.to_vec(), it.value.to_vec())).eq(self.model.clone()));
        for _ in 0..40 {
            let (prefix, limit) = (self.key(3), self.rng.random_range(0..40_usize));
            let after = [&prefix[..self.rng.random_range(0..=prefix.len())], &self.key(3)].concat();
            let mut later = all.iter().filter(|it| it.key.starts_with(&prefix) && it.key > after);
            let request = message!(ScanRequest {
                prefix: prefix.clone().into(),
                cursor: after.clone().into(),
                limit: limit as _,
            });
            let (found, has_cursor) = scan(request.clone()).await;
            let expected = later.by_ref().take(if limit == 0 { usize::MAX } else { limit });
            assert!(found.iter().eq(expected), "{request:?}");
            assert!(has_cursor || later.next().is_none(), "{request:?}");
        }
    }

    /// Compares beside writes: before a node has its indexes, while it builds them, and afterwards.
    async fn index(&mut self, cluster: &Cluster, place: usize, replicas: u32) {
        eventually("the indexes", 3 * OVER_WITHIN, async || {
            let count = Metrics::of(cluster.node(place)).sum("raftkv_storage_key_indexes", &[]);
            self.write(cluster, 60).await;
            self.compare(cluster, place).await;
            (count == f64::from(replicas)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_agree_with_a_long_one_through_splits_merges_moves_crashes_and_a_restore() {
    let node = || NodeOptions::new().default_plugin().shards(1);
    let mut cluster = ClusterOptions::new().node(node()).start();
    cluster.stop_balancer();
    let post = |cluster: &Cluster, target, body| done(cluster, 0, "POST", target, body);
    let mut store = Store { model: BTreeMap::new(), rng: generator() };
    store.write(&cluster, 2500).await;
    store.index(&cluster, 1, 1).await;
    post(&cluster, "/admin/shard/shard_0/split", r#"{"new_shards":["shard_0","new"]}"#);
    store.index(&cluster, 1, 2).await;

    cluster.kill(1);
    store.write(&cluster, 100).await;
    cluster.restart(1);
    cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    store.index(&cluster, 1, 2).await;
    post(&cluster, "/admin/shard/new/migrate", r#"{"from":"node2","to":"node4"}"#);
    store.index(&cluster, 1, 1).await;
    post(&cluster, "/admin/shard/new/migrate", r#"{"from":"node4","to":"node2"}"#);
    store.index(&cluster, 1, 2).await;
    post(&cluster, "/admin/shard/merge", r#"{"sources":["new"],"target":"shard_0"}"#);
    store.index(&cluster, 1, 1).await;

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    said(&cluster, &format!("backup create {}", backup.display()));
    let copy = ClusterOptions::new().nodes(1).node(node()).start();
    let client = client_of(&copy, 0).await;
    eventually("an index of no keys", OVER_WITHIN, async || {
        assert!(client.scan("").collect().await.unwrap().is_empty());
        (Metrics::of(copy.node(0)).sum("raftkv_storage_key_indexes", &[]) == 1.0).then_some(())
    })
    .await;
    said(&copy, &format!("restore {}", backup.display()));
    store.index(&copy, 0, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_are_too_long_for_an_index_get_none() {
    let node = NodeOptions::new().default_plugin().shards(1);
    let cluster = ClusterOptions::new().nodes(1).node(node).start();
    said(&cluster, "keyspace create long --shards 1 --slots 256");
    let short = client_of(&cluster, 0).await;
    let long = short.keyspace("long");
    long.put("k".repeat(600), "").await.unwrap();
    let indexes = eventually("the index of the other keyspace", OVER_WITHIN, async || {
        for _ in 0..4 {
            assert_eq!(long.scan("").collect().await.unwrap().len(), 1);
        }
        assert!(short.scan("").collect().await.unwrap().is_empty());
        let count = Metrics::of(cluster.node(0)).sum("raftkv_storage_key_indexes", &[]);
        (count > 0.0).then_some(count)
    })
    .await;
    assert_eq!(indexes, 1.0);
}
