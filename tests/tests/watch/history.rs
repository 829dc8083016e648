//! Where a watcher's events come from, and when they are lost.

use std::time::Duration;

use raft_kv_proto::{
    message,
    v1::{WatchRequest, WatchResponse},
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, generator, grpc};
use rand::RngExt;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

struct Watch {
    stream: Streaming<WatchResponse>,
    token: String,
}

impl Watch {
    async fn open(node: &Node, prefix: &'static str, token: &str) -> Self {
        let request =
            message!(WatchRequest { key: prefix.into(), prefix: true, token: token.into() });
        let mut stream = grpc::kv(node.channel().await).watch(request).await.unwrap().into_inner();
        let token = stream.message().await.unwrap().unwrap().token;
        Watch { stream, token }
    }

    /// The versions of at least `count` further events, sorted by key alone.
    async fn take(&mut self, count: usize) -> Result<Vec<(String, u64)>, Status> {
        let taking = async {
            let mut seen = Vec::new();
            while seen.len() < count {
                let batch = self.stream.message().await?.unwrap();
                self.token = batch.token;
                seen.extend(
                    batch
                        .events
                        .iter()
                        .map(|event| (event.key.escape_ascii().to_string(), event.version)),
                );
            }
            Ok(by_key(seen))
        };
        timeout(Duration::from_secs(90), taking).await.expect("the events do not come")
    }
}

fn by_key(mut events: Vec<(String, u64)>) -> Vec<(String, u64)> {
    events.sort_by(|one, other| one.0.cmp(&other.0));
    events
}

async fn put_keys(node: &Node, prefix: &str, value_bytes: usize) -> Vec<(String, u64)> {
    let (client, mut written) = (node.client().await, Vec::new());
    for key in (10..30).map(|number| format!("{prefix}{number}")) {
        written.push((key.clone(), client.put(key, vec![b'v'; value_bytes]).await.unwrap().0));
    }
    written
}

#[track_caller]
fn run(node: &Node, line: &str) -> String {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran.text()
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn without_history() -> NodeOptions {
    options().env("RAFT_KV_STORAGE_HISTORY_TIME", "0")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_gets_each_event_once_although_all_nodes_are_killed_again_and_again() {
    let (mut cluster, mut rng) = (ClusterOptions::new().node(options()).start(), generator());
    cluster.stop_balancer();
    let first = Watch::open(cluster.node(0), "", "").await.token;
    let (mut token, mut written, mut seen) = (first.clone(), Vec::new(), Vec::new());
    // A split and a merge flush the database, so that no replay brings the earlier events back.
    for change in [
        None,
        Some("shard split shard_0 --into shard_0,half"),
        Some("shard merge --sources shard_0,half --target shard_0"),
        None,
    ] {
        let node = cluster.node(rng.random_range(0..3));
        written.extend(put_keys(node, "k", rng.random_range(1..30_000)).await);
        if let Some(change) = change {
            run(node, change);
        }
        written.extend(put_keys(node, "k", rng.random_range(1..30_000)).await);
        let mut watch = Watch::open(node, "", &token).await;
        seen.extend(watch.take(rng.random_range(0..written.len() - seen.len())).await.unwrap());
        token = watch.token;
        (0..3).for_each(|place| cluster.kill(place));
        (0..3).for_each(|place| cluster.restart(place));
        cluster.wait_until_ready();
        cluster.wait_for_connections();
    }
    // Each key ends with a new event, which a repeated one would displace.
    written.extend(put_keys(cluster.node(0), "k", 1).await);
    let mut watch = Watch::open(cluster.node(rng.random_range(0..3)), "", &token).await;
    seen.extend(watch.take(written.len() - seen.len()).await.unwrap());
    let written = by_key(written);
    assert_eq!(by_key(seen), written);
    for place in 0..3 {
        let mut watch = Watch::open(cluster.node(place), "", &first).await;
        assert_eq!(watch.take(written.len()).await.unwrap(), written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_left_the_memory_come_from_history_until_it_is_purged() {
    let node = options().config("[limits]\nevent-bytes = 100000").start();
    let first = Watch::open(&node, "", "").await.token;
    let rare = put_keys(&node, "rare", 1).await;
    let busy = put_keys(&node, "busy", 50_000).await;
    for (prefix, written) in [("rare", rare), ("busy", busy)] {
        assert_eq!(Watch::open(&node, prefix, &first).await.take(20).await.unwrap(), written);
    }
    run(&node, "history purge --force");
    let late = Watch::open(&node, "rare", &first).await.take(1).await;
    assert_eq!(late.unwrap_err().code(), Code::OutOfRange);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_purge_leaves_no_event_in_memory_and_spares_a_watcher_that_has_read_all() {
    let node = options().start();
    let mut live = Watch::open(&node, "", "").await;
    let first = live.token.clone();
    let written = put_keys(&node, "old", 1).await;
    assert_eq!(live.take(20).await.unwrap(), written);
    let purged = cli::run(&node.endpoint(), ["history", "purge", "--force"]);
    assert!(purged.code == 0 && purged.stderr.contains("Raft logs"), "{purged:?}");
    let late = Watch::open(&node, "", &first).await.take(1).await;
    assert_eq!(late.unwrap_err().code(), Code::OutOfRange);
    let written = put_keys(&node, "new", 1).await;
    assert_eq!(live.take(20).await.unwrap(), written);
}

#[test]
fn a_backups_token_gives_the_events_after_it_also_across_a_restart() {
    let mut node = options().start();
    run(&node, "keyspace create shop --shards 2");
    let put_all = |node: &Node, value: &str| {
        for number in 0..8 {
            run(node, &format!("--keyspace shop put k{number} {value}"));
        }
    };
    put_all(&node, "old");
    let folder = node.folder().join("backup");
    let said = run(&node, &format!("--keyspace shop backup create {}", folder.display()));
    let token = said.split_once("--resume ").unwrap().1.lines().next().unwrap();
    assert!(run(&node, &format!("backup verify {}", folder.display())).contains(token));
    put_all(&node, "new");
    node.stop();
    node.restart();
    let seen = run(&node, &format!("--keyspace shop watch k --prefix --count 8 --resume {token}"));
    let mut seen = Vec::from_iter(seen.lines());
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter((0..8).map(|number| format!("put\tk{number}\tnew"))));
}

#[test]
fn the_token_of_an_export_of_a_moment_gives_the_events_after_that() {
    let node = options().start();
    run(&node, "keyspace create shop --shards 2");
    let in_shop = |line: &str| run(&node, &format!("--keyspace shop {line}"));
    let put_all = |value: &str| (0..8).for_each(|n| drop(in_shop(&format!("put k{n} {value}"))));
    put_all("old");
    let moment = in_shop("history mark");
    put_all("new");
    let line = format!("--keyspace shop export k --before {}", moment.trim());
    let exported = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(exported.text().matches(r#""value":"old""#).count(), 8, "{exported:?}");
    let token = exported.stderr.split_once("--resume ").unwrap().1.lines().next().unwrap();
    let seen = in_shop(&format!("watch k --prefix --count 8 --resume {token}"));
    let mut seen = Vec::from_iter(seen.lines());
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter((0..8).map(|number| format!("put\tk{number}\tnew"))));
}

#[test]
fn the_token_of_a_plain_export_gives_exactly_the_later_events() {
    let node = options().start();
    run(&node, "keyspace create shop --shards 2");
    let in_shop = |line: &str| run(&node, &format!("--keyspace shop {line}"));
    // The second prefix lies in one slot.
    for (prefix, output) in [("k", "text"), ("{tag}", "json")] {
        let put_all =
            |value: &str| (0..8).for_each(|n| drop(in_shop(&format!("put {prefix}{n} {value}"))));
        put_all("old");
        let line = format!("--keyspace shop export {prefix} --output {output}");
        let exported = cli::run(&node.endpoint(), line.split(' '));
        assert_eq!(exported.json().len(), 8, "{exported:?}");
        let token = if output == "json" {
            let said: serde_json::Value = exported.stderr.parse().unwrap();
            said["resume_token"].as_str().unwrap().to_owned()
        } else {
            exported.stderr.split_once("--resume ").unwrap().1.trim().to_owned()
        };
        put_all("new");
        let seen = in_shop(&format!("watch {prefix} --prefix --count 8 --resume {token}"));
        let mut seen = Vec::from_iter(seen.lines());
        seen.sort_unstable();
        assert_eq!(seen, Vec::from_iter((0..8).map(|n| format!("put\t{prefix}{n}\tnew"))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_history_a_token_holds_through_any_node_until_every_replica_has_restarted() {
    let mut cluster = ClusterOptions::new().node(without_history()).start();
    cluster.stop_balancer();
    let gateway = cluster.join(0);
    cluster.node_mut(gateway).wait_until_ready();
    put_keys(cluster.node(0), "before", 1).await;
    let mut live = Watch::open(cluster.node(gateway), "", "").await;
    let first = live.token.clone();
    let mut all = Vec::new();
    for change in [
        "shard split shard_0 --into shard_0,half",
        "shard merge --sources shard_0,half --target shard_0",
    ] {
        run(cluster.node(0), change);
        let written = put_keys(cluster.node(0), "k", 20_000).await;
        assert_eq!(live.take(20).await.unwrap(), written);
        all.extend(written);
    }
    let all = by_key(all);
    for place in [gateway, 0, 1, 2] {
        cluster.node_mut(place).stop();
        if place == gateway {
            cluster.join_again(place, 0)
        } else {
            cluster.restart(place)
        }
        cluster.node_mut(place).wait_until_ready();
        let resumed = Watch::open(cluster.node(place), "", &first).await.take(40).await;
        match place {
            2 => assert_eq!(resumed.unwrap_err().code(), Code::OutOfRange),
            _ => assert_eq!(resumed.unwrap(), all),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_watcher_outlives_the_eviction_of_other_keys_events_and_a_restart() {
    let mut node = without_history().config("[limits]\nevent-bytes = 4194304").start();
    let mut idle = Watch::open(&node, "rare", "").await;
    let first = idle.token.clone();
    let mut busy = Watch::open(&node, "busy", "").await;
    for _ in 0..4 {
        let written = put_keys(&node, "busy", 100_000).await;
        assert_eq!(busy.take(20).await.unwrap(), written);
    }
    let written = put_keys(&node, "rare", 1).await;
    assert_eq!(idle.take(20).await.unwrap(), written);
    let late = Watch::open(&node, "rare", &first).await.take(1).await;
    assert_eq!(late.unwrap_err().code(), Code::OutOfRange);

    node.stop();
    assert_eq!(busy.take(1).await.unwrap_err().code(), Code::Unavailable);
    node.restart();
    let written = put_keys(&node, "busy", 1).await;
    assert_eq!(Watch::open(&node, "busy", &busy.token).await.take(20).await.unwrap(), written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_ends_its_watches() {
    let cluster = ClusterOptions::new().node(options()).proxies().start();
    let leader = cluster.leader_of("shard_0").await;
    let mut watch = Watch::open(cluster.node(leader), "", "").await;
    cluster.isolate(leader);
    assert_eq!(watch.take(1).await.unwrap_err().code(), Code::Unavailable);
    let other = cluster.node((leader + 1) % 3);
    let written = put_keys(other, "k", 1).await;
    assert_eq!(Watch::open(other, "", &watch.token).await.take(20).await.unwrap(), written);
}
