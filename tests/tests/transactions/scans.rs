//! Scans, lists and exports beside a steady load of transactions.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use futures::future::{join, join_all};
use raft_kv_client::RaftKVClient;
use raft_kv_proto::{message, v1::ScanRequest};
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, cli, eventually, grpc, workspace};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tonic::Code;

use crate::fixture::{SLOTS, create_keyspace, key_in};

const LIMIT: Duration = Duration::from_secs(60);
const WRITERS: u32 = 4;
/// Reads of each kind through each node.
const READS: usize = 8;

async fn through(cluster: &Cluster, place: usize, keyspace: &str) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(cluster.node(place).endpoint());
    builder.keyspace(keyspace).direct(false).request_timeout(LIMIT).connect().await.unwrap()
}

/// Runs `reads` while several writers repeat `write`, each time with another number.
async fn beside(write: impl AsyncFn(u32), reads: impl Future<Output = ()>) {
    let (next, is_over) = (AtomicU32::new(0), AtomicBool::new(false));
    let writers = (0..WRITERS).map(async |_| {
        while !is_over.load(Relaxed) {
            write(next.fetch_add(1, Relaxed)).await;
        }
    });
    let reads = async {
        reads.await;
        is_over.store(true, Relaxed);
    };
    join(join_all(writers), reads).await;
    assert!(next.into_inner() > 2 * WRITERS, "the reads have starved the writers");
}

async fn export(cluster: &Cluster, place: usize, prefix: &'static str) -> Vec<Value> {
    let endpoint = cluster.node(place).endpoint();
    let words = ["--keyspace", "bank", "--no-direct", "export", prefix];
    let ran = spawn_blocking(move || cli::run(&endpoint, words)).await.unwrap();
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.json()
}

fn numbers(pairs: &[Value]) -> Vec<i64> {
    pairs.iter().map(|pair| pair["value"].as_str().unwrap().parse().unwrap()).collect()
}

/// Each keyspace has three shards with three replicas, so some of the four nodes lack a shard.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_of_many_keys_has_all_of_a_transaction_or_none() {
    let node = NodeOptions::new().default_plugin().shards(1);
    let cluster = ClusterOptions::new().nodes(4).node(node).start();
    cluster.stop_balancer();
    create_keyspace(cluster.node(0), "bank", "kv", 3);
    totals_hold_in_scans_pages_and_exports(&cluster).await;
    an_export_has_no_write_without_an_earlier_one(&cluster).await;
    objects_that_are_created_together_are_listed_together(&cluster).await;
}

async fn totals_hold_in_scans_pages_and_exports(cluster: &Cluster) {
    let bank = through(cluster, 0, "bank").await;
    let account = |number: u32| key_in(number % SLOTS, "account");
    let transfer = async |number: u32| {
        let batch = bank.atomic().increment(account(number), -1).increment(account(number + 7), 1);
        batch.send().await.unwrap();
    };
    transfer(0).await;
    let reads = async |place| {
        let client = through(cluster, place, "bank").await;
        for _ in 0..READS {
            let pairs = client.scan("account").collect().await.unwrap();
            let number = |value| str::from_utf8(value).unwrap().parse::<i64>().unwrap();
            assert_eq!(pairs.iter().map(|pair| number(&pair.value)).sum::<i64>(), 0, "{pairs:?}");
            let mut node = cluster.node(place).http();
            let get = move || node.get("/ks/bank/kv?prefix=account").unwrap().json();
            let page = spawn_blocking(get).await.unwrap();
            assert_eq!(numbers(page["pairs"].as_array().unwrap()).iter().sum::<i64>(), 0, "{page}");
        }
        let lines = export(cluster, place, "account").await;
        assert_eq!(numbers(&lines).iter().sum::<i64>(), 0, "{lines:?}");
    };
    beside(transfer, async { drop(join_all((0..4).map(reads)).await) }).await;
}

async fn an_export_has_no_write_without_an_earlier_one(cluster: &Cluster) {
    let bank = through(cluster, 0, "bank").await;
    let (earlier, later) = (key_in(0, "order/a"), key_in(SLOTS - 1, "order/z"));
    let count = async |_| {
        bank.increment(&earlier, 1).await.unwrap();
        bank.increment(&later, 1).await.unwrap();
    };
    count(0).await;
    let exports = async {
        for place in 0..4 {
            let counts = numbers(&export(cluster, place, "order/").await);
            assert!((0..=i64::from(WRITERS)).contains(&(counts[0] - counts[1])), "{counts:?}");
        }
    };
    beside(count, exports).await;
}

async fn objects_that_are_created_together_are_listed_together(cluster: &Cluster) {
    let archive = workspace().join("tests/fixtures/level-4.tar.xz");
    let seats = Command::new("tar").arg("-xOf").arg(archive).arg("./seats.wasm").output().unwrap();
    through(cluster, 0, "default").await.admin().upload(seats.stdout).await.unwrap();
    create_keyspace(cluster.node(0), "seats", "seats", 3);
    let client = through(cluster, 0, "seats").await;
    let create = async |number: u32| {
        let hold = |half| {
            let arguments = r#"{"seat": "A7", "who": "ada", "seconds": 600}"#;
            client.objects().prepare(&format!("{number}{half}"), "hold", arguments)
        };
        client.transact(["a", "b"].map(hold)).await.unwrap();
    };
    let lists = async |place| {
        let objects = through(cluster, place, "seats").await.objects();
        eventually("the plugin", LIMIT, async || objects.keys("", "", 1).await.ok()).await;
        for _ in 0..READS {
            let page = objects.keys("", "", 10_000).await.unwrap();
            let is_whole =
                |pair: &[String]| pair.len() == 2 && pair[0].replace('a', "b") == pair[1];
            assert!(page.keys.chunks(2).all(is_whole), "{:?}", page.keys);
        }
    };
    beside(create, async { drop(join_all((0..4).map(lists)).await) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_is_continued_only_if_that_cannot_divide_a_transaction() {
    let node = NodeOptions::new().default_plugin().shards(2).start();
    let (client, mut kv) = (node.client().await, grpc::kv(node.channel().await));
    for key in ["{t}a", "{t}z"] {
        client.put(key, "0").await.unwrap();
    }
    let mut page = async |request: ScanRequest| {
        Ok::<_, tonic::Status>(kv.scan(request).await?.into_inner().message().await?.unwrap())
    };
    let mut rests = Vec::new();
    for one_moment in [false, true] {
        let first = page(message!(ScanRequest { limit: 1, one_moment })).await.unwrap();
        let rest = message!(ScanRequest { cursor: first.cursor, state: first.state, one_moment });
        assert_eq!(page(rest.clone()).await.unwrap().pairs[0].key, "{t}z");
        rests.push(rest);
    }
    client.put("single", "1").await.unwrap();
    assert_eq!(page(rests[0].clone()).await.unwrap().pairs[0].key, "{t}z");
    assert_eq!(page(rests[1].clone()).await.unwrap_err().code(), Code::FailedPrecondition);
    client.atomic().increment("{t}a", -1).increment("{t}z", 1).send().await.unwrap();
    assert_eq!(page(rests[0].clone()).await.unwrap_err().code(), Code::FailedPrecondition);
}
