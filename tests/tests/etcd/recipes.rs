//! The services `Lock` and `Election`.

use etcd_client::{
    Client, Error, GetOptions, LeaseGrantOptions, LockOptions, ProclaimOptions, ResignOptions,
};
use futures::future::join_all;
use raft_kv_tests::eventually;
use serde_json::json;
use tokio::{task::JoinHandle, time::timeout};
use tonic::Code;

use crate::support::*;

/// Waits until this many contend for `name`.
pub async fn contenders(client: &Client, count: i64) {
    eventually(format!("{count} contenders"), PATIENCE, async || {
        let options = GetOptions::new().with_prefix().with_count_only();
        (client.kv_client().get("name/", Some(options)).await.ok()?.count() == count).then_some(())
    })
    .await;
}

/// Grants a lease, and asks for the lock with it. Gives the lock's key.
fn lock(client: &Client, lease: i64) -> JoinHandle<Result<Vec<u8>, Error>> {
    let mut client = client.clone();
    tokio::spawn(async move {
        let id = LeaseGrantOptions::new().with_id(lease);
        if client.lease_time_to_live(lease, None).await?.ttl() < 0 {
            client.lease_grant(3600, Some(id)).await?;
        }
        let locking = client.lock("name", Some(LockOptions::new().with_lease(lease)));
        Ok(timeout(PATIENCE, locking).await.unwrap()?.key().to_vec())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_in_order_and_skips_those_that_left_or_expired() {
    let mut node = node();
    let mut client = connect(etcd_address(&node)).await;
    let held = lock(&client, 1).await.unwrap().unwrap();
    assert_eq!(lock(&client, 1).await.unwrap().unwrap(), held);
    // The late delete of a cancelled first call would not match this version.
    assert_eq!(client.get("name/1", None).await.unwrap().kvs()[0].version(), 2);
    let mut waiters = Vec::new();
    for (ahead, lease) in [9, 8, 0x1f, 6].into_iter().enumerate() {
        waiters.push(lock(&client, lease));
        contenders(&client, ahead as i64 + 2).await;
    }
    let [cancelled, expired, next, last]: [_; 4] = waiters.try_into().unwrap();
    cancelled.abort();
    client.lease_revoke(8).await.unwrap();
    let (deadline, late) = ([("grpc-timeout", "200m")], json!({ "name": base64("name") }));
    assert_eq!(post(etcd_address(&node), "/v3/lock/lock", &deadline, &late).0, 504);
    contenders(&client, 3).await;
    let revision = client.put("other", "", None).await.unwrap().header().unwrap().revision();
    client.compact(revision, None).await.unwrap();
    assert!(!next.is_finished());

    client.unlock(held).await.unwrap();
    assert_eq!(next.await.unwrap().unwrap(), b"name/1f");
    assert_eq!(refusal(expired.await.unwrap()).1, "mutex: session is expired");
    node.stop();
    assert_eq!(refusal(last.await.unwrap()).0, Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_keeps_its_place_and_a_lock_has_one_holder() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let held = lock(&client, 1).await.unwrap().unwrap();
    let first_try = lock(&client, 2);
    contenders(&client, 2).await;
    let retry = lock(&client, 2);
    eventually("the retry", PATIENCE, async || {
        (client.get("name/2", None).await.unwrap().kvs()[0].version() == 2).then_some(())
    })
    .await;
    first_try.abort();
    let appends = (3..23).map(|lease| {
        let mut client = client.clone();
        tokio::spawn(async move {
            let key = lock(&client, lease).await.unwrap().unwrap();
            let log = client.get("log", None).await.unwrap();
            client.put("log", [log.kvs()[0].value(), b"x"].concat(), None).await.unwrap();
            client.unlock(key).await.unwrap();
        })
    });
    let appends = Vec::from_iter(appends);
    contenders(&client, 22).await;
    client.unlock(held).await.unwrap();
    retry.await.unwrap().unwrap();
    client.put("log", "", None).await.unwrap();
    client.lease_revoke(2).await.unwrap();
    join_all(appends).await.into_iter().for_each(Result::unwrap);
    assert_eq!(client.get("log", None).await.unwrap().kvs()[0].value(), [b'x'; 20]);
}

/// Holds an election, and returns the values and revisions that an observer gets.
pub async fn observed_election(mut client: Client) -> Vec<(String, i64)> {
    assert_eq!(refusal(client.leader("name").await).1, "election: no leader");
    let first = client.campaign("name", "a", 0).await.unwrap().take_leader().unwrap();
    let (mut observer, mut seen) = (client.observe("name").await.unwrap(), Vec::new());
    let mut observe = async || {
        let response = timeout(PATIENCE, observer.message()).await.unwrap().unwrap().unwrap();
        let kv = response.kv().unwrap();
        seen.push((kv.value_str().unwrap().to_owned(), kv.mod_revision()));
    };
    observe().await;
    let mut rival = client.clone();
    let second = tokio::spawn(async move { rival.campaign("name", "d", 0).await });
    contenders(&client, 2).await;
    let as_first = || Some(ProclaimOptions::new().with_leader(first.clone()));
    client.proclaim("b", as_first()).await.unwrap();
    client.proclaim("c", as_first()).await.unwrap();
    assert!(!second.is_finished());
    client.resign(Some(ResignOptions::new().with_leader(first.clone()))).await.unwrap();
    let second = second.await.unwrap().unwrap().take_leader().unwrap();
    assert_eq!(refusal(client.proclaim("late", as_first()).await).1, "election: not leader");
    for _ in 0..3 {
        observe().await;
    }
    client.lease_revoke(second.lease()).await.unwrap();
    client.campaign("name", "e", 0).await.unwrap();
    observe().await;
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observer_gets_each_value_of_each_leader() {
    let node = node();
    let seen = observed_election(connect(etcd_address(&node)).await).await;
    let expected = [("a", 2), ("b", 4), ("c", 5), ("d", 3), ("e", 8)];
    assert_eq!(seen, expected.map(|(value, revision)| (value.to_owned(), revision)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "outlasts request-timeout: scripts/test-etcd.sh"]
async fn a_waiter_keeps_its_place_through_an_outage() {
    let mut cluster = cluster(|_| String::new());
    let mut client = connect(etcd_address(cluster.node(0))).await;
    let held = lock(&client, 1).await.unwrap().unwrap();
    let waiter = lock(&client, 2);
    contenders(&client, 2).await;
    (1..3).for_each(|place| cluster.kill(place));
    // Each of these fails after `request-timeout`.
    for _ in 0..2 {
        assert_eq!(refusal(client.put("k", "", None).await).0, Code::Unavailable);
    }
    cluster.restart(1);
    contenders(&client, 2).await;
    assert!(!waiter.is_finished());
    client.unlock(held).await.unwrap();
    assert_eq!(waiter.await.unwrap().unwrap(), b"name/2");
}
