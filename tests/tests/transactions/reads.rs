//! Reads, watches and the operator's views while an acknowledged transaction still holds its lock.

use std::{fs, time::Duration};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use raft_kv_client::{Event, RaftKVClient, Watch, WatchOptions};
use raft_kv_tests::{Cluster, ClusterOptions, Metrics, NodeOptions, cli, eventually};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::fixture::{create_keyspace, key_in, run};

const LIMIT: Duration = Duration::from_secs(60);
/// A transaction that writes this value is acknowledged, and keeps its lock.
const HELD: &str = "unfinished";

struct Bank {
    cluster: Cluster,
    client: RaftKVClient,
    folder: TempDir,
}

impl Bank {
    /// One of the nodes has no replica of the locked shard.
    async fn start() -> Self {
        let folder = TempDir::new().unwrap();
        let points =
            format!("finish=refuse({HELD});recover=hold({}/hold)", folder.path().display());
        let node = NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", &points);
        let cluster = ClusterOptions::new().nodes(4).node(node).start();
        cluster.stop_balancer();
        create_keyspace(cluster.node(0), "bank", "kv", 2);
        let client = RaftKVClient::builder().endpoints(cluster.endpoints()).request_timeout(LIMIT);
        Bank { client: client.keyspace("bank").connect().await.unwrap(), cluster, folder }
    }

    async fn through(&self, place: usize) -> RaftKVClient {
        let builder = RaftKVClient::builder().endpoints(self.cluster.node(place).endpoint());
        builder.keyspace("bank").direct(false).request_timeout(LIMIT).connect().await.unwrap()
    }

    async fn lock(&self, key: &str) {
        fs::write(self.folder.path().join("hold"), "").unwrap();
        self.client.atomic().put(key, HELD).put(key_in(15, "home"), HELD).send().await.unwrap();
    }

    fn release(&self) {
        fs::remove_file(self.folder.path().join("hold")).unwrap();
    }

    fn run(&self, words: &str) -> String {
        run(self.cluster.node(0), words)
    }

    fn metric(&self, name: &str, label: &str) -> f64 {
        (0..4).map(|place| Metrics::of(self.cluster.node(place)).sum(name, &[label])).sum()
    }
}

async fn next_event(watch: &mut Watch) -> Event {
    timeout(LIMIT, watch.next()).await.unwrap().unwrap().remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_visible_and_hides_no_acknowledged_write() {
    let bank = Bank::start().await;
    reads_wait_on_every_node(&bank).await;
    a_read_across_shards_takes_no_lock(&bank).await;
    events_appear_once_with_the_version_of_their_value(&bank).await;
    a_renewed_key_does_not_expire_under_its_lock(&bank).await;
    a_lock_names_the_remedy_for_a_deleted_shard(&bank).await;
}

async fn reads_wait_on_every_node(bank: &Bank) {
    let (key, free) = (&*key_in(1, "read"), &*key_in(2, "free"));
    bank.client.put(key, "old").await.unwrap();
    bank.client.put(free, "free").await.unwrap();
    let mut clients = vec![bank.client.clone()];
    for place in 0..4 {
        clients.push(bank.through(place).await);
    }
    bank.lock(key).await;
    let mut reads = FuturesUnordered::new();
    for client in &clients {
        reads.extend([
            async move { client.get(key).await.unwrap().unwrap() }.boxed_local(),
            async move { client.scan("read").collect().await.unwrap().remove(0).value }
                .boxed_local(),
            async move { client.read_many([key, free]).await.unwrap().remove(0).unwrap().value }
                .boxed_local(),
        ]);
    }
    let meanwhile = async {
        assert_lock_is_shown(bank).await;
        for client in &clients {
            // The two share a batch.
            tokio::select! {
                early = client.get(key) => panic!("a get passed the lock: {early:?}"),
                value = client.get(free) => assert_eq!(value.unwrap().unwrap(), "free"),
            }
            assert_eq!(client.get_stale(key).await.unwrap().unwrap().value, "old");
        }
    };
    tokio::select! {
        early = reads.next() => panic!("a read passed the lock: {early:?}"),
        () = meanwhile => bank.release(),
    }
    assert_eq!(reads.collect::<Vec<_>>().await, [HELD; 15]);
}

/// A lock for these keys would stay.
async fn a_read_across_shards_takes_no_lock(bank: &Bank) {
    let keys = [14, 0, 13].map(|slot| key_in(slot, HELD));
    for key in &keys[..2] {
        bank.client.put(key, key).await.unwrap();
    }
    fs::write(bank.folder.path().join("hold"), "").unwrap();
    for place in 0..4 {
        let found = bank.through(place).await.read_many(keys.clone()).await.unwrap();
        let values = Vec::from_iter(found.into_iter().map(|found| Some(found?.value)));
        assert_eq!(values, [Some(keys[0].clone().into()), Some(keys[1].clone().into()), None]);
        assert_eq!(bank.run("shard locks"), "no slot is locked\n");
    }
    bank.release();
}

async fn assert_lock_is_shown(bank: &Bank) {
    let lock = eventually("an old lock", LIMIT, async || {
        let mut list = bank.client.admin().slot_locks(Some("bank")).await.unwrap();
        list.locks.pop().filter(|lock| lock.age_ms > 2100)
    })
    .await;
    assert_eq!((&*lock.shard_id, lock.slot, &*lock.deciding_shard), ("bank.0", 1, "bank.1"));
    let listed = bank.cluster.request(3, "GET", "/admin/locks?keyspace=bank", "").json();
    assert_eq!(listed["locks"][0]["transaction"], lock.transaction, "{listed}");
    assert!(bank.run("shard locks").contains("the decision of bank.1"));
    assert_eq!(bank.run("shard locks --keyspace default"), "no slot is locked\n");
    let unknown =
        cli::run(&bank.cluster.node(0).endpoint(), ["shard", "locks", "--keyspace", "no"]);
    assert!(unknown.code != 0 && unknown.stderr.contains("keyspace"), "{unknown:?}");
    assert!(bank.run("status").contains("slot 1 of bank has been locked for"));
    assert_eq!(bank.metric("raftkv_transaction_locks", "keyspace=\"bank\""), 1.0);
    assert!(bank.metric("raftkv_transaction_oldest_lock_age_seconds", "keyspace=\"bank\"") > 2.0);
    assert_eq!(bank.metric("raftkv_transactions_total", "result=\"committed\""), 1.0);
}

async fn events_appear_once_with_the_version_of_their_value(bank: &Bank) {
    let (client, key, free) = (&bank.client, &*key_in(3, "event"), &*key_in(4, "event"));
    let mut open = client.watch("event").await.unwrap();
    bank.lock(key).await;
    let mut later = Vec::new();
    for place in 0..4 {
        let client = bank.through(place).await;
        later.push(tokio::spawn(async move { client.watch("event").await.unwrap() }));
    }
    // The token lies between the lock and its release.
    client.put(free, "between").await.unwrap();
    assert_eq!(next_event(&mut open).await.value, "between");
    let resumed = WatchOptions::prefix("event").keys_only().resume(open.token());
    let mut resumed = client.watch_with(resumed).await.unwrap();
    bank.release();

    let version = client.get_with_version(key).await.unwrap().unwrap().version;
    for (watch, value) in [(&mut open, HELD), (&mut resumed, "")] {
        let event = next_event(watch).await;
        assert_eq!((event.key, event.value), (key.to_owned().into(), value.into()));
        assert_eq!(event.version, version);
    }
    let mut later = futures::future::try_join_all(later).await.unwrap();
    later
        .push(client.watch_with(WatchOptions::prefix("event").resume(open.token())).await.unwrap());
    assert!(client.put(key, "next").await.unwrap() > version);
    for watch in &mut later {
        assert_eq!(next_event(watch).await.value, "next");
    }
}

/// A stale read stands for a linearizable one that began just before the lock.
async fn a_renewed_key_does_not_expire_under_its_lock(bank: &Bank) {
    let (client, renewed, left) = (&bank.client, &*key_in(5, "ttl"), &*key_in(6, "ttl"));
    for key in [renewed, left] {
        client.put_with_ttl(key, "old", Duration::from_secs(3600)).await.unwrap();
    }
    bank.lock(renewed).await;
    bank.run("shard set-time bank.0 --to 2100-01-01T00:00:00Z");
    let leader = bank.through(bank.cluster.leader_of("bank.0").await).await;
    assert_eq!(leader.get(left).await.unwrap(), None);
    assert_eq!(leader.get_stale(renewed).await.unwrap().unwrap().value, "old");
    bank.release();
    assert_eq!(client.get(renewed).await.unwrap().unwrap(), HELD);
    bank.run("shard set-time bank.0");
}

async fn a_lock_names_the_remedy_for_a_deleted_shard(bank: &Bank) {
    let key = &*key_in(7, "orphan");
    bank.lock(key).await;
    bank.run("shard delete bank.1 --force");
    bank.release();
    eventually("the advice", LIMIT, async || {
        bank.run("status").contains("waits for a shard for slot 15").then_some(())
    })
    .await;
    bank.run("shard create anew --keyspace bank");
    assert_eq!(bank.client.get(key).await.unwrap(), None);
    assert_eq!(bank.run("shard locks"), "no slot is locked\n");
}
