//! Deployments while `node3` of three nodes is dead, paused or has a bad disk, and its return.

use std::{
    fs,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use raft_kv_tests::{
    BadDisk, Cluster, ClusterOptions, Metrics, NodeOptions, Pace, Signal, binary, cli, files,
    wait_for,
};
use serde_json::json;
use tokio::task::JoinSet;

use crate::{
    module::{Answer, Version},
    reports::shop,
    support::{Callers, activate, activated, keys, send, shard_of, three_nodes, upload, watched},
};

const WITHIN: Duration = Duration::from_secs(60);

#[track_caller]
fn says(cluster: &Cluster, line: &str, succeeds: bool, words: &str) {
    let began = Instant::now();
    let ran = cli::run(&cluster.node(0).endpoint(), line.split(' '));
    let said = ran.text() + &ran.stderr;
    assert!((ran.code == 0) == succeeds && said.contains(words), "{line}: {said}");
    println!("{line}: {:.1?}", began.elapsed());
}

fn await_text(cluster: &Cluster, place: usize, target: &str, words: &str) {
    wait_for(format!("{target} to say {words}"), WITHIN, || {
        cluster.request(place, "GET", target, "").text().contains(words).then_some(())
    });
}

/// Puts a folder where a node has to write a file for a module.
fn obstruct(cluster: &Cluster, place: usize, module: &[u8], suffix: &str) -> PathBuf {
    let name = format!("plugins/{}.{suffix}", files::sha256(module));
    let path = cluster.node(place).data_dir().join(name);
    fs::create_dir(&path).unwrap();
    path
}

fn file_with(cluster: &Cluster, module: &[u8]) -> String {
    let file = cluster.node(0).folder().join("module.wasm");
    fs::write(&file, module).unwrap();
    file.display().to_string()
}

/// Deploys a version of the shop through these nodes, and gives the output.
#[track_caller]
fn deploy(cluster: &Cluster, places: &[usize], number: &str) -> String {
    let endpoints = Vec::from_iter(places.iter().map(|place| cluster.node(*place).endpoint()));
    let began = Instant::now();
    let ran = Command::new(binary("raft-kv-plugin"))
        .args(["deploy", &file_with(cluster, &shop(number)), "--no-canary", "--allow-breaking"])
        .args(["--endpoints", &endpoints.join(",")])
        .output()
        .unwrap();
    assert!(ran.status.success(), "{ran:?}");
    println!("deploy {number}: {:.1?}", began.elapsed());
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
}

/// Unlike a restart, this does not wait for its replicas, which may lack a module.
fn start_node3(cluster: &mut Cluster) {
    cluster.node_mut(2).launch();
    wait_for("the node to listen", WITHIN, || cluster.node(2).is_listening().then_some(()));
    await_text(cluster, 2, "/readyz?verbose", r#""ready":true"#);
}

fn snapshots_of_node3(cluster: &Cluster) -> f64 {
    Metrics::of(cluster.node(2)).sum("raftkv_snapshot_received_bytes_total", &[])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_holds_up_no_switch_and_replays_each_once_it_can_compile_the_module() {
    let mut cluster = three_nodes(&Version::new(1), 2);
    cluster.kill(2);
    let callers = Callers::start_at(&cluster.client().await, 6, Pace::new(6));
    for version in (2..=6).map(Version::new) {
        let file = file_with(&cluster, &version.module());
        says(&cluster, &format!("plugin upload {file} --timeout 30s"), true, "node3 is down");
        says(&cluster, &format!("plugin activate vers {}", version.text()), true, "node3 is down");
        callers.go_on().await;
    }
    says(&cluster, "plugin rollback vers", true, "done");
    callers.go_on().await;
    callers.stop().await;
    says(&cluster, "plugin delete vers 0.2.0", false, "node node3");

    let obstacle = obstruct(&cluster, 2, &Version::new(3).module(), "compiled");
    start_node3(&mut cluster);
    await_text(&cluster, 2, "/readyz?verbose", "waits for plugin vers 0.3.0: ");
    await_text(&cluster, 0, "/admin/plugin", "refusals");
    says(&cluster, "status", true, "the replicas on node3 wait for plugin vers 0.3.0");
    says(&cluster, "plugin status", true, "refused on node3");
    says(&cluster, "plugin delete vers 0.3.0", false, "on node node3 lags");
    fs::remove_dir(obstacle).unwrap();
    cluster.assert_replicas_identical().await;
    assert!(snapshots_of_node3(&cluster) < 1.0);
    says(&cluster, "plugin delete vers 0.3.0", true, "deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_missed_switches_catches_up_by_a_snapshot() {
    let node = NodeOptions::new().shards(1).plugin_module(Version::new(1).module());
    let node = node.config("[raft]\nnode-log-bytes = 16777216\n");
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    cluster.kill(2);
    let client = cluster.client().await;
    for version in (2..=4).map(Version::new) {
        upload(&cluster, 0, &version);
        activated(&cluster, 1, &version);
        let mut callers = JoinSet::new();
        for key in keys(50) {
            let client = client.clone();
            callers.spawn(async move {
                for _ in 0..50 {
                    client.apply(&key, vec![b'i'; 4000]).await.unwrap();
                }
            });
        }
        callers.join_all().await;
    }
    says(&cluster, "plugin rollback vers", true, "done");
    // Only a snapshot gets the node past this version.
    obstruct(&cluster, 2, &Version::new(2).module(), "wasm.tmp");
    // At first it cannot store the snapshot's own version either.
    let obstacle = obstruct(&cluster, 2, &Version::new(3).module(), "wasm.tmp");
    // The gauge is sampled every few seconds, so a low value may be from before the writes.
    let mut low_since = Instant::now();
    wait_for("the logs to be truncated", WITHIN, || {
        let bytes = |place| Metrics::of(cluster.node(place)).sum("raftkv_raft_log_bytes", &[]);
        if bytes(0).max(bytes(1)) >= 17e6 {
            low_since = Instant::now();
        }
        (low_since.elapsed() > Duration::from_secs(5)).then_some(())
    });
    start_node3(&mut cluster);
    wait_for("a snapshot", WITHIN, || (snapshots_of_node3(&cluster) > 0.0).then_some(()));
    await_text(&cluster, 0, "/admin/plugin", &obstacle.with_extension("").display().to_string());
    fs::remove_dir(obstacle).unwrap();
    wait_for("the snapshot to be installed", WITHIN, || {
        let installed = [r#"kind="install""#, r#"result="ok""#];
        (Metrics::of(cluster.node(2)).sum("raftkv_snapshots_total", &installed) > 0.0).then_some(())
    });
    assert!(!cluster.node(2).stderr().contains("the replica is quarantined"));
    cluster.assert_replicas_identical().await;
    cluster.kill(0);
    let answer = Answer::read(&client.apply("key0", "i").await.unwrap());
    assert_eq!((answer.version, answer.count), (3, 151));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_store_a_module_steps_aside_and_passes_calls_on() {
    let (cluster, two) = (three_nodes(&Version::new(1), 1), Version::new(2));
    deploy(&cluster, &[0], "1");
    says(&cluster, "shard transfer-leader shard_0 node3", true, "");
    let obstacles = [two.module(), shop("2")].map(|it| obstruct(&cluster, 2, &it, "wasm.tmp"));
    let refused = send(&cluster, 2, &two.module());
    assert_eq!(refused.status, 503, "{}", refused.text());
    cluster.node(0).http().request("POST", "/admin/plugin?timeout=0", &two.module()).unwrap();
    let said = deploy(&cluster, &[2, 0], "2");
    assert!(said.contains("the module yet: node node3: cannot access"), "{said}");
    assert!(said.contains("not there yet: ") || !said.contains(": operation "), "{said}");
    await_text(&cluster, 2, "/ks/shop/openapi.json", "m2");

    let tried = activate(&cluster, 2, &two, &json!({"dry_run": true}));
    assert_eq!(tried.status, 200, "{}", tried.text());
    activated(&cluster, 2, &two);
    await_text(&cluster, 2, "/readyz?verbose", "waits for plugin vers 0.2.0: cannot access");
    for line in ["--no-direct call a i", "--no-direct call a q --query"] {
        let ran = cli::run(&cluster.node(2).endpoint(), line.split(' '));
        assert!(ran.code == 0 && ran.stdout.starts_with(b"2"), "{ran:?}");
    }
    says(&cluster, "keyspace create b --plugin vers", true, "");
    says(&cluster, "plugin rollback vers", true, "done");
    obstacles.iter().try_for_each(fs::remove_dir).unwrap();
    cluster.assert_replicas_identical().await;
}

/// The node fails as the leader of a canary, which is undone then. Another version follows.
async fn fail_during_a_canary(cluster: &Cluster, fail: impl Fn(), heal: impl Fn()) {
    let (two, three) = (Version::new(2), Version::new(3));
    let key = keys(20).into_iter().find(|key| shard_of(cluster, key) == "shard_0").unwrap();
    says(cluster, &format!("call {key} i"), true, "");
    says(cluster, "shard transfer-leader shard_0 node3", true, "");
    upload(cluster, 0, &two);
    let operation = watched(cluster, &two);
    fail();
    let began = Instant::now();
    says(cluster, &format!("--no-direct --timeout 60s call {key} t"), false, "trap");
    await_text(cluster, 0, &operation, "rolled_back");
    println!("undone: {:.1?}", began.elapsed());
    upload(cluster, 0, &three);
    says(cluster, "plugin activate vers 0.3.0", true, "node3 is down");
    says(cluster, "plugin rollback vers", true, "done");
    println!("all: {:.1?}", began.elapsed());
    heal();
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_paused_during_a_canary_holds_up_nothing() {
    let cluster = three_nodes(&Version::new(1), 2);
    let signal = |signal| cluster.node(2).signal(signal);
    fail_during_a_canary(&cluster, || signal(Signal::STOP), || signal(Signal::CONT)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_hangs_during_a_canary_holds_up_nothing() {
    let node = NodeOptions::new().shards(2).plugin_module(Version::new(1).module());
    let mut cluster = ClusterOptions::new().node(node).create();
    let disk = BadDisk::of(cluster.node_mut(2));
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    cluster.stop_balancer();
    fail_during_a_canary(&cluster, || disk.hang(), || disk.heal()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_is_repeated_if_its_only_copy_is_lost() {
    let (mut cluster, module) = (three_nodes(&Version::new(1), 1), Version::new(2).module());
    let obstacles = [0, 1].map(|place| obstruct(&cluster, place, &module, "wasm.tmp"));
    let admin = cluster.client().await.admin().timeout(WITHIN);
    let (sender, mut progress) = tokio::sync::watch::channel(());
    let admin = admin.on_progress(move |_| sender.send_replace(()));
    let uploading = tokio::spawn(async move { admin.upload(module).await });
    progress.changed().await.unwrap();
    cluster.kill(2);
    obstacles.iter().try_for_each(fs::remove_dir).unwrap();
    uploading.await.unwrap().unwrap();
    activated(&cluster, 0, &Version::new(2));
}

#[test]
fn a_deployment_goes_around_a_node_whose_disk_is_full() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    deploy(&cluster, &[2], "1");
    cluster.node_mut(2).stop();
    cluster.node_mut(2).add_env("RAFT_KV_STORAGE_DISK_RESERVE_BYTES", "1000000000000000000");
    cluster.node_mut(2).launch();
    wait_for("the node to listen", WITHIN, || cluster.node(2).is_listening().then_some(()));
    wait_for("it to count as down", WITHIN, || {
        let answer = send(&cluster, 2, &shop("1"));
        (answer.status == 503 && answer.text().contains("ask another node")).then_some(())
    });
    assert!(deploy(&cluster, &[2, 0], "2").contains("runs shop 0.2.0"));
    says(&cluster, "plugin rollback shop --keyspace shop", true, "done");
}
