//! Clusters of this build and the previous release. `make upgrade-test` runs these tests; they take the
//! folder of that release's programs from `RAFTKV_TEST_PREVIOUS`.

mod users;

use std::{env, fs, os::unix::fs::symlink, path::PathBuf, process::Command, sync::LazyLock};

use raft_kv_client::{Change, Error, RaftKVClient, Removal};
use raft_kv_tests::{
    Cluster, ClusterOptions, Load, Metrics, NodeOptions, binary, eventually,
    files::files_with_suffix, wait_for,
};
use tempfile::TempDir;

use super::{
    HOLD, WITHIN, assert_at_level, format_of,
    keyspaces::{self, Shipped},
    messages,
    recorded::run,
    restart, strict_load,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Previous,
    This,
}

/// The program that nodes are started from: a link to one of the releases.
struct Installed(TempDir);

impl Installed {
    fn new(release: Release) -> Self {
        let installed = Installed(tempfile::tempdir().unwrap());
        installed.switch_to(release);
        installed
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("raft-kv")
    }

    fn switch_to(&self, release: Release) {
        let previous = env::var_os("RAFTKV_TEST_PREVIOUS").expect("RAFTKV_TEST_PREVIOUS is set");
        let program = match release {
            Release::Previous => PathBuf::from(previous).join("raft-kv"),
            Release::This => binary("raft-kv"),
        };
        // There is none at first.
        let _ = fs::remove_file(self.path());
        symlink(program.canonicalize().unwrap(), self.path()).unwrap();
    }
}

/// The version that a release's node reports.
fn version_of(release: Release) -> String {
    let installed = Installed::new(release);
    let printed = Command::new(installed.path()).arg("--version").output().unwrap().stdout;
    let node = NodeOptions::new().default_plugin().program(installed.path()).start();
    let version = node.status()["version"].as_str().unwrap().to_owned();
    // A node adds build metadata, such as `+dev`.
    let printed = String::from_utf8(printed).unwrap();
    assert!(version.starts_with(printed.split_whitespace().nth(1).unwrap()), "{printed}");
    version
}

static PREVIOUS: LazyLock<String> = LazyLock::new(|| version_of(Release::Previous));
static THIS: LazyLock<String> = LazyLock::new(|| version_of(Release::This));

/// Waits until `node list` on every node shows these releases' versions.
fn wait_for_versions(cluster: &Cluster, releases: &[Release]) {
    for asked in 0..cluster.size() {
        wait_for(format!("{} to list {releases:?}", id(asked)), WITHIN, || {
            let list = run(cluster.node(asked), "--no-direct node list");
            let is_listed = |(place, release): (usize, &Release)| {
                let version = if *release == Release::This { &THIS } else { &PREVIOUS };
                let row = list.lines().find(|row| row.starts_with(&id(place)));
                row.is_some_and(|row| row.split_whitespace().any(|cell| cell == version.as_str()))
            };
            releases.iter().enumerate().all(is_listed).then_some(())
        });
    }
}

fn id(place: usize) -> String {
    format!("node{}", place + 1)
}

/// Has a node lead meta, a shard and the keyspaces, and drive operations that send snapshots to and from it.
async fn exercise(cluster: &Cluster, client: &RaftKVClient, shipped: &mut [Shipped], place: usize) {
    let admin = client.admin();
    let keyspaces = Vec::from_iter(shipped.iter().flat_map(Shipped::shards));
    for shard in ["meta", "shard_0"].into_iter().chain(keyspaces.iter().map(String::as_str)) {
        // A restarted node is connected before its first sign of life arrives, and only this refusal shows that.
        eventually("the leader to hear the node", WITHIN, async || {
            match admin.transfer_leader(shard, &id(place)).await {
                Err(Error::Conflict { message }) if message.ends_with("does not answer") => None,
                transferred => Some(transferred.unwrap()),
            }
        })
        .await;
    }
    shipped.iter_mut().for_each(|shipped| shipped.write_and_check(cluster.node(place)));
    let (shard, next) = (|| "shard_0".to_owned(), || id((place + 1) % 3));
    admin.change(Change::Remove(Removal::replica(shard(), next()).replicas(2))).await.unwrap();
    admin.change(Change::AddReplica { shard: shard(), node: next() }).await.unwrap();
    for (target, body) in [
        ("/admin/shard/shard_1/split", r#"{"new_shards": ["shard_1", "half"]}"#),
        ("/admin/shard/merge", r#"{"sources": ["shard_1", "half"], "target": "shard_1"}"#),
    ] {
        let answer = cluster.request(place, "POST", target, body);
        assert_eq!(answer.status, 200, "{target}: {}", answer.text());
    }
    cluster.agreed_view();
}

/// Checks that the consistency check has taken no replica out of service.
fn assert_guard_is_quiet(cluster: &Cluster) {
    for place in 0..3 {
        let metrics = Metrics::of(cluster.node(place));
        for metric in ["raftkv_replicas_fenced_total", "raftkv_replicas_quarantined"] {
            assert_eq!(metrics.sum(metric, &[]), 0.0, "{metric} of {}", id(place));
        }
    }
    let view = cluster.view();
    let operations = view.json()["operations"].as_array().unwrap();
    assert!(operations.iter().all(|operation| operation["kind"] != "rebuild"), "{operations:?}");
}

/// Restarts one node after the other as a release. Each release leads in each mixed cluster.
async fn roll(
    cluster: &mut Cluster,
    load: &Load,
    installed: &Installed,
    shipped: &mut Vec<Shipped>,
    to: Release,
) {
    let mut releases = [if to == Release::This { Release::Previous } else { Release::This }; 3];
    installed.switch_to(to);
    let client = cluster.client().await;
    for place in 0..3 {
        cluster.node_mut(place).stop();
        load.wait_for_acknowledged(100).await;
        restart(cluster, place);
        releases[place] = to;
        wait_for_versions(cluster, &releases);
        exercise(cluster, &client, shipped, place).await;
        if shipped.len() == 1 {
            // The previous release has to fetch this one's modules, and to run them after the way back.
            shipped.push(Shipped::create(cluster.node(place), "new"));
        }
        exercise(cluster, &client, shipped, (place + 1) % 3).await;
        load.wait_for_acknowledged(300).await;
        assert_guard_is_quiet(cluster);
        assert_at_level(cluster.node(place), 5);
        println!("{} runs {to:?}; {:?}", id(place), load.tally());
        messages::assert_relayed(cluster.node(place));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release: make upgrade-test"]
async fn a_cluster_rolls_forward_back_and_forward_under_load() {
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().env(HOLD, "5").program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let mut shipped = vec![Shipped::create(cluster.node(0), "old")];
    shipped[0].write_and_check(cluster.node(0));
    messages::create_mail(cluster.node(0));
    let mut load = strict_load(&cluster).await;
    load.wait_for_acknowledged(300).await;
    for release in [Release::This, Release::Previous, Release::This] {
        roll(&mut cluster, &load, &installed, &mut shipped, release).await;
    }
    let client = cluster.client().await;
    // A new node has to fetch the previous release's module of the key-value store.
    let node = id(cluster.join(0));
    cluster.wait_until_ready();
    client.admin().change(Change::AddReplica { shard: "shard_0".into(), node }).await.unwrap();

    run(cluster.node(0), "cluster raise-level");
    assert_eq!(format_of(cluster.node(3)), 14);
    keyspaces::create(cluster.node(0), "load/counter");
    load.wait_for_acknowledged(300).await;
    keyspaces::check(cluster.node(2), "load/counter");
    messages::assert_delivered(cluster.node(1), "old-ledger");
    load.stop().await;
    println!("{:?}", load.tally());
    load.check(&client).await;
    cluster.assert_replicas_identical().await;
    assert_guard_is_quiet(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release: make upgrade-test"]
async fn founders_of_both_releases_make_a_cluster_that_both_can_join() {
    // The releases ship different versions of kv, and founders have to name one module.
    let record = super::unpack("level-5.tar.xz");
    let kv = files_with_suffix(&record.path().join("data-backup/default"), "wasm").remove(0);
    // The first node bootstraps the cluster.
    for old in [0, 2] {
        let installed = Installed::new(Release::This);
        let options = NodeOptions::new().plugin_module(fs::read(&kv).unwrap());
        let options = options.program(installed.path());
        let mut cluster = ClusterOptions::new().node(options).create();
        for place in 0..3 {
            installed.switch_to(if place == old { Release::Previous } else { Release::This });
            cluster.launch(place);
            wait_for("the node", WITHIN, || cluster.node(place).is_listening().then_some(()));
        }
        cluster.wait_until_ready();
        for (release, by) in [(Release::Previous, 1), (Release::This, old)] {
            installed.switch_to(release);
            let place = cluster.join(by);
            cluster.wait_until_ready();
            assert_at_level(cluster.node(place), 5);
        }
        let mut releases = [Release::This; 5];
        (releases[old], releases[3]) = (Release::Previous, Release::Previous);
        wait_for_versions(&cluster, &releases);
        let mut load = strict_load(&cluster).await;
        load.wait_for_acknowledged(300).await;
        load.stop().await;
        cluster.assert_replicas_identical().await;
        assert_guard_is_quiet(&cluster);
    }
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn a_node_that_is_upgraded_before_the_raise_is_refused_and_can_go_back() {
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().env(HOLD, "4").program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    run(cluster.node(0), "put key value");
    cluster.node_mut(2).stop();
    installed.switch_to(Release::This);
    cluster.restart(2);
    wait_for("the refusal", WITHIN, || cluster.node(2).stderr().find("cluster raise-level"));
    assert!(!cluster.node(2).is_ready());
    run(cluster.node(0), "put key changed");

    cluster.node_mut(2).stop();
    installed.switch_to(Release::Previous);
    restart(&mut cluster, 2);
    assert_eq!(run(cluster.node(2), "--no-direct get key"), "changed\n");
    (0..3).for_each(|place| assert_eq!(format_of(cluster.node(place)), 12, "{}", id(place)));
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn the_last_release_follows_a_rise_beside_a_node_that_has_never_started() {
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().env(HOLD, "4").program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    run(cluster.node(0), "node add absent 127.0.0.1:1");
    (0..3).for_each(|place| cluster.node_mut(place).stop());
    installed.switch_to(Release::This);
    (0..2).for_each(|place| cluster.restart(place));
    wait_for("the rise", WITHIN, || cluster.node(0).is_ready().then_some(()));
    run(cluster.node(0), "put key value");

    for release in [Release::Previous, Release::This] {
        installed.switch_to(release);
        restart(&mut cluster, 2);
        assert_eq!(run(cluster.node(2), "--no-direct get key"), "value\n");
        cluster.node_mut(2).stop();
    }
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn both_releases_offer_http_sessions_in_a_mixed_cluster() {
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    installed.switch_to(Release::This);
    cluster.kill(0);
    restart(&mut cluster, 0);
    for place in 0..3 {
        wait_for(format!("a write in a session at {}", id(place)), WITHIN, || {
            let answer = cluster.request(place, "PUT", "/kv/a?once=1.1.1", "a");
            let offer = cluster.request(place, "GET", "/healthz", "");
            (answer.status == 200 && offer.header("raftkv-sessions").is_some()).then_some(())
        });
    }
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn zones_outlive_a_rollback_and_reach_a_node_after_its_upgrade() {
    let installed = Installed::new(Release::This);
    let node = NodeOptions::new().default_plugin().env(HOLD, "5");
    let mut cluster = ClusterOptions::new().node(node.program(installed.path())).create();
    // The bootstrap lists these members against the order of their ids.
    for (place, zone) in ["c", "b", "a"].into_iter().enumerate() {
        cluster.node_mut(place).add_env("RAFT_KV_ZONE", zone);
    }
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    run(cluster.node(0), "keyspace leader-zone default a");
    run(cluster.node(0), "put key value");
    let switch = |cluster: &mut Cluster, release, places: &[usize]| {
        installed.switch_to(release);
        for place in places {
            cluster.node_mut(*place).stop();
            restart(cluster, *place);
            assert_eq!(run(cluster.node(*place), "get key").trim(), "value");
        }
    };
    switch(&mut cluster, Release::Previous, &[0]);
    run(cluster.node(1), "--no-direct keyspace leader-zone default c");
    switch(&mut cluster, Release::Previous, &[1, 2]);
    switch(&mut cluster, Release::This, &[1, 0]);
    assert!(run(cluster.node(0), "--no-direct keyspace leader-zone default").contains("zone c"));
    assert_eq!(cluster.view().node("node3").unwrap()["zone"], "a");
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn a_backup_is_one_moment_while_the_nodes_are_upgraded() {
    let (installed, folder) = (Installed::new(Release::Previous), tempfile::tempdir().unwrap());
    let node = NodeOptions::new().default_plugin().shards(4).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    installed.switch_to(Release::This);
    let path = |number: usize| folder.path().join(number.to_string());
    let back_up = |cluster: &Cluster, number| {
        run(cluster.node(0), &format!("backup create {}", path(number).display()))
    };
    for place in 0..3 {
        let text = back_up(&cluster, place);
        assert!(text.contains("one for all shards"), "{text}");
        cluster.node_mut(place).stop();
        restart(&mut cluster, place);
    }
    assert!(back_up(&cluster, 3).contains("one for all shards"));
    let previous = PathBuf::from(env::var_os("RAFTKV_TEST_PREVIOUS").unwrap());
    let verified = Command::new(previous.join("raft-kv-client"))
        .args(["backup", "verify"])
        .arg(path(3))
        .output()
        .unwrap();
    assert!(verified.status.success(), "{verified:?}");
}
