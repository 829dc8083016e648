//! Clusters of this build and the previous release. `make upgrade-test` runs these tests; they take the
//! folder of that release's programs from `RAFTKV_TEST_PREVIOUS`.

mod users;

use std::{env, fs, os::unix::fs::symlink, path::PathBuf, process::Command, sync::LazyLock};

use raft_kv_client::{Change, Error, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, Load, Metrics, NodeOptions, binary, eventually, wait_for, workspace,
};
use tempfile::TempDir;

use super::{
    HOLD, SETTLE, WITHIN, cluster_command, format_of,
    keyspaces::{self, Shipped},
    messages,
    recorded::run,
    restart, strict_load, wait_for_level, wait_for_reason,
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

/// A release's version, its feature level, and the format that it gives a new data folder.
struct Facts {
    version: String,
    level: u32,
    format: u64,
}

impl Facts {
    fn of(release: Release) -> Self {
        let installed = Installed::new(release);
        let printed = Command::new(installed.path()).arg("--version").output().unwrap().stdout;
        let node = NodeOptions::new().default_plugin().program(installed.path()).start();
        let version = node.status()["version"].as_str().unwrap().to_owned();
        // A node adds build metadata, such as `+dev`.
        let printed = String::from_utf8(printed).unwrap();
        assert!(version.starts_with(printed.split_whitespace().nth(1).unwrap()), "{printed}");
        Facts {
            version,
            level: node.status()["feature_level"].as_u64().unwrap_or(1) as u32,
            format: format_of(&node),
        }
    }
}

static PREVIOUS: LazyLock<Facts> = LazyLock::new(|| Facts::of(Release::Previous));
static THIS: LazyLock<Facts> = LazyLock::new(|| Facts::of(Release::This));

fn adds_a_level() -> bool {
    PREVIOUS.level < THIS.level
}

fn previous_has_keyspaces() -> bool {
    PREVIOUS.level >= 3
}

/// Waits until `node list` on every node shows these releases' versions.
fn wait_for_versions(cluster: &Cluster, releases: &[Release]) {
    for asked in 0..cluster.size() {
        wait_for(format!("{} to list {releases:?}", id(asked)), WITHIN, || {
            let list = run(cluster.node(asked), "--no-direct node list");
            let is_listed = |(place, release): (usize, &Release)| {
                let facts = if *release == Release::This { &THIS } else { &PREVIOUS };
                let row = list.lines().find(|row| row.starts_with(&id(place)));
                row.is_some_and(|row| row.split_whitespace().any(|cell| cell == facts.version))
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
    admin.change(Change::RemoveReplica { shard: shard(), node: next() }).await.unwrap();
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
        assert_eq!(format_of(cluster.node(place)), PREVIOUS.format);
        println!("{} runs {to:?}; {:?}", id(place), load.tally());
        if adds_a_level() && (to, place) == (Release::This, 0) {
            wait_for_reason(cluster.node(0), "node node2 runs an older release");
            let refused = cluster_command(cluster.node(0), "raise-level");
            assert!(refused.stderr.contains("node node3 runs an older release"), "{refused:?}");
        }
        match to {
            _ if PREVIOUS.level >= 4 => messages::assert_relayed(cluster.node(place)),
            Release::This => messages::assert_refused(cluster.node(place)),
            Release::Previous => messages::assert_no_grant(cluster.node(place)),
        }
        if to == Release::This && !previous_has_keyspaces() {
            keyspaces::assert_refused(cluster.node(place));
        }
    }
}

/// Checks that the previous release can neither open a folder of the raised cluster nor join it.
fn assert_no_way_back(cluster: &mut Cluster, installed: &Installed) {
    installed.switch_to(Release::Previous);
    cluster.node_mut(2).stop();
    cluster.restart(2);
    assert_eq!(cluster.node_mut(2).wait_until_ended(WITHIN).code(), Some(2));
    let refusal = format!("has format {}, this program knows 9", THIS.format);
    assert!(cluster.node(2).stderr().contains(&refusal));
    let at = cluster.node(0).address().to_string();
    let options = NodeOptions::new().program(installed.path());
    let mut old = options.arg("--node-id").arg("node4").arg("--join").arg(at).create();
    old.launch();
    assert_eq!(old.wait_until_ended(WITHIN).code(), Some(2));
    let refusal = format!("node4 supports feature level {} at most", PREVIOUS.level);
    assert!(old.stderr().contains(&refusal), "{}", old.stderr());
    installed.switch_to(Release::This);
    restart(cluster, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release: make upgrade-test"]
async fn a_cluster_rolls_forward_back_and_forward_under_load_and_is_raised() {
    let installed = Installed::new(Release::Previous);
    let level = PREVIOUS.level;
    let held = NodeOptions::new().default_plugin().env(HOLD, level.to_string()).env(SETTLE, "0s");
    let mut cluster = ClusterOptions::new().node(held.program(installed.path())).start();
    cluster.stop_balancer();
    let mut shipped = Vec::new();
    if previous_has_keyspaces() {
        shipped.push(Shipped::create(cluster.node(0), "old"));
        shipped[0].write_and_check(cluster.node(0));
    }
    if level >= 4 {
        messages::create_mail(cluster.node(0));
    }
    let mut load = strict_load(&cluster).await;
    load.wait_for_acknowledged(300).await;
    for release in [Release::This, Release::Previous, Release::This] {
        roll(&mut cluster, &load, &installed, &mut shipped, release).await;
    }
    // The variable holds a level until the cluster has left it.
    let held = if adds_a_level() { "" } else { ", held" };
    assert_eq!(
        cluster_command(cluster.node(1), "raise-level").text(),
        format!("feature level {}{held}\n", THIS.level)
    );
    (0..3).for_each(|place| wait_for_level(cluster.node(place), THIS.level));
    let client = cluster.client().await;
    exercise(&cluster, &client, &mut shipped, 0).await;

    if adds_a_level() {
        assert_no_way_back(&mut cluster, &installed);
    }
    // A new node has to fetch the previous release's module of the key-value store.
    let node = id(cluster.join(0));
    cluster.wait_until_ready();
    client.admin().change(Change::AddReplica { shard: "shard_0".into(), node }).await.unwrap();

    keyspaces::create(cluster.node(0), "load/counter");
    load.wait_for_acknowledged(300).await;
    keyspaces::check(cluster.node(2), "load/counter");
    let target = if previous_has_keyspaces() { "old-ledger" } else { "jobs" };
    messages::assert_delivered(cluster.node(1), target);
    load.stop().await;
    println!("{:?}", load.tally());
    load.check(&client).await;
    cluster.assert_replicas_identical().await;
    assert_guard_is_quiet(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release: make upgrade-test"]
async fn founders_of_both_releases_make_a_cluster_of_the_older_level_that_both_can_join() {
    // The first node bootstraps the cluster.
    for old in [0, 2] {
        let installed = Installed::new(Release::This);
        let mut options = NodeOptions::new().default_plugin().program(installed.path());
        if !previous_has_keyspaces() {
            // This build does not embed the default module of such a release.
            options = options.plugin(workspace().join("plugins/dist/kv-0.4.0.wasm"));
        }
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
            assert_eq!(format_of(cluster.node(place)), PREVIOUS.format);
        }
        let mut releases = [Release::This; 5];
        (releases[old], releases[3]) = (Release::Previous, Release::Previous);
        wait_for_versions(&cluster, &releases);
        if adds_a_level() {
            wait_for_reason(cluster.node(4), "node node4 runs an older release");
        }
        let mut load = strict_load(&cluster).await;
        load.wait_for_acknowledged(300).await;
        load.stop().await;
        cluster.assert_replicas_identical().await;
        assert_guard_is_quiet(&cluster);
    }
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn no_cluster_is_founded_on_a_declaration_that_one_founder_ignores() {
    if PREVIOUS.level >= 4 {
        return;
    }
    let installed = Installed::new(Release::This);
    let options = NodeOptions::new().plugin_module(messages::declaring());
    let mut cluster =
        ClusterOptions::new().nodes(2).node(options.program(installed.path())).create();
    cluster.launch(0);
    wait_for("the node", WITHIN, || cluster.node(0).is_listening().then_some(()));
    installed.switch_to(Release::Previous);
    cluster.launch(1);
    assert_eq!(cluster.node_mut(0).wait_until_ended(WITHIN).code(), Some(2));
    assert!(cluster.node(0).stderr().contains("run this release on all initial nodes"));
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn http_sessions_are_offered_only_while_all_members_take_them() {
    let installed = Installed::new(Release::Previous);
    let level = PREVIOUS.level.to_string();
    let node = NodeOptions::new().default_plugin().env(HOLD, level).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    let write = |cluster: &Cluster| cluster.request(0, "PUT", "/kv/a?once=1.1.1", "a").status;
    let previous_takes_them = write(&cluster) != 400;
    for (place, release, is_offered) in [
        (0, Release::This, previous_takes_them),
        (1, Release::This, previous_takes_them),
        (2, Release::This, true),
        (1, Release::Previous, previous_takes_them),
    ] {
        installed.switch_to(release);
        cluster.kill(place);
        restart(&mut cluster, place);
        wait_for("a write in a session", WITHIN, || (write(&cluster) == 200).then_some(()));
        wait_for(format!("the offer to be {is_offered}"), WITHIN, || {
            let answer = cluster.request(0, "GET", "/healthz", "");
            (answer.header("raftkv-sessions").is_some() == is_offered).then_some(())
        });
    }
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn a_node_that_cannot_compare_its_files_gives_no_difference() {
    if PREVIOUS.level >= 5 {
        return;
    }
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().shards(1).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    installed.switch_to(Release::This);
    let file = cluster.node(1).data_dir().join("conf.d/endpoints.toml");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(file, "[endpoints.api]\nurl = 'https://api.invalid'").unwrap();
    for place in [0, 1] {
        cluster.kill(place);
        restart(&mut cluster, place);
    }
    cluster.wait_for_connections();
    wait_for("only the difference between the new nodes", WITHIN, || {
        let view = cluster.request(0, "GET", "/admin/cluster", "").json();
        let messages = view["faults"].as_array()?.iter().map(|fault| &fault["message"]);
        messages.eq(&["endpoints.api is on node2, but not on node1"]).then_some(())
    });
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn nodes_that_cannot_confirm_a_revoked_grant_are_named_and_users_wait_for_their_level() {
    if PREVIOUS.level != 4 {
        return;
    }
    let installed = Installed::new(Release::Previous);
    let node = NodeOptions::new().default_plugin().shards(1).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    installed.switch_to(Release::This);
    cluster.kill(0);
    restart(&mut cluster, 0);
    cluster.wait_for_connections();
    let grant = "/admin/keyspace/default/grants/endpoint/pay";
    assert_eq!(cluster.request(0, "PUT", grant, "").status, 200);
    let answer = cluster.request(0, "DELETE", grant, "").json();
    assert_eq!(answer["confirmation"]["confirmed"][0], "node1", "{answer}");
    for place in [0, 1] {
        assert_eq!(answer["confirmation"]["unconfirmed"][place]["is_older_release"], true);
    }
    let refusal = cluster.request(0, "POST", "/admin/user/shop", "{}").error().1;
    assert!(refusal.contains("requires feature level 5"), "{refusal}");
    assert_eq!(cluster.request(0, "GET", "/admin/auth/users", "").json()["may_be_stale"], false);
}

#[test]
#[ignore = "needs the previous release: make upgrade-test"]
fn zones_outlive_a_rollback_and_reach_a_node_after_its_upgrade() {
    let installed = Installed::new(Release::This);
    let node = NodeOptions::new().default_plugin().env(HOLD, PREVIOUS.level.to_string());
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
fn a_backup_says_whether_it_is_one_moment_while_the_nodes_are_upgraded() {
    let (installed, folder) = (Installed::new(Release::Previous), tempfile::tempdir().unwrap());
    let node = NodeOptions::new().default_plugin().shards(4).program(installed.path());
    let mut cluster = ClusterOptions::new().node(node).start();
    installed.switch_to(Release::This);
    let path = |number: usize| folder.path().join(number.to_string());
    let back_up = |cluster: &Cluster, number| {
        run(cluster.node(0), &format!("backup create {}", path(number).display()))
    };
    let while_mixed =
        if PREVIOUS.level >= 4 { "one for all shards" } else { "runs an older release" };
    for place in 0..3 {
        let text = back_up(&cluster, place);
        assert!(text.contains(while_mixed), "{text}");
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
