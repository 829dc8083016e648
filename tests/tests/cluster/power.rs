//! Power cuts at chosen moments. The chaos tests cut at random ones.

mod commands;
mod model;

use std::{
    collections::BTreeMap,
    fs,
    panic::AssertUnwindSafe,
    thread,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_client::{Change, NewKeyspace};
use raft_kv_tests::{
    Cluster, ClusterOptions, Load, Loss, Metrics, NodeOptions,
    chaos::{self, assert_no_replica_failed},
    eventually,
    files::files_with_suffix,
    generator, wait_for,
};
use rand::{RngExt, seq::IndexedRandom};

use crate::counter;

const WITHIN: Duration = Duration::from_secs(60);
const LOG: &str = ".raftlog";

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1).power_cuts()
}

fn black_out(cluster: &mut Cluster, moment: &str) {
    println!("after {moment}");
    cluster.cut_power(0..cluster.size(), Loss::Everything, &mut generator());
    for place in 0..cluster.size() {
        let identity = cluster.node(place).data_dir().join("identity.json");
        assert!(identity.exists(), "node{} has lost its data folder", place + 1);
        cluster.restart(place);
    }
    cluster.wait_until_ready();
    assert_no_replica_failed(cluster);
}

/// Each shard has one replica, so no other node can make up for a loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_step_of_a_new_cluster_survives_a_cut_right_after_it() {
    let node = options().config("[storage]\nmemtable-bytes = 131072\n");
    let mut cluster = ClusterOptions::new().nodes(1).node(node).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    client.put("first", "write").await.unwrap();
    black_out(&mut cluster, "the bootstrap");
    assert_eq!(client.get("first").await.unwrap().unwrap(), "write");

    client.admin().upload(counter::module()).await.unwrap();
    black_out(&mut cluster, "an upload");
    client.admin().create_keyspace(NewKeyspace::new("counts").plugin("counter")).await.unwrap();
    let counts = client.keyspace("counts");
    counts.apply("key", "add").await.unwrap();

    let (mut blobs, blob) = (0, |number: u8| vec![number; 100 << 10]);
    while files_with_suffix(&cluster.node(0).data_dir().join("state"), "blob").len() < 2 {
        client.put(format!("blob{blobs}"), blob(blobs)).await.unwrap();
        blobs += 1;
    }
    black_out(&mut cluster, "writes to blob files");

    let joined = cluster.join(0);
    cluster.wait_until_ready();
    black_out(&mut cluster, "a join");
    cluster.wait_for_connections();

    let (shard, from, to) = ("shard_0".into(), "node1".into(), "node2".into());
    client.admin().change(Change::MigrateShard { shard, from, to }).await.unwrap();
    let metrics = Metrics::of(cluster.node(joined));
    assert!(metrics.sum("raftkv_snapshots_total", &[r#"kind="install""#]) > 0.0);
    black_out(&mut cluster, "the install of a snapshot");

    assert_eq!(cluster.agreed_view().replicas("shard_0").unwrap(), ["node2"]);
    for number in 0..blobs {
        let found = client.get(format!("blob{number}")).await.unwrap();
        assert!(found.is_some_and(|found| found == blob(number)), "blob{number}");
    }
    assert_eq!(counter::count(&counts.query("key", "").await.unwrap()), 1);
}

#[test]
fn a_node_starts_after_a_cut_at_any_sync_of_its_first_start() {
    const THREADS: u32 = 2;
    let cut_from = |first: u32| {
        let mut rng = generator();
        for count in (first..).step_by(THREADS as usize) {
            let loss = Loss::random(&mut rng);
            let mut node = counter::options().shards(1).power_cuts().create();
            node.disk().kill_at_sync(count, "");
            node.launch();
            let has_started = wait_for("the node to start or end", WITHIN, || {
                node.exit_status().map(|_| false).or_else(|| node.is_ready().then_some(true))
            });
            println!("{loss:?} at sync {count}: {:?}", node.cut_power(loss, &mut rng));
            node.restart();
            if has_started {
                assert!(count > 10, "the syncs were not counted");
                break;
            }
        }
    };
    thread::scope(|scope| {
        for first in 1..=THREADS {
            scope.spawn(move || cut_from(first));
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_a_kill_left_unsynced_may_be_torn_during_the_next_start() {
    let mut node = options().start();
    let client = node.client().await;
    client.put("acknowledged", "write").await.unwrap();
    node.disk().kill_at_sync(1, LOG);
    // It outgrows the log's reserved space, so the next start finds no tail to cut off and sync.
    let put = tokio::spawn(async move { client.put("large", vec![7; 5 << 20]).await });
    node.wait_until_ended(WITHIN);
    put.abort();
    node.launch();
    node.wait_until_ended(WITHIN);
    node.cut_power(Loss::Sectors, &mut generator());
    node.restart();
    let client = node.client().await;
    client.put("later", "write").await.unwrap();
    assert_eq!(client.get("acknowledged").await.unwrap().unwrap(), "write");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_of_a_load_fails_exactly_if_the_fsync_of_the_log_is_taken_out() {
    for is_taken_out in [false, true] {
        let mut node = options().start();
        if is_taken_out {
            node.disk().ignore_syncs(LOG);
        }
        let load = Load::start(&node.endpoint()).await;
        load.wait_for_acknowledged(200).await;
        node.cut_power(Loss::Everything, &mut generator());
        let check = async {
            node.restart();
            load.check(&node.client().await).await;
        };
        assert_eq!(AssertUnwindSafe(check).catch_unwind().await.is_err(), is_taken_out);
    }
}

/// Large values and small bounds keep log files rotating, and tables and blob files flushing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_node_keeps_its_writes_through_cuts_while_its_files_turn_over() {
    let mut rng = generator();
    let settings = "[storage]\nmemtable-bytes = 524288\n[raft]\nnode-log-bytes = 16777216\n";
    let mut node = options().config(settings).start();
    let (mut acknowledged, mut writes, mut cuts) = (BTreeMap::new(), 0_u32, 0);
    let value = |number: u32| number.to_be_bytes().repeat(1 << (number % 16));
    let end = Instant::now() + chaos::duration(4);
    while cuts < 3 || Instant::now() < end {
        let (suffix, most) = *[("", 400), ("/raft", 8), ("/state", 8), (".sst", 8), (".blob", 8)]
            .choose(&mut rng)
            .unwrap();
        let client = node.client().await;
        node.disk().kill_at_sync(rng.random_range(1..most), suffix);
        let write = async {
            loop {
                writes += 1;
                let key = (writes % 101).to_string();
                // A write without an answer may or may not be stored.
                acknowledged.remove(&key);
                if client.put(&key, value(writes)).await.is_ok() {
                    acknowledged.insert(key, writes);
                }
            }
        };
        tokio::select! {
            () = write => {}
            _ = eventually("the fatal sync", WITHIN, async || node.exit_status()) => {}
        }
        let loss = Loss::random(&mut rng);
        println!("{loss:?} at {suffix:?}: {:?}", node.cut_power(loss, &mut rng));
        cuts += 1;
        node.restart();
        let client = node.client().await;
        for (key, number) in &acknowledged {
            let found = client.get(key).await.unwrap();
            assert!(found.is_some_and(|found| found == value(*number)), "write {number} is lost");
        }
    }
    println!("in all: {cuts} cuts, {writes} writes");
}

#[test]
fn a_new_audit_file_survives_a_cut() {
    let mut node = counter::options().shards(1).power_cuts().create();
    let file = node.disk().root().join("logs/audit");
    fs::create_dir(file.parent().unwrap()).unwrap();
    node.add_argument("--audit-file");
    node.add_argument(&file);
    node.restart();
    node.http().request("PUT", "/admin/balancer", br#"{"enabled": false}"#).unwrap();
    node.stop();
    node.cut_power(Loss::Everything, &mut generator());
    assert!(fs::read_to_string(file).unwrap().to_lowercase().contains("balancer"));
}
