//! The plugin's fuel at its limits, and among many keys.

use etcd_client::{Compare, CompareOp, DeleteOptions, PutOptions, Txn, TxnOp};
use futures::future::join_all;
use raft_kv_tests::Metrics;

use crate::support::{connect, etcd_address, node};

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_transactions_fit_the_default_fuel() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    client.put("large", vec![1; 1_570_000], None).await.unwrap();
    let compares = vec![Compare::value("large", CompareOp::NotEqual, "other"); 128];
    assert!(client.txn(Txn::new().when(compares)).await.unwrap().succeeded());
    for (count, key_len, value_len) in [(128, 8, 12_000), (128, 12_000, 0), (23, 65_536, 0)] {
        let lease = client.lease_grant(3600, None).await.unwrap().id();
        let key = |number| format!("{}{number:03}", "k".repeat(key_len - 3));
        let put =
            |n| TxnOp::put(key(n), vec![1; value_len], Some(PutOptions::new().with_lease(lease)));
        client.txn(Txn::new().and_then(Vec::from_iter((0..count).map(put)))).await.unwrap();
        let mixed =
            (0..count).map(|n| if n % 2 == 0 { put(n) } else { TxnOp::delete(key(n), None) });
        client.txn(Txn::new().and_then(Vec::from_iter(mixed))).await.unwrap();
        client.lease_revoke(lease).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_a_lease_costs_the_same_among_many() {
    let node = node();
    let client = connect(etcd_address(&node)).await;
    let fuel = || Metrics::of(&node).sum("raftkv_plugin_fuel_total", &[]);
    let register = async |number: u32| {
        let mut client = client.clone();
        let lease = client.lease_grant(3600, None).await.unwrap().id();
        client
            .put(number.to_be_bytes(), "v", Some(PutOptions::new().with_lease(lease)))
            .await
            .unwrap();
        lease
    };
    let mut costs = Vec::new();
    for size in [10, 1000] {
        join_all((0..size).map(&register)).await;
        let before = fuel();
        client.clone().lease_revoke(register(size).await).await.unwrap();
        costs.push(fuel() - before);
    }
    println!("grant, put and revoke: {costs:?}");
    assert!(costs[1] < 1.5 * costs[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_ranges_and_leases_fit_the_default_fuel() {
    let rows = [(20_000, false, false), (8_900, true, false), (8_900, true, true)];
    join_all(rows.map(async |(count, is_leased, revokes)| {
        let node = node();
        let mut client = connect(etcd_address(&node)).await;
        let lease = if is_leased { client.lease_grant(3600, None).await.unwrap().id() } else { 0 };
        let options = PutOptions::new().with_lease(lease);
        let key = |number: i64| format!("k{number:031}");
        let put = |n| TxnOp::put(key(n), vec![1; 1024], Some(options.clone()));
        for first in (0..count).step_by(100) {
            let puts = Vec::from_iter((first..first + 100).map(&put));
            client.txn(Txn::new().and_then(puts)).await.unwrap();
        }
        let values = Compare::value("k", CompareOp::NotEqual, "other").with_range(key(5000));
        for compare in [Compare::version("k", CompareOp::Equal, 1).with_prefix(), values] {
            assert!(client.txn(Txn::new().when([compare])).await.unwrap().succeeded());
        }
        if revokes {
            client.lease_revoke(lease).await.unwrap();
        }
        let deleted = client.delete("k", Some(DeleteOptions::new().with_prefix())).await;
        let deleted = deleted.unwrap_or_else(|error| panic!("{count} keys: {error}")).deleted();
        assert_eq!(deleted, if revokes { 0 } else { count });
    }))
    .await;
}
