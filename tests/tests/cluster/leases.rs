//! Lease reads and quorum-confirmed reads.

use std::time::Duration;

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually};

/// The deadline for a leader under writes to get a lease, on a busy machine.
const LEASED_WITHIN: Duration = Duration::from_secs(20);

/// A cluster with one shard.
fn cluster(node: NodeOptions) -> ClusterOptions {
    ClusterOptions::new().node(node.shards(1))
}

/// The number of replicas that hold a lease.
fn leases(cluster: &Cluster) -> usize {
    let metrics = |place| cluster.request(place, "GET", "/metrics", "").text();
    let has_lease = |line: &&str| line.starts_with("raftkv_raft_lease{") && line.ends_with(" 1");
    (0..3).map(|place| metrics(place).lines().filter(has_lease).count()).sum()
}

/// Each read, at any node, sees the write before it.
async fn write_and_read(cluster: &Cluster, value: &str) {
    for writer in 0..3 {
        let value = format!("{value} by {writer}");
        cluster.node(writer).client().await.put("k", value.as_str()).await.unwrap();
        for reader in 0..3 {
            let read = cluster.node(reader).client().await.get("k").await.unwrap();
            assert_eq!(read.unwrap(), value, "at node {reader}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_right_with_leases_and_by_default_nobody_has_one() {
    let with_leases = cluster(NodeOptions::new().config("[raft]\nlease-reads = true\n")).start();
    eventually("a lease", LEASED_WITHIN, async || {
        write_and_read(&with_leases, "v").await;
        (leases(&with_leases) == 1).then_some(())
    })
    .await;
    let without = cluster(NodeOptions::new()).start();
    for number in 0..20 {
        write_and_read(&without, &format!("v{number}")).await;
        assert_eq!(leases(&without), 0);
    }
}

/// The old leader is also cut off, so that nothing tells it of the pause before it sees the reads.
#[cfg(target_arch = "x86_64")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_stood_still_serves_no_stale_read() {
    use raft_kv_proto::{message, v1::GetRequest};
    use raft_kv_tests::{BootClock, Signal, grpc};
    use tokio::{task::JoinSet, time::timeout};

    /// More than a stopped process takes to stop, so that its clock never goes back.
    const STOPS_WITHIN: Duration = Duration::from_millis(100);
    /// Longer than a lease.
    const CUT_OFF_FOR: Duration = Duration::from_secs(1);

    let mut cluster = cluster(NodeOptions::new()).proxies().create();
    let clocks: Vec<_> = (0..3).map(|place| BootClock::of(cluster.node_mut(place))).collect();
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.stop_balancer();
    let leader = cluster.leader_of("shard_0").await;
    let old = grpc::kv(cluster.node(leader).channel().await);
    let get = || {
        let mut old = old.clone();
        async move { old.get(message!(GetRequest { key: "k".into() })).await }
    };
    cluster.node(leader).client().await.put("k", "old").await.unwrap();
    assert_eq!(get().await.unwrap().into_inner().value, "old");
    cluster.node(leader).signal(Signal::STOP);
    let stopped = std::time::Instant::now();
    cluster.isolate(leader);
    eventually("the others to take a write", LEASED_WITHIN, async || {
        (cluster.request((leader + 1) % 3, "PUT", "/kv/k", "new").status < 300).then_some(())
    })
    .await;
    let mut reads: JoinSet<_> = (0..20).map(|_| get()).collect();
    clocks[leader].set_behind(stopped.elapsed() - STOPS_WITHIN);
    cluster.node(leader).signal(Signal::CONT);
    let answered = async {
        while let Some(read) = reads.join_next().await {
            let read = read.unwrap().map(|answer| answer.into_inner().value);
            assert!(read.is_err(), "it answered without a quorum: {read:?}");
        }
    };
    // The reads may fail, or wait.
    _ = timeout(CUT_OFF_FOR, answered).await;
    cluster.heal();
    let found = eventually("the old leader to follow", LEASED_WITHIN, async || get().await.ok());
    assert_eq!(found.await.into_inner().value, "new");
}
