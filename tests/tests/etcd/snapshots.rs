//! `Snapshot` and the hashes. `differential/snapshots.rs` compares them with etcd's.

use std::{io::Write, time::Duration};

use etcd_client::{Client, DeleteOptions, PutOptions, SnapshotStreaming};
use futures::future::try_join_all;
use raft_kv_etcd_file::Reader;
use raft_kv_tests::{NodeOptions, eventually};
use tonic::Code;

use crate::support::*;

/// Reads the rest of a snapshot, and checks the file.
async fn receive(start: &[u8], mut stream: SnapshotStreaming) -> Reader {
    let (mut file, mut remaining) = (tempfile::tempfile().unwrap(), None);
    file.write_all(start).unwrap();
    while let Some(piece) = stream.message().await.unwrap() {
        if let Some(before @ 1..) = remaining.replace(piece.remaining_bytes()) {
            assert_eq!(before, piece.remaining_bytes() + piece.blob().len() as u64);
        }
        file.write_all(piece.blob()).unwrap();
    }
    let reader = Reader::open(file).unwrap();
    assert!(reader.has_checksum && remaining == Some(0));
    reader
}

pub async fn save(client: &mut Client) -> Reader {
    receive(&[], client.snapshot().await.unwrap()).await
}

/// The revision and the version of each change.
fn versions(file: &Reader) -> Vec<(i64, i64)> {
    file.changes().map(Result::unwrap).map(|(at, pair)| (at.revision, pair.version)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_the_kept_history_and_all_leases_also_with_little_fuel() {
    let node = bare_node(NodeOptions::new());
    run(&node, "keyspace create one --plugin etcd --fuel 1000000");
    let mut client = connect(etcd_address(&node)).await;
    let empty = save(&mut client).await;
    assert_eq!((empty.contents.revision, empty.contents.compacted, empty.change_count), (1, -1, 0));
    // The hash of any empty etcd.
    assert_eq!(client.hash_kv(0).await.unwrap().hash(), 1_084_519_789);

    let grant = async |ttl| client.clone().lease_grant(ttl, None).await.map(|one| (one.id(), ttl));
    let leases = try_join_all((3600..3700).map(grant)).await.unwrap();
    for key in ["kept", "replaced", "gone"].into_iter().chain(["often"; 100]) {
        client.put(key, "v", Some(PutOptions::new().with_lease(leases[0].0))).await.unwrap();
    }
    assert_eq!(save(&mut client).await.change_count, 103);
    client.delete("gone", None).await.unwrap();
    client.put("replaced", "new", None).await.unwrap();
    client.compact(105, None).await.unwrap();
    let file = save(&mut client).await;
    assert_eq!(versions(&file), [(2, 1), (3, 1), (104, 100), (105, 0), (106, 2)]);
    assert_eq!((file.contents.revision, file.contents.compacted), (106, 105));
    assert_eq!(file.contents.leases, leases.into_iter().collect());

    let hash = client.hash().await.unwrap().hash();
    client.put("kept", "new", None).await.unwrap();
    assert_eq!(client.hash_kv(106).await.unwrap().hash(), hash);
    assert_ne!(client.hash_kv(107).await.unwrap().hash(), hash);
    for (revision, text) in [(104, "compacted"), (108, "future")] {
        let (code, message) = refusal(client.hash_kv(revision).await);
        assert!(code == Code::OutOfRange && message.contains(text), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_give_the_same_snapshot_and_hash_even_without_a_quorum() {
    let mut cluster = cluster(|_| String::new());
    let mut client = connect(etcd_address(cluster.node(0))).await;
    client.lease_grant(3600, None).await.unwrap();
    client.put("k", "v", None).await.unwrap();
    let sums = async |client: &mut Client| {
        (save(client).await.sha256, client.hash_kv(2).await.unwrap().hash())
    };
    let expected = sums(&mut client).await;
    for place in 1..3 {
        assert_eq!(sums(&mut connect(etcd_address(cluster.node(place))).await).await, expected);
    }
    (1..3).for_each(|place| cluster.kill(place));
    assert_eq!(sums(&mut client).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a compaction: scripts/test-etcd.sh"]
async fn a_slow_snapshot_outlasts_the_deletion_and_compaction_of_its_keys() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    for number in 0..24 {
        client.put([b'k', number], vec![number; 1_500_000], None).await.unwrap();
    }
    let expected = save(&mut client).await;
    let mut stream = connect(etcd_address(&node)).await.snapshot().await.unwrap();
    let first = stream.message().await.unwrap().unwrap();
    client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    client.put("later", "", None).await.unwrap();
    client.compact(27, None).await.unwrap();
    // A fixed sleep, because the test is about outlasting the 10 s after which a compaction removes rows.
    tokio::time::sleep(Duration::from_secs(13)).await;
    assert_eq!(receive(first.blob(), stream).await.sha256, expected.sha256);
    let before_sweep = save(&mut client).await;
    assert_eq!(versions(&before_sweep), [(27, 1)]);
    eventually("the sweep", PATIENCE, async || {
        (client.status().await.unwrap().db_size() < 100).then_some(())
    })
    .await;
    assert_eq!(save(&mut client).await.sha256, before_sweep.sha256);
}
