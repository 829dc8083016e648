//! Range deletes, compares and leases that exceed one command's fuel.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, GetOptions, LeaseTimeToLiveOptions, PutOptions, Txn,
    TxnOp, WatchOptions,
};
use futures::{StreamExt, future::join, stream};
use raft_kv_tests::{Node, NodeOptions, cli, eventually};
use serde_json::json;
use tokio::time::sleep;

use crate::support::{PATIENCE, bare_node, cluster, connect, etcd_address, next, node, post, run};

fn key(number: i64) -> String {
    format!("k{number:031}")
}

async fn fill(client: &Client, keys: i64, lease: i64) {
    let put = |n| TxnOp::put(key(n), "v", Some(PutOptions::new().with_lease(lease)));
    let batch = async |first: i64| {
        let puts = Vec::from_iter((first..first + 100).map(put));
        client.clone().txn(Txn::new().and_then(puts)).await.unwrap();
    };
    stream::iter((0..keys).step_by(100)).for_each_concurrent(4, &batch).await;
}

async fn count(client: &Client) -> i64 {
    let options = GetOptions::new().with_prefix().with_count_only();
    client.clone().get("k", Some(options)).await.unwrap().count()
}

/// Meanwhile other writes succeed, here and in `two`, and the first key exists only together with the last.
async fn beside_others<T>(node: &Node, keys: i64, work: impl Future<Output = T>) -> T {
    let (client, is_done) = (connect(etcd_address(node)).await, AtomicBool::new(false));
    let writing = async {
        while !is_done.load(Relaxed) {
            client.clone().put("other", "", None).await.unwrap();
        }
    };
    let reading = async {
        let mut slowest = Duration::ZERO;
        while !is_done.load(Relaxed) {
            let exists = |number| Compare::version(key(number), CompareOp::Equal, 1);
            let is_gone = Compare::version(key(0), CompareOp::Equal, 0);
            let began = Instant::now();
            let is_partial = client.clone().txn(Txn::new().when([is_gone, exists(keys - 1)])).await;
            assert!(!is_partial.unwrap().succeeded());
            assert_eq!(
                post(node.address(), "/ks/two/v3/kv/put", &[], &json!({"key": "YQ=="})).0,
                200
            );
            slowest = slowest.max(began.elapsed());
            sleep(Duration::from_millis(10)).await;
        }
        println!("the slowest read and other tenant's put: {slowest:?}");
    };
    let working = async {
        let (began, result) = (Instant::now(), work.await);
        println!("{keys} keys: {:?}", began.elapsed());
        is_done.store(true, Relaxed);
        result
    };
    join(working, join(writing, reading)).await.0
}

async fn delete_and_revoke(node: &Node, keys: i64, leased: i64) {
    run(node, "keyspace create two --plugin etcd");
    let mut client = connect(etcd_address(node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    fill(&client, leased, lease).await;
    let asking = client.lease_time_to_live(lease, Some(LeaseTimeToLiveOptions::new().with_keys()));
    let shown = beside_others(node, leased, asking).await.unwrap();
    assert!(shown.keys().iter().cloned().eq((0..leased).map(|n| key(n).into_bytes())));
    raft_kv_tests::upload_released(node, "etcd-0.1.0");
    let back = cli::run(
        &node.endpoint(),
        "--timeout=120s --keyspace one plugin activate etcd 0.1.0".split(' '),
    );
    assert!(back.code != 0 && back.stderr.contains("revoke it first"), "{}", back.stderr);
    beside_others(node, leased, client.lease_revoke(lease)).await.unwrap();
    assert_eq!(count(&client).await, 0);

    fill(&client, keys, 0).await;
    let compare = Compare::value("k", CompareOp::Equal, "v").with_prefix();
    assert!(client.txn(Txn::new().when([compare.clone()])).await.unwrap().succeeded());
    client.put(key(keys - 2), "w", None).await.unwrap();
    assert!(!client.txn(Txn::new().when([compare])).await.unwrap().succeeded());
    let deleting = client.delete("k", Some(DeleteOptions::new().with_prefix()));
    assert_eq!(beside_others(node, keys, deleting).await.unwrap().deleted(), keys);
    assert_eq!(count(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_compares_and_leases_exceed_the_fuel() {
    let node = node();
    let version = raft_kv_tests::shipped_version("etcd");
    run(&node, &format!("--keyspace one plugin activate etcd {version} --fuel 4000000"));
    delete_and_revoke(&node, 3_000, 3_000).await;
    let mut client = connect(etcd_address(&node)).await;
    for (keys, length, revokes) in [(200, 4_000, true), (200, 4_000, false), (20, 65_000, true)] {
        let lease = client.lease_grant(3600, None).await.unwrap().id();
        for number in 0..keys {
            let options = Some(PutOptions::new().with_lease(lease));
            client.put(format!("k{number:length$}"), "", options).await.unwrap();
        }
        match revokes {
            true => drop(client.lease_revoke(lease).await.unwrap()),
            false => {
                drop(client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap())
            }
        }
        assert_eq!(count(&client).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "large"]
async fn half_a_million_keys_are_deleted_and_a_lease_has_a_hundred_thousand() {
    delete_and_revoke(&node(), 500_000, 100_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "large"]
async fn a_delete_is_whole_or_absent_after_all_nodes_were_killed() {
    let mut cluster = cluster(|_| String::new());
    let client = connect(etcd_address(cluster.node(0))).await;
    fill(&client, 100_000, 0).await;
    let size = async || client.clone().status().await.unwrap().db_size();
    let (before, mut other) = (size().await, client.clone());
    tokio::spawn(async move { other.delete("k", Some(DeleteOptions::new().with_prefix())).await });
    eventually("the delete to begin", PATIENCE, async || (size().await > before).then_some(()))
        .await;
    (0..3).for_each(|place| cluster.node_mut(place).kill());
    cluster.launch_all();
    cluster.wait_until_ready();
    let client = connect(etcd_address(cluster.node(0))).await;
    eventually("wakes to finish it", PATIENCE, async || {
        let left = count(&client).await;
        assert!([0, 100_000].contains(&left), "{left}");
        (left == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_released_plugin_keeps_its_leases_through_an_upgrade_and_a_rollback() {
    let node = bare_node(NodeOptions::new());
    raft_kv_tests::upload_released(&node, "etcd-0.1.0");
    run(&node, "keyspace create one --plugin etcd --version 0.1.0");
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    fill(&client, 100, lease).await;
    let upgrade = format!("activate etcd {}", raft_kv_tests::shipped_version("etcd"));
    for switch in [upgrade.as_str(), "rollback etcd"] {
        run(&node, &format!("--keyspace one plugin {switch}"));
        let options = Some(LeaseTimeToLiveOptions::new().with_keys());
        assert_eq!(client.lease_time_to_live(lease, options).await.unwrap().keys().len(), 100);
        assert_eq!(client.leases().await.unwrap().leases().len(), 1);
    }
    client.lease_revoke(lease).await.unwrap();
    assert_eq!(count(&client).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_keyspace_has_room_after_a_large_delete_and_one_compaction() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    fill(&client, 3_000, 0).await;
    run(&node, "keyspace quota one --max-bytes 100KiB");
    eventually("the quota", PATIENCE, async || client.put("a", "", None).await.err()).await;
    let deleted = client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = deleted.header().unwrap().revision();
    let options = WatchOptions::new().with_start_revision(revision + 1);
    let mut watch = client.watch("a", Some(options)).await.unwrap();
    assert!(next(&mut watch).await.created());
    client.compact(revision, None).await.unwrap();
    eventually("room", PATIENCE, async || {
        sleep(Duration::from_millis(100)).await;
        client.put("a", "", None).await.ok()
    })
    .await;
    assert_eq!(next(&mut watch).await.events().len(), 1);
}
