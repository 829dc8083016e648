//! Where a watcher's events come from, and when they are lost.

use std::time::Duration;

use raft_kv_proto::{
    message,
    v1::{WatchRequest, WatchResponse},
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, grpc};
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
fn run(node: &Node, line: &str) {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_holds_through_any_node_until_every_replica_has_restarted() {
    let mut cluster = ClusterOptions::new().node(options()).start();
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
    let mut node = options().config("[limits]\nevent-bytes = 4194304").start();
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
