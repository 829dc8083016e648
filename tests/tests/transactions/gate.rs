//! What waits for locks: writes, timers, backups and switches.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use raft_kv_client::{Error, Operation, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, Metrics, NodeOptions, eventually, shipped_version, wait_for,
};
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::fixture::{create_keyspace, key_in, post, run};

const LIMIT: Duration = Duration::from_secs(60);

fn start(failpoints: &str) -> Cluster {
    let node = NodeOptions::new().default_plugin().shards(1).env("RAFTKV_FAILPOINTS", failpoints);
    let cluster = ClusterOptions::new().nodes(3).node(node).start();
    cluster.stop_balancer();
    create_keyspace(cluster.node(0), "bank", "kv", 2);
    // A switch to this plugin requires shards without locks.
    create_keyspace(cluster.node(0), "other", "ledger", 1);
    cluster
}

async fn connect(cluster: &Cluster, timeout: Duration) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints()).keyspace("bank");
    builder.request_timeout(timeout).connect().await.unwrap()
}

fn switch() -> String {
    format!("--keyspace bank plugin activate ledger {} --force", shipped_version("ledger"))
}

/// Keeps slots 0 and 1 locked without a gap. Each task gives the number of its transfers.
fn transfer(client: &RaftKVClient, stop: &Arc<AtomicBool>) -> JoinSet<Result<i64, Error>> {
    JoinSet::from_iter((0..6).map(|task| {
        let (client, stop) = (client.clone(), Arc::clone(stop));
        async move {
            let mut count = 0;
            while !stop.load(Relaxed) {
                let [one, other, to] = [task % 2, task % 3, 8].map(|slot| key_in(slot, "account"));
                let debits = client.atomic().increment(one, -1).increment(other, -1);
                debits.increment(to, 2).send().await?;
                count += 1;
            }
            Ok(count)
        }
    }))
}

/// The debits and the credits.
async fn totals(client: &RaftKVClient) -> (i64, i64) {
    let of = async |slot| client.increment(key_in(slot, "account"), 0).await.unwrap();
    (-(of(0).await + of(1).await + of(2).await), of(8).await)
}

async fn expire_a_key(cluster: &Cluster, client: &RaftKVClient, slot: u32) {
    let of = |place| Metrics::of(cluster.node(place)).sum("raftkv_wakes_total", &[]);
    let wakes = || (0..cluster.size()).map(of).sum::<f64>();
    let before = wakes();
    client.put_with_ttl(key_in(slot, "brief"), "", Duration::from_millis(1)).await.unwrap();
    wait_for("a wake", LIMIT, || (wakes() > before).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn steady_transactions_starve_no_write_timer_backup_or_switch() {
    let (cluster, folder, stop) = (start(""), TempDir::new().unwrap(), Arc::default());
    let client = connect(&cluster, LIMIT).await;
    let transfers = transfer(&client, &stop);
    let keys = [0, 5, 1, 0].map(|slot| key_in(slot, "plain"));
    for _ in 0..20 {
        let batch = keys.clone().map(|key| Operation::increment(key, 1));
        assert!(client.batch(batch).await.unwrap().iter().all(Result::is_ok));
    }
    for (key, count) in keys.into_iter().zip([40, 20, 20]) {
        assert_eq!(client.increment(key, 0).await.unwrap(), count);
    }
    expire_a_key(&cluster, &client, 0).await;
    let backup = folder.path().join("backup").display().to_string();
    run(cluster.node(0), &format!("--keyspace bank backup create {backup}"));
    stop.store(true, Relaxed);
    let count: i64 = transfers.join_all().await.into_iter().map(Result::unwrap).sum();
    assert_eq!(totals(&client).await, (2 * count, 2 * count));
    run(cluster.node(0), &format!("--keyspace copy restore {backup}"));
    let (debits, credits) = totals(&client.keyspace("copy")).await;
    assert!(debits == credits && credits > 0, "{debits} and {credits}");

    let _transfers = transfer(&client, &Arc::default());
    run(cluster.node(0), &format!("--timeout 60s {}", switch()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_stays_holds_up_only_what_needs_its_slot() {
    let folder = TempDir::new().unwrap();
    let hold = folder.path().join("hold");
    fs::write(&hold, "").unwrap();
    let cluster = start(&format!("finish=refuse(committed);recover=hold({})", hold.display()));
    let (node, client) = (cluster.node(0), connect(&cluster, LIMIT).await);
    let [locked, free, home] = [0, 1, 8].map(|slot| key_in(slot, "key"));
    let puts = [&locked, &home].map(|key| json!({"put": {"key": key, "value": "committed"}}));
    client.put_with_ttl(key_in(0, "brief"), "", Duration::from_secs(1)).await.unwrap();
    assert_eq!(post(node, "/ks/bank/kv-atomic", &json!({"operations": puts})).status, 200);

    let puts = [(&locked, "first"), (&free, "free"), (&locked, "last")];
    let (puts, writer) = (puts.map(|(key, value)| Operation::put(&**key, value)), client.clone());
    let batch = tokio::spawn(async move { writer.batch(puts).await });
    eventually("the free slot's put", LIMIT, async || client.get(&*free).await.unwrap()).await;
    let hasty = connect(&cluster, Duration::from_secs(2)).await;
    let refusal = hasty.put(key_in(0, "refused"), "").await.unwrap_err();
    assert!(matches!(refusal, Error::Unavailable { .. }), "{refusal:?}");
    expire_a_key(&cluster, &client, 2).await;

    let cut = client.admin().take_cut(&["bank".to_owned()], Duration::from_secs(1)).await.unwrap();
    assert!(cut.cut == 0 && cut.failure.contains("slot of shard bank.0 locked"), "{cut:?}");
    let target = "/ks/bank/admin/plugin/ledger/activate?timeout=1ms";
    let begun = post(node, target, &json!({"version": shipped_version("ledger"), "force": true}));
    assert_eq!(begun.status, 202, "{}", begun.text());
    let waits = || run(node, "operation list").contains("shard locks").then_some(());
    wait_for("the switch to name its obstacle", LIMIT, waits);
    client.atomic().put(&*free, "next").put(&*home, "next").send().await.unwrap();
    run(node, &format!("operation cancel {}", begun.json()["id"].to_string().trim_matches('"')));
    run(node, "--keyspace bank shard merge --sources bank.0 --target bank.1");
    let refusal = hasty.admin().read_shard(Default::default()).await.err().unwrap().to_string();
    assert!(refusal.contains("a transaction"), "{refusal}");

    assert!(!batch.is_finished());
    fs::remove_file(&hold).unwrap();
    assert!(batch.await.unwrap().unwrap().iter().all(Result::is_ok));
    assert_eq!(client.get(&*locked).await.unwrap(), Some("last".into()));
    assert_eq!(client.get(key_in(0, "refused")).await.unwrap(), None);
}
