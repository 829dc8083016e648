//! Lease reads and quorum-confirmed reads.

use std::time::Duration;

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, eventually};

/// The deadline for a leader under writes to get a lease, on a busy machine.
const LEASED_WITHIN: Duration = Duration::from_secs(20);

/// A cluster with one shard.
fn cluster(lease_reads: &str) -> Cluster {
    let settings = format!("[raft]\nlease-reads = \"{lease_reads}\"\n");
    ClusterOptions::new().node(NodeOptions::new().shards(1).config(&settings)).start()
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
async fn reads_are_right_without_leases_and_then_nobody_has_one() {
    let with_leases = cluster("on");
    eventually("a lease", LEASED_WITHIN, async || {
        write_and_read(&with_leases, "v").await;
        (leases(&with_leases) == 1).then_some(())
    })
    .await;
    let without = cluster("off");
    for number in 0..20 {
        write_and_read(&without, &format!("v{number}")).await;
        assert_eq!(leases(&without), 0);
    }
}
