//! Expired keys leave the disk without any client's help, and queues wake their receivers.

use std::{
    env, fs,
    time::{Duration, Instant, SystemTime},
};

use raft_kv_client::{EventKind, RaftKVClient, WatchOptions};
use raft_kv_tests::{
    Metrics, Node, NodeOptions, WallClock, cli, eventually, files::files_below, wait_for,
};
use rand::Rng;
use serde_json::{Value, json};
use tokio::time::timeout;

const WITHIN: Duration = Duration::from_secs(90);
const BRIEF: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);

fn run(node: &Node, command: &str) {
    let ran = cli::run(&node.endpoint(), command.split(' '));
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}

/// The stored rows: three for a key with a TTL, and one for its slot.
async fn rows(client: &RaftKVClient) -> u64 {
    let (folder, options) = (tempfile::tempdir().unwrap(), raft_kv_backup::Options::new());
    raft_kv_backup::create(client, folder.path(), None, &options).await.unwrap().totals.rows
}

async fn wait_for_rows(client: &RaftKVClient, count: u64) {
    eventually("expired rows to go", WITHIN, async || (rows(client).await == count).then_some(()))
        .await;
}

/// Puts keys of one slot in one command.
async fn put_many(client: &RaftKVClient, count: usize, ttl: Duration) {
    let batch = (0..count).fold(client.atomic(), |batch, number| {
        batch.put_with_ttl(format!("{{t}}{number}"), "v", ttl)
    });
    batch.send().await.unwrap();
}

fn assert_no_command_failed(node: &Node) {
    let (metrics, name) = (Metrics::of(node), "raftkv_plugin_commands_total");
    assert_eq!(metrics.sum(name, &[]), metrics.sum(name, &["result=\"ok\""]), "{}", node.stderr());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_shard_expires_the_longest_keys_and_values_with_one_event_each() {
    let node = NodeOptions::new().shards(1).start();
    let client = node.client().await;
    let options = WatchOptions::prefix("").kinds([EventKind::Expire]);
    let mut watch = client.watch_with(options).await.unwrap();
    let keys: Vec<String> = (10..50).map(|n| format!("{{t}}{}{n}", "k".repeat(65_530))).collect();
    for (place, key) in keys.iter().enumerate() {
        let value = vec![1; if place < 3 { 8 << 20 } else { 1 }];
        client.put_with_ttl(key, value, Duration::from_secs(1)).await.unwrap();
    }
    let mut expired = Vec::new();
    while expired.len() < keys.len() {
        let events = timeout(WITHIN, watch.next()).await.unwrap().unwrap();
        expired.extend(events.into_iter().map(|event| event.key));
    }
    assert!(expired == keys, "other keys expired, or in another order");
    assert_eq!(rows(&client).await, 0);
    assert_no_command_failed(&node);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_kv_0_4_expire_after_an_activation_with_little_fuel_and_again_after_a_rollback() {
    let module = raft_kv_tests::workspace().join("tests/fixtures/kv-0.4.0.wasm");
    let node = NodeOptions::new().plugin(module).shards(1).start();
    let client = node.client().await;
    client.put_with_ttl("{t}stays", "v", HOUR).await.unwrap();
    let newest = raft_kv_tests::shipped_version("kv");
    for _ in 0..2 {
        assert_eq!(node.status()["shards"][0]["plugin"]["version"], "0.4.0");
        put_many(&client, 100, BRIEF).await;
        assert_eq!(rows(&client).await, 304);
        run(&node, &format!("plugin activate kv {newest} --fuel 50000"));
        wait_for_rows(&client, 4).await;
        run(&node, "plugin rollback kv");
    }
    assert!(client.delete("{t}stays").await.unwrap());
    assert_eq!(rows(&client).await, 0);
    assert_no_command_failed(&node);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_expire_on_a_nearly_full_disk() {
    let mut node = NodeOptions::new().shards(1).start();
    put_many(&node.client().await, 2000, HOUR).await;
    node.stop();
    node.add_env("RAFT_KV_STORAGE_DISK_RESERVE_BYTES", (1_u64 << 50).to_string());
    node.restart();
    wait_for("puts to be refused", WITHIN, || {
        let put = node.http().request("PUT", "/kv/%7Bt%7D0?ttl=1h", b"").unwrap();
        (put.status == 507).then_some(())
    });
    let client = node.client().await;
    assert_eq!(rows(&client).await, 6001);
    let later = SystemTime::now() + 2 * HOUR;
    client.admin().set_time("shard_0", Some(later)).await.unwrap();
    wait_for_rows(&client, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_receiver_learns_of_a_message_whose_deadline_has_passed() {
    let node = NodeOptions::new().shards(1).start();
    run(&node, "keyspace create jobs --plugin queue --slots 1");
    let jobs = node.client().await.keyspace("jobs");
    let mut watch = jobs.watch_topic("mail").await.unwrap();
    let send = json!({"op": "send", "body": "hello", "delay_ms": 1000});
    jobs.apply("mail", send.to_string()).await.unwrap();
    let mut index = 0;
    loop {
        let waiting = jobs.wait("mail", r#"{"op": "status"}"#, index, 2 * WITHIN);
        let (status, read) = timeout(WITHIN, waiting).await.unwrap().unwrap();
        let status: Value = serde_json::from_slice(&status).unwrap();
        if status["next_ms"].as_u64().unwrap() <= status["now_ms"].as_u64().unwrap() {
            break;
        }
        index = read;
    }
    let events = timeout(WITHIN, watch.next()).await.unwrap().unwrap();
    assert_eq!(events[0].value, r#"{"event":"ready"}"#);
}

/// Fuel ends a batch of kv 0.4.0 at about these lengths, and the second is close to `value-bytes` too.
#[tokio::test(flavor = "multi_thread")]
async fn events_leave_room_for_the_largest_atomic_batches() {
    let node = NodeOptions::new().shards(1).start();
    let client = node.client().await;
    for (count, value_len) in [(68_500, 1), (62_000, 116)] {
        let batch = (0..count).fold(client.atomic(), |batch, number| {
            batch.put(format!("{{t}}{number:06}"), vec![1; value_len])
        });
        batch.send().await.unwrap();
        assert_eq!(client.get("{t}061999").await.unwrap().unwrap().len(), value_len);
    }
}

/// The bytes of the database's data files.
fn state_bytes(node: &Node) -> u64 {
    let state = node.data_dir().join("state");
    let files = files_below(&state).into_iter().map(|file| state.join(file));
    let data =
        files.filter(|file| file.extension().is_some_and(|end| end == "sst" || end == "blob"));
    data.filter_map(|file| fs::metadata(file).ok()).map(|file| file.len()).sum()
}

/// `RAFTKV_TEST_EXPIRING_KEYS=1000000` spreads the deadlines of a million keys over a minute.
#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_expired_keys_returns_without_client_traffic() {
    const BATCH: u32 = 500;
    const VALUE_LEN: usize = 256;
    let keys: u32 = env::var("RAFTKV_TEST_EXPIRING_KEYS").map_or(20_000, |n| n.parse().unwrap());
    let spacing = Duration::from_micros(60);
    let mut node = NodeOptions::new().create();
    let clock = WallClock::of(&mut node);
    node.restart();
    let (client, first) = (node.client().await, Instant::now() + HOUR);
    for tag in 0..keys / BATCH {
        let batch = (0..BATCH).fold(client.atomic(), |batch, place| {
            let mut value = vec![0; VALUE_LEN];
            rand::rng().fill_bytes(&mut value);
            let deadline = first + spacing * (place * (keys / BATCH) + tag);
            batch.put_with_ttl(format!("{{{tag}}}{place}"), value, deadline - Instant::now())
        });
        batch.send().await.unwrap();
    }
    drop(client);
    // A stop puts all rows into files, and the node returns at the first deadline.
    node.stop();
    let (full, began) = (state_bytes(&node), Instant::now());
    assert!(full > u64::from(keys) * VALUE_LEN as u64, "{full} bytes");
    clock.set_ahead((first - began).as_millis() as i64);
    node.restart();
    let spread = spacing * keys;
    println!("{keys} keys in {full} bytes expire within {spread:?}");
    let mut shown = full;
    wait_for("the space to return", WITHIN + 5 * spread, || {
        let bytes = state_bytes(&node);
        if bytes < shown / 2 {
            println!("after {:.1?}: {bytes} bytes", began.elapsed());
            shown = bytes;
        }
        // The node does not compact for less than 1 MiB.
        (bytes < (2 << 20).max(full / 100)).then_some(())
    });
    wait_for_rows(&node.client().await, 0).await;
    let folder = Metrics::of(&node).sum("raftkv_storage_disk_usage_bytes", &[]);
    let left = state_bytes(&node);
    println!("after {:.1?}: no rows, {left} bytes, {folder} in the whole folder", began.elapsed());
    assert_no_command_failed(&node);
}
