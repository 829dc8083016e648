//! The host's side of timers. The plugin asks for each wake in the one before, so one lost wake stops it.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{
    ClusterOptions, Metrics, Node, NodeOptions, WallClock, cli, eventually, files::files_below,
    wait_for,
};

const WITHIN: Duration = Duration::from_secs(120);

/// A slot's row holds its wakes (8 bytes) and its mode, the first byte of the last command: `tick` every
/// 200 ms, `spin`, `grow` by 16 KiB with each wake, `fail`, succeed only in a `retry`, or `quit`.
const TICKER: &str = r#"(module
    (@custom "raftkv" "name=ticker\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "wake_at" (func $wake_at (param i64)))
    (import "raftkv_v1" "is_wake" (func $is_wake (result i32)))
    (memory (export "memory") 1)
    (func $begin (result i32)
        (memory.fill (i32.const 0) (i32.const 0) (i32.const 256))
        (if (i64.lt_s (call $next (i32.const 128) (i32.const 64)) (i64.const 0)) (then (return (i32.const 0))))
        (drop (call $get (i32.const 32) (i32.const 1) (i32.const 0) (i32.const 9)))
        (i32.const 1))
    (func $mode (param i32) (result i32) (i32.eq (i32.load8_u (i32.const 8)) (local.get 0)))
    (func $wake
        (if (call $mode (i32.const 102 (;f;))) (then unreachable))
        (if (i32.and (call $mode (i32.const 114 (;r;))) (i32.eqz (i32.load8_u (i32.const 128)))) (then unreachable))
        (i64.store (i32.const 0) (i64.add (i64.load (i32.const 0)) (i64.const 1)))
        (if (call $mode (i32.const 103 (;g;)))
            (then (call $put (i32.const 0) (i32.const 8) (i32.const 0) (i32.const 16384)))))
    (func (export "apply")
        (loop $again (if (call $begin) (then
            (if (call $is_wake)
                (then (call $wake))
                (else (i32.store8 (i32.const 8) (i32.load8_u (i32.const 128)))))
            (call $put (i32.const 32) (i32.const 1) (i32.const 0) (i32.const 9))
            (br_if $again (call $mode (i32.const 113 (;q;))))
            (drop (call $context (i32.const 64) (i32.const 64)))
            (call $wake_at (select
                (i64.add (i64.load (i32.const 72)) (i64.const 200)) (i64.const 0) (call $mode (i32.const 116 (;t;)))))
            (br $again)))))
    (func (export "query")
        (loop $again (if (call $begin) (then (call $respond (i32.const 0) (i32.const 8)) (br $again))))))"#;

/// The first three are in different slots.
const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

fn ticker() -> NodeOptions {
    NodeOptions::new().shards(1).plugin_module(wat::parse_str(TICKER).unwrap())
}

#[track_caller]
fn run(node: &Node, command: &str) {
    let ran = cli::run(&node.endpoint(), command.split(' '));
    assert_eq!(ran.code, 0, "{command}: {}", ran.stderr);
}

/// The query reads no time, so it causes no log entry.
async fn wakes(client: &RaftKVClient, key: &'static str) -> u64 {
    let answer = eventually("an answer", WITHIN, async || client.query(key, "?").await.ok()).await;
    u64::from_le_bytes(answer[..].try_into().unwrap())
}

async fn assert_ticking(client: &RaftKVClient, keys: &[&'static str], when: &str) {
    let counts: Vec<u64> = stream::iter(keys).then(|key| wakes(client, key)).collect().await;
    for (key, before) in keys.iter().zip(counts) {
        let has_ticked = async || (wakes(client, key).await >= before + 2).then_some(());
        eventually(format!("wakes of {key} {when}"), WITHIN, has_ticked).await;
    }
}

async fn start_ticking(client: &RaftKVClient) {
    for key in KEYS {
        client.apply(key, "tick").await.unwrap();
    }
    assert_ticking(client, &KEYS, "at first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_survive_splits_merges_snapshots_new_leaders_and_restarts() {
    let mut cluster = ClusterOptions::new().node(ticker()).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    start_ticking(&client).await;
    for change in [
        "shard split shard_0 --into shard_0,half",
        "shard merge --sources shard_0,half --target shard_0",
        "shard remove-replica shard_0 node3 --replicas 2",
        "shard migrate shard_0 --from node2 --to node3",
        "shard transfer-leader shard_0 node3",
        "shard add-replica shard_0 node2",
    ] {
        run(cluster.node(0), change);
        assert_ticking(&client, &KEYS, &format!("after {change}")).await;
    }
    let leader = cluster.leader_of("shard_0").await;
    cluster.kill(leader);
    assert_ticking(&client, &KEYS, "under a new leader").await;
    (0..3).filter(|place| *place != leader).for_each(|place| cluster.kill(place));
    cluster.launch_all();
    cluster.wait_until_ready();
    assert_ticking(&client, &KEYS, "after a crash of all nodes").await;
    // Stops the timers, because the comparison needs an idle log.
    for key in KEYS {
        client.apply(key, "quit").await.unwrap();
    }
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_survive_a_rebuild_a_restore_and_a_time_that_is_set_or_lags() {
    let old = ticker().env("RAFTKV_FAILPOINTS", "command=refuse(broken)").start();
    let client = old.client().await;
    start_ticking(&client).await;
    assert_ne!(old.http().request("POST", "/apply/a", b"broken").unwrap().status, 200);
    wait_for("the replica to halt", WITHIN, || {
        old.http().get("/readyz?verbose").unwrap().text().contains("quarantined").then_some(())
    });
    run(&old, "shard rebuild shard_0 --from node1");
    assert_ticking(&client, &KEYS, "after a rebuild").await;

    let (backup, mut new) = (old.folder().join("backup"), ticker().create());
    let clock = WallClock::of(&mut new);
    new.restart();
    run(&old, &format!("backup create {}", backup.display()));
    run(&new, &format!("restore {}", backup.display()));
    let client = new.client().await;
    assert_ticking(&client, &KEYS, "after a restore").await;
    run(&new, "shard set-time shard_0 --to 2100-01-01T00:00:00Z");
    assert_ticking_slowly(&client, "while the shard's time is ahead").await;
    run(&new, "shard set-time shard_0");
    assert_ticking_slowly(&client, "after it was set back").await;
    clock.set_ahead(600_000);
    assert_ticking_slowly(&client, "while it lags").await;
    wait_for("the lag to be logged", WITHIN, || new.stderr().find("behind the nodes' clocks"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_timer_fires_between_a_restore_in_place_and_its_resume() {
    let mut node = ticker().start();
    let client = node.client().await;
    run(&node, "keyspace create clock --plugin ticker");
    let (clock, folder) = (client.keyspace("clock"), node.folder().display().to_string());
    for key in KEYS {
        client.apply(key, "tick").await.unwrap();
    }
    clock.apply("a", "tick").await.unwrap();
    run(&node, &format!("--keyspace default backup create {folder}/backup"));
    run(&node, &format!("restore {folder}/backup --replace --save-to {folder}/saved"));
    run(&node, "shard split shard_0 --into shard_0,half");
    assert_ticking(&clock, &["a"], "beside a split keyspace").await;
    run(&node, "shard merge --sources shard_0,half --target half");
    node.kill();
    node.restart();
    assert_ticking(&clock, &["a"], "beside a paused keyspace").await;
    run(&node, &format!("backup compare {folder}/backup"));
    run(&node, "keyspace resume default");
    assert_ticking(&client, &KEYS, "after the resume").await;
}

/// Checks that wakes come, and not early. A slow machine only makes them fewer.
async fn assert_ticking_slowly(client: &RaftKVClient, when: &str) {
    let (began, before) = (Instant::now(), wakes(client, "a").await);
    for _ in 0..4 {
        assert_ticking(client, &KEYS, when).await;
    }
    let ran = wakes(client, "a").await - before;
    assert!(u128::from(ran) <= 3 + began.elapsed().as_millis() / 150, "{ran} wakes {when}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slot_with_a_backlog_gets_many_wakes_in_one_entry() {
    let node = ticker().start();
    let client = node.client().await;
    client.apply("a", "spin").await.unwrap();
    let began = Instant::now();
    // Entries of wakes are at least 5 ms apart.
    eventually("more wakes than entries", WITHIN, async || {
        let ran = wakes(&client, "a").await;
        (u128::from(ran) > 1000 + began.elapsed().as_millis() / 5).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spinning_and_failing_slots_hold_up_no_other_timer() {
    let node = ticker().start();
    let client = node.client().await;
    run(&node, "keyspace create greedy --plugin ticker --shards 12 --fuel 100000000");
    for key in 0..300 {
        client.apply(key.to_string(), "spin").await.unwrap();
        let spun = node.http().request("POST", &format!("/ks/greedy/apply/{key}"), b"spin");
        assert_eq!(spun.unwrap().status, 200);
    }
    for (key, mode) in [("a", "fail"), ("b", "retry"), ("c", "tick")] {
        client.apply(key, mode).await.unwrap();
    }
    let before = wakes(&client, "a").await;
    assert_ticking(&client, &["b", "c"], "beside the others").await;
    assert_eq!(wakes(&client, "a").await, before);
    assert!(Metrics::of(&node).sum("raftkv_wakes_total", &[r#"result="failed""#]) >= 2.0);
    wait_for("a log line", WITHIN, || {
        node.stderr().find("shard shard_0: a timer or a gradual step failed in slot")
    });
    client.apply("a", "tick").await.unwrap();
    assert_ticking(&client, &["a"], "once they succeed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wakes_pass_a_nearly_full_disk_and_slow_down_if_they_add_data() {
    let node = ticker().config("[storage]\ndisk-reserve-bytes = 1000000000000000000\n").start();
    let client = node.client().await;
    assert_eq!(node.http().request("POST", "/apply/a", b"tick").unwrap().status, 507);
    client.apply_making_room("a", "tick").await.unwrap();
    assert_ticking(&client, &["a"], "on a full disk").await;
    client.apply_making_room("b", "grow").await.unwrap();
    let delays = || Metrics::of(&node).sum("raftkv_wake_delays_total", &[r#"reason="disk""#]);
    wait_for("wakes to be held back twice", WITHIN, || (delays() >= 2.0).then_some(()));
    assert_ticking(&client, &["a"], "beside a slot that grows").await;
    let grown = wakes(&client, "b").await;
    let allowed = 4 + (delays() as u64).div_ceil(4);
    assert!((5..=allowed).contains(&grown), "{grown} wakes: 64 KiB, and 4 KiB for each pause");
    assert!(node.stderr().contains("timers are slowed until there is room"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_full_keyspace_only_the_slots_that_add_data_wait() {
    let node = ticker().start();
    let client = node.client().await;
    client.apply("a", "tick").await.unwrap();
    run(&node, "keyspace quota default --max-bytes 1");
    let metric = |name| Metrics::of(&node).sum(name, &[]);
    wait_for("a full keyspace", WITHIN, || (metric("raftkv_keyspace_full") > 0.0).then_some(()));
    client.apply_making_room("b", "grow").await.unwrap();
    for _ in 0..5 {
        assert_ticking(&client, &["a"], "beside a slot that grows").await;
    }
    assert_eq!(wakes(&client, "b").await, 4, "64 KiB");
    let is_late = || metric("raftkv_timer_lateness_seconds") > 1.0;
    wait_for("the lateness to show", WITHIN, || is_late().then_some(()));
    run(&node, "keyspace quota default --max-bytes 0");
    assert_ticking(&client, &["b"], "once there is room").await;
}

fn folder_bytes(node: &Node, folder: &str) -> u64 {
    let folder = node.data_dir().join(folder);
    let files =
        files_below(&folder).into_iter().filter_map(|file| folder.join(file).metadata().ok());
    files.map(|file| file.len()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_values_leave_the_raft_logs_and_databases_of_all_idle_replicas() {
    // A log file has 4 MiB, and the newest one stays.
    let node = NodeOptions::new().default_plugin().config("[raft]\nnode-log-bytes = 67108864\n");
    let cluster = ClusterOptions::new().node(node).start();
    let client = &cluster.client().await;
    let put = |key| async move {
        let mut value = vec![0_u8; 10_000];
        rand::fill(&mut value[..]);
        client.put_with_ttl(format!("key{key}"), value, Duration::from_secs(3)).await.unwrap();
    };
    stream::iter(0..3000).for_each_concurrent(100, put).await;
    for node in (0..3).map(|place| cluster.node(place)) {
        // A log is only this short once its values have been flushed into the database.
        let is_small =
            || folder_bytes(node, "raft") <= 10 << 20 && folder_bytes(node, "state") <= 3 << 20;
        wait_for("30 MB to be returned", WITHIN, || is_small().then_some(()));
    }
}
