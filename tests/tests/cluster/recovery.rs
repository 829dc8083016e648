//! `raft-kv recover`: the folders that survive a lost majority become a cluster again.

use std::{
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use raft_kv_client::{Change, RaftKVClient};
use raft_kv_proto::slot_of;
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, binary,
    cli::{self, Ran},
    files::{copy_folder, fingerprint, flip_byte},
    wait_for,
};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(60);
const POINTS: &str = "RAFTKV_FAILPOINTS";
/// Enough for several keys in every shard.
const KEYS: usize = 60;

fn keys(prefix: &str) -> Vec<String> {
    (0..KEYS).map(|n| format!("{prefix} {n}")).collect()
}

/// Puts each key with itself for its value.
async fn put_all(client: &RaftKVClient, keys: &[String]) {
    let puts = keys.iter().map(|key| client.put(key.clone(), key.clone()));
    for put in futures::future::join_all(puts).await {
        put.unwrap();
    }
}

async fn assert_found(client: &RaftKVClient, keys: &[String]) {
    assert!(!keys.is_empty());
    for key in keys {
        assert_eq!(
            client.get(key.clone()).await.unwrap().as_deref(),
            Some(key.as_bytes()),
            "{key}"
        );
    }
}

fn recover(folder: &Path, arguments: &[&str]) -> Ran {
    cli::offline("recover", folder, arguments)
}

#[track_caller]
fn report(folder: &Path, arguments: &[&str]) -> Value {
    let ran = recover(folder, &[arguments, &["--output", "json"]].concat());
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.json().remove(0)
}

#[track_caller]
fn assert_refused(folder: &Path, arguments: &[&str], words: &str) {
    let ran = recover(folder, arguments);
    assert!(ran.code == 2 && ran.stderr.contains(words), "{ran:?}");
}

fn shard<'a>(report: &'a Value, name: &str) -> &'a Value {
    let mut shards = report["shards"].as_array().unwrap().iter();
    shards.find(|shard| shard["shard"] == name).unwrap_or_else(|| panic!("{name}: {report}"))
}

fn kill_all(cluster: &mut Cluster) {
    for place in 0..cluster.size() {
        if cluster.node(place).is_running() {
            cluster.kill(place);
        }
    }
}

/// Starts survivors, and gives a client of the last one.
async fn start(cluster: &mut Cluster, survivors: &[usize]) -> RaftKVClient {
    survivors.iter().for_each(|place| cluster.restart(*place));
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    cluster.node(*survivors.last().unwrap()).client().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_survivor_of_three_keeps_its_whole_log_and_grows_into_a_cluster_again() {
    let node = NodeOptions::new().shards(2).config("[balancer]\nsettle-ms = 300\n");
    let mut cluster = ClusterOptions::new().node(node).start();
    let old_id = cluster.view().json()["cluster_id"].clone();
    // With node3 down, every write reaches the survivor's log. Its stored commit index lags behind
    // the last ones.
    cluster.kill(2);
    let client = cluster.client().await;
    put_all(&client, &keys("key")).await;
    let version = client.put("last", "last").await.unwrap();
    kill_all(&mut cluster);

    let folder = cluster.node(0).data_dir().to_owned();
    let before = fingerprint(&folder);
    let plan = report(&folder, &[]);
    assert_eq!(fingerprint(&folder), before, "a dry run changes nothing");
    assert_eq!((&plan["outcome"], &plan["complete"]), (&"dry_run".into(), &false.into()));
    assert_eq!(plan["lost_nodes"], serde_json::json!(["node2", "node3"]));
    for name in ["shard_0", "shard_1"] {
        assert_eq!(shard(&plan, name)["kept"], shard(&plan, name)["last"]);
        assert_eq!(shard(&plan, name)["risk"], "2 of its 3 voters are lost");
    }
    assert_eq!(report(&folder, &["--confirm"])["outcome"], "recovered");
    assert_eq!(report(&folder, &["--confirm"])["outcome"], "not_needed");
    assert_eq!(cli::offline("check", &folder, &[]).code, 0);

    let client = start(&mut cluster, &[0]).await;
    assert_ne!(cluster.view().json()["cluster_id"], old_id);
    assert_found(&client, &keys("key")).await;
    assert_found(&client, &["last".to_owned()]).await;
    let next = client.put("last", "last").await.unwrap();
    assert!(next.0 > version.0 + (1 << 50), "{next:?} is near {version:?}");
    assert_ne!(u64::from_str_radix(&cluster.status(0).await.shards[0].generation, 16), Ok(0));
    assert!(recover(&folder, &[]).stderr.contains("in use by a running node"));

    // The lost nodes are a majority of the old cluster, and stay in that one.
    cluster.restart(1);
    cluster.restart(2);
    for place in [1, 2] {
        wait_for("the lost node to be refused", WITHIN, || {
            let refusal = format!("node node{} belongs to cluster", place + 1);
            cluster.node(0).stderr().contains(&refusal).then_some(())
        });
    }
    assert_eq!(cluster.view().node_ids(), ["node1"]);
    for place in [1, 2] {
        cluster.kill(place);
        fs::remove_dir_all(cluster.node(place).data_dir()).unwrap();
        cluster.join_again(place, 0);
    }
    wait_for("three voters of every group", WITHIN, || {
        let view = cluster.view();
        let has_meta = |node| view.node(node).is_some_and(|node| node["meta"] == true);
        let is_whole = |name| view.replicas(name).is_some_and(|nodes| nodes.len() == 3);
        let are_whole = ["shard_0", "shard_1"].into_iter().all(is_whole);
        (are_whole && has_meta("node2") && has_meta("node3") && view.running().is_empty())
            .then_some(())
    });
    cluster.assert_replicas_identical().await;
    cluster.kill(0);
    assert_found(&cluster.client().await, &keys("key")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_survivors_of_five_each_bring_their_shards_and_the_longer_log_wins() {
    // The first shard is on node1 to node3, the second on node2 to node4, and so on.
    let mut cluster = ClusterOptions::new().nodes(5).node(NodeOptions::new().shards(5)).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    put_all(&client, &keys("early")).await;
    cluster.assert_replicas_identical().await;
    cluster.kill(0);
    let mut late = keys("late");
    late.retain(|key| slot_of(key.as_bytes(), 256) < 256 / 5);
    put_all(&client, &late).await;
    kill_all(&mut cluster);

    let [first, third, fourth] = [0, 2, 3].map(|place| cluster.node(place).data_dir().to_owned());
    let file = |folder: &Path| folder.with_extension("json").display().to_string();
    for folder in [&first, &third, &fourth] {
        assert_eq!(report(folder, &["--export", &file(folder)])["outcome"], "exported");
    }
    let both = format!("{},{}", file(&third), file(&first));
    let all = format!("{both},{}", file(&fourth));
    assert_eq!(report(&first, &["--survivors", &all, "--confirm"])["outcome"], "not_needed");
    assert_refused(&first, &["--confirm"], "no surviving replica");
    assert_refused(&first, &["--survivors", &file(&third)], "node1, is missing");
    assert_refused(&first, &["--survivors", &format!("{both},{}", file(&first))], "two files");
    assert_refused(&first, &["--survivors", "/dev/null"], "recover --export");

    let plan = report(&first, &["--survivors", &both]);
    assert_eq!(shard(&plan, "shard_0")["node"], "node3", "{plan}");
    assert!(shard(&plan, "shard_0")["risk"].is_null(), "two of its three voters survive: {plan}");
    assert_eq!(shard(&plan, "shard_3")["node"], "node1", "{plan}");
    assert_eq!(shard(&plan, "shard_3")["risk"], "2 of its 3 voters are lost");
    let confirm = ["--survivors", &both, "--confirm"];
    let done = [&first, &third].map(|folder| report(folder, &confirm));
    assert!(done[0]["cluster_id"].is_string() && done[0]["cluster_id"] == done[1]["cluster_id"]);
    assert_eq!(report(&third, &confirm)["outcome"], "already_recovered");
    assert_refused(&third, &["--survivors", &all], "this folder belongs to cluster");

    let client = start(&mut cluster, &[0, 2]).await;
    assert_found(&client, &keys("early")).await;
    assert_found(&client, &late).await;
    put_all(&client, &keys("after")).await;
    cluster.assert_every_slot_is_owned_once().await;
    // The replica that node1 lost to node3 comes back as a new one.
    let added = cli::run(&cluster.node(0).endpoint(), ["shard", "add-replica", "shard_0", "node1"]);
    assert_eq!(added.code, 0, "{}", added.stderr);
    cluster.assert_replicas_identical().await;

    // As if the node had run after its export.
    let inventory = fs::read_to_string(file(&fourth)).unwrap();
    fs::write(file(&fourth), inventory.replacen("\"applied\": ", "\"applied\": 1", 1)).unwrap();
    assert_refused(&fourth, &["--survivors", &file(&fourth)], "has changed since");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_without_meta_recovers_its_shards_and_names_the_slots_that_are_lost() {
    // Node4 has no replica of meta or of the first shard.
    let mut cluster = ClusterOptions::new().nodes(4).start();
    cluster.stop_balancer();
    put_all(&cluster.client().await, &keys("key")).await;
    cluster.assert_replicas_identical().await;
    kill_all(&mut cluster);

    let folder = cluster.node(3).data_dir().to_owned();
    let text = recover(&folder, &[]).text();
    assert!(text.contains("shard_0 (slots 0..64): no surviving replica"), "{text}");
    assert!(text.contains("Add --confirm --force"), "{text}");
    assert_refused(&folder, &["--confirm"], "--force");
    report(&folder, &["--confirm", "--force"]);

    let client = start(&mut cluster, &[3]).await;
    let (lost, kept): (Vec<String>, Vec<String>) =
        keys("key").into_iter().partition(|key| slot_of(key.as_bytes(), 256) < 64);
    assert_found(&client, &kept).await;
    assert!(client.get(lost[0].clone()).await.is_err(), "a lost key must not look deleted");
    let created = cli::run(&cluster.node(3).endpoint(), ["shard", "create", "shard_0"]);
    assert_eq!(created.code, 0, "{}", created.stderr);
    put_all(&client, &lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_that_was_under_way_is_dropped_and_both_shards_serve() {
    let node = NodeOptions::new().shards(2).env(POINTS, "merge-frozen=sleep(60000)");
    let mut cluster = ClusterOptions::new().nodes(2).node(node).start();
    cluster.stop_balancer();
    put_all(&cluster.client().await, &keys("key")).await;
    let merge = ["shard", "merge", "--sources", "shard_0", "--target", "shard_1"];
    let mut merging = Command::new(binary("raft-kv-client"));
    merging.args(["--endpoints", &cluster.node(0).endpoint()]).args(merge);
    let mut merging = merging.stderr(Stdio::null()).spawn().unwrap();
    wait_for("the source to be frozen", WITHIN, || {
        let waits = |place| cluster.node(place).stderr().contains("waiting at the point");
        (waits(0) || waits(1)).then_some(())
    });
    kill_all(&mut cluster);
    merging.kill().unwrap();
    merging.wait().unwrap();

    let done = report(cluster.node(1).data_dir(), &["--confirm"]);
    assert!(done["dropped_operations"][0].as_str().unwrap().contains("merge"), "{done}");
    let client = start(&mut cluster, &[1]).await;
    assert_found(&client, &keys("key")).await;
    put_all(&client, &keys("after")).await;
    let (sources, target) = (vec!["shard_0".to_owned()], "shard_1".to_owned());
    cluster.kill(1);
    cluster.node_mut(1).remove_env(POINTS);
    let client = start(&mut cluster, &[1]).await;
    client.admin().change(Change::MergeShards { sources, target }).await.unwrap();
    assert_found(&client, &keys("after")).await;
}

/// Two nodes that were killed after all keys were put.
async fn survivor_of_two() -> Cluster {
    let mut cluster = ClusterOptions::new().nodes(2).node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    put_all(&cluster.client().await, &keys("key")).await;
    kill_all(&mut cluster);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_at_any_step_leaves_a_folder_that_the_same_command_or_a_start_completes() {
    let cluster = survivor_of_two().await;
    let text = recover(cluster.node(0).data_dir(), &[]).text();
    assert!(text.contains("Nothing acknowledged can be missing."), "one voter of two: {text}");
    // The point, whether `state` is on another disk, and whether the command is repeated.
    let cases = [
        ("replayed", false, true),
        ("prepared", true, true),
        ("decided", false, false),
        ("decided", true, true),
        ("set-aside", false, true),
        ("set-aside", true, false),
        ("arrived", false, false),
    ];
    for (point, is_linked, is_repeated) in cases {
        let mut node = NodeOptions::new().create();
        let folder = node.data_dir().to_owned();
        copy_folder(cluster.node(0).data_dir(), &folder);
        if is_linked {
            fs::rename(folder.join("state"), node.folder().join("disk")).unwrap();
            symlink(node.folder().join("disk"), folder.join("state")).unwrap();
        }
        let mut crashing = Command::new(binary("raft-kv"));
        crashing.args(["recover", "--confirm", "--data-dir"]).arg(&folder);
        let crashed = crashing.env(POINTS, format!("recover-{point}=abort")).output().unwrap();
        assert_eq!(crashed.status.code(), None, "{point}: {crashed:?}");
        assert_eq!(cli::offline("check", &folder, &[]).code, 0, "{point}");
        if is_repeated {
            report(&folder, &["--confirm"]);
        }
        node.restart();
        assert_found(&node.client().await, &keys("key")).await;
        assert_eq!(folder.join("state").is_symlink(), is_linked);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_that_is_only_in_the_survivors_log_is_carried_out() {
    let mut cluster = ClusterOptions::new().nodes(2).node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    put_all(&client, &keys("key")).await;
    cluster.node_mut(0).stop();
    let (folder, old) =
        (cluster.node(0).data_dir().to_owned(), cluster.node(0).folder().join("old"));
    copy_folder(&folder.join("state"), &old);
    cluster.node_mut(0).restart();
    let new_shards = vec!["shard_0".to_owned(), "half".to_owned()];
    let split = Change::SplitShard { shard: "shard_0".to_owned(), new_shards };
    client.admin().change(split).await.unwrap();
    kill_all(&mut cluster);
    // As if its applier had fallen behind.
    fs::remove_dir_all(folder.join("state")).unwrap();
    fs::rename(old, folder.join("state")).unwrap();

    let done = report(&folder, &["--confirm"]);
    assert_eq!(shard(&done, "half")["slots"], "128..256", "{done}");
    assert_found(&start(&mut cluster, &[0]).await, &keys("key")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_cannot_be_read_is_given_up_only_by_force() {
    let cluster = survivor_of_two().await;
    let folder = cluster.node(0).data_dir();
    flip_byte(&folder.join("raft/WITNESS"), 0);
    let plan = report(folder, &[]);
    assert!(shard(&plan, "shard_0")["risk"].as_str().unwrap().contains("WITNESS"), "{plan}");
    assert_refused(folder, &["--confirm"], "--force");
    assert_eq!(report(folder, &["--confirm", "--force"])["complete"], false);

    let folder = cluster.node(1).data_dir();
    fs::remove_dir_all(folder.join("state")).unwrap();
    assert_refused(folder, &[], "node node2 is no survivor");
    assert_refused(&folder.join("raft"), &[], "holds no data of a cluster's node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_is_undone_with_what_it_set_aside() {
    let mut cluster = survivor_of_two().await;
    let folder = cluster.node(0).data_dir().to_owned();
    let done = report(&folder, &["--confirm"]);
    start(&mut cluster, &[0]).await.put("key 0", "after the recovery").await.unwrap();
    cluster.kill(0);
    let aside = Path::new(done["set_aside"].as_str().unwrap());
    for name in ["state", "raft", "identity.json", "cluster.state"] {
        fs::rename(folder.join(name), cluster.node(0).folder().join(name)).unwrap();
        fs::rename(aside.join(name), folder.join(name)).unwrap();
    }
    assert_found(&start(&mut cluster, &[0, 1]).await, &keys("key")).await;
    assert_eq!(cluster.view().json()["cluster_id"], done["old_cluster_id"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_goes_on_above_a_recovery_that_came_after_its_backup() {
    let mut cluster = ClusterOptions::new().nodes(2).node(NodeOptions::new().shards(1)).start();
    let (folder, options) = (tempfile::tempdir().unwrap(), raft_kv_backup::Options::new());
    let client = cluster.client().await;
    client.put("key", "backed up").await.unwrap();
    raft_kv_backup::create(&client, folder.path(), None, &options).await.unwrap();
    kill_all(&mut cluster);
    assert_eq!(report(cluster.node(0).data_dir(), &["--confirm"])["outcome"], "recovered");
    let lost = start(&mut cluster, &[0]).await.put("key", "recovered").await.unwrap();

    let new = NodeOptions::new().start();
    let client = new.client().await;
    raft_kv_backup::restore(&client, folder.path(), &options).await.unwrap();
    assert!(client.put("key", "restored").await.unwrap().0 > lost.0);
}
