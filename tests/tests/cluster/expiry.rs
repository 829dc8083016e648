//! Keys with a time to live: all nodes agree on when they are gone.

use std::{collections::BTreeMap, time::Duration};

use raft_kv_client::{Event, EventKind, Operation, PutOptions, Watch, WatchOptions};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually, http};
use tokio::time::timeout;

const GONE_WITHIN: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn once_a_key_is_gone_at_one_node_it_is_gone_at_all() {
    let cluster = Cluster::start();
    let client = cluster.client().await;
    for number in 0..6 {
        let key = format!("k{number}");
        client.put_with_ttl(&key, "v", Duration::from_millis(700)).await.unwrap();
        let path = http::path_of(key.as_bytes());
        let status = |place| cluster.node(place).http().get(&path).unwrap().status;
        let first = number % 3;
        eventually("the key to be gone", GONE_WITHIN, async || {
            (status(first) == 404).then_some(())
        })
        .await;
        for place in 0..3 {
            assert_eq!(status(place), 404, "{key} at node {place} after node {first}");
        }
    }
    assert!(client.scan("").collect().await.unwrap().is_empty());
    cluster.assert_replicas_identical().await;
}

fn with_one_shard() -> Cluster {
    ClusterOptions::new().node(NodeOptions::new().shards(1)).start()
}

/// As in valkey-io/valkey#3036, the replica applies the writes only after the key's deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_replica_keeps_the_same_deadlines() {
    let mut cluster = with_one_shard();
    let late = (cluster.leader_of("shard_0").await + 1) % 3;
    cluster.kill(late);
    let client = cluster.node((late + 1) % 3).client().await;
    let hour = Duration::from_secs(3600);
    for (key, ttl) in [("{t}lasting", hour), ("{t}brief", Duration::from_millis(700))] {
        let kept = Operation::put_with(key, "5", PutOptions::new().keep_ttl());
        let writes = client.atomic().increment_with_ttl(key, 1, ttl).then(kept);
        writes.increment_with_ttl(key, 1, 2 * hour).send().await.unwrap();
    }
    eventually("the key to be gone", GONE_WITHIN, async || {
        client.get("{t}brief").await.unwrap().is_none().then_some(())
    })
    .await;
    cluster.restart(late);
    cluster.wait_until_ready();
    cluster.assert_replicas_identical().await;
    assert_eq!(client.get("{t}brief").await.unwrap(), None);
    let lasting = client.get_with_version("{t}lasting").await.unwrap().unwrap();
    assert!(lasting.value == "6" && lasting.ttl.is_some_and(|ttl| ttl < hour), "{lasting:?}");
}

async fn take(watch: &mut Watch, count: usize) -> Vec<Event> {
    let mut events = Vec::new();
    while events.len() < count {
        let batch = timeout(GONE_WITHIN, watch.next()).await;
        events.extend(batch.unwrap_or_else(|_| panic!("only {events:?}")).unwrap());
    }
    events
}

/// As in nats-io/nats-server#4640. A get shows that a key has expired, mostly before a wake has removed it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_sees_each_expiry_before_the_next_value_also_after_a_resume_on_another_node() {
    const KEYS: usize = 20;
    const BRIEF: Duration = Duration::from_millis(1);
    let mut cluster = with_one_shard();
    let client = cluster.client().await;
    let mut watch = client.watch("").await.unwrap();
    let beginning = WatchOptions::prefix("").resume(watch.token());
    for number in 0..KEYS {
        let key = format!("{{t}}{number}");
        client.put_with_ttl(&key, "7", BRIEF).await.unwrap();
        eventually("the key to expire", GONE_WITHIN, async || {
            // The write advances the shard's time.
            client.delete("absent").await.unwrap();
            client.get(&key).await.unwrap().is_none().then_some(())
        })
        .await;
        let write = match number % 4 {
            0 => Operation::put(&key, "1"),
            1 => Operation::put_with(&key, "1", PutOptions::new().if_absent()),
            2 => Operation::put_with(&key, "1", PutOptions::new().keep_ttl()),
            _ => Operation::increment(&key, 1),
        };
        client.batch([write]).await.unwrap().remove(0).unwrap();
    }
    let live = take(&mut watch, 3 * KEYS).await;
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    live.iter().for_each(|event| by_key.entry(&event.key).or_default().push(event));
    for events in by_key.values() {
        let [old, expiry, new] = events[..] else { panic!("{events:?}") };
        let kinds = [EventKind::Put, EventKind::Expire, EventKind::Put];
        assert_eq!([old.kind, expiry.kind, new.kind], kinds);
        assert!(old.version < expiry.version && expiry.version <= new.version, "{events:?}");
        assert_eq!(client.get(new.key.clone()).await.unwrap().unwrap(), "1");
    }
    let leader = cluster.leader_of("shard_0").await;
    cluster.kill(leader);
    let other = cluster.node((leader + 1) % 3).client().await;
    let mut resumed = other.watch_with(beginning).await.unwrap();
    assert_eq!(take(&mut resumed, 3 * KEYS).await, live);
}
