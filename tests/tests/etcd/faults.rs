//! Lost leaders, outages and restores.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use etcd_client::{PutOptions, WatchOptions};
use futures::future::join_all;
use raft_kv_tests::eventually;
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn writes_take_effect_once_and_a_watch_has_no_gap_when_the_leader_is_killed() {
    let mut cluster = cluster(|_| String::new());
    let leader = cluster.leader_of("one.0").await;
    let mut client = connect(etcd_address(cluster.node((leader + 1) % 3))).await;
    let mut stream = client.watch("k", None).await.unwrap();
    assert!(next(&mut stream).await.created());
    let (written, is_over) = (AtomicI64::new(0), AtomicBool::new(false));
    let unknown = AtomicI64::new(0);
    let writer = async |mut client: etcd_client::Client| {
        while !is_over.load(Relaxed) {
            let began = std::time::Instant::now();
            match client.put("k", "", None).await {
                Ok(_) => written.fetch_add(1, Relaxed),
                // Only an election that outlasts the request's timeout may leave an outcome unknown.
                Err(_) if began.elapsed().as_secs() >= 9 => unknown.fetch_add(1, Relaxed),
                Err(error) => panic!("{error}"),
            };
        }
    };
    let faults = async {
        let reach = async |puts: i64| {
            eventually("puts", PATIENCE, async || (written.load(Relaxed) > puts).then_some(()))
                .await;
        };
        reach(100).await;
        block_in_place(|| cluster.kill(leader));
        reach(written.load(Relaxed) + 100).await;
        is_over.store(true, Relaxed);
    };
    tokio::join!(join_all((0..16).map(|_| writer(client.clone()))), faults);
    let acknowledged = written.into_inner();
    let written = client.get("k", None).await.unwrap().kvs()[0].version();
    assert!((acknowledged..=acknowledged + unknown.into_inner()).contains(&written));
    let mut versions = Vec::new();
    while versions.last() != Some(&written) {
        let response = next(&mut stream).await;
        versions.extend(response.events().iter().map(|event| event.kv().unwrap().version()));
    }
    assert!(versions.into_iter().eq(1..=written));

    // Without a quorum the watch must fail: silence would look like an unchanged keyspace.
    cluster.kill((leader + 2) % 3);
    let ended = timeout(PATIENCE, stream.message()).await.unwrap();
    assert_eq!(refusal(ended).0, tonic::Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_outlives_an_outage_that_is_longer_than_its_ttl() {
    let mut node = node();
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(6, None).await.unwrap().id();
    client.put("held", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    node.kill();
    // A fixed sleep, because the test is about the outage's length.
    sleep(std::time::Duration::from_secs(7)).await;
    let restarted = std::time::Instant::now();
    node.restart();
    let mut client = connect(etcd_address(&node)).await;
    let mut stream =
        client.watch("held", Some(WatchOptions::new().with_start_revision(3))).await.unwrap();
    while next(&mut stream).await.events().is_empty() {}
    assert!(restarted.elapsed().as_secs() >= 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_restore_repeats_a_revision() {
    let node = node();
    let folder = node.folder().join("backup").display().to_string();
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    client.put("k", "saved", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    run(&node, &format!("--keyspace one backup create {folder}"));
    let mut last = client.put("k", "lost", None).await.unwrap().take_header().unwrap();
    for _ in 0..2 {
        run(&node, "keyspace delete one --force");
        run(&node, &format!("restore {folder}"));
        let found = client.get("k", None).await.unwrap();
        let kv = &found.kvs()[0];
        assert_eq!((kv.value(), kv.mod_revision(), kv.lease()), (&b"saved"[..], 2, lease));
        let header = client.put("k", "new", None).await.unwrap().take_header().unwrap();
        assert!(
            (last.revision() + 1000..1 << 53).contains(&header.revision()),
            "{header:?} {last:?}"
        );
        assert_ne!(header.cluster_id(), last.cluster_id());
        let resumed = WatchOptions::new().with_start_revision(last.revision() + 1);
        let mut stream = client.watch("k", Some(resumed)).await.unwrap();
        assert!(next(&mut stream).await.created());
        assert_eq!(next(&mut stream).await.compact_revision(), header.revision() - 1);
        last = header;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_place_repeats_no_revision_and_its_pause_keeps_no_lease_alive() {
    let node = node();
    let folder = node.folder().display().to_string();
    let mut client = connect(etcd_address(&node)).await;
    client.put("k", "saved", None).await.unwrap();
    run(&node, &format!("--keyspace one backup create {folder}/backup"));
    let mut last = client.put("k", "lost", None).await.unwrap().take_header().unwrap().revision();
    for _ in 0..2 {
        run(&node, &format!("restore {folder}/backup --replace --save-to {folder}/saved"));
        let found = client.get("k", None).await.unwrap();
        assert_eq!(found.kvs()[0].value(), b"saved");
        assert!(found.header().unwrap().revision() > last + 1000);
        let resumed = WatchOptions::new().with_start_revision(last + 1);
        last = client.put("k", "new", None).await.unwrap().take_header().unwrap().revision();
        let mut stream = client.watch("k", Some(resumed)).await.unwrap();
        assert!(next(&mut stream).await.created());
        assert_eq!(next(&mut stream).await.compact_revision(), last - 1);
    }
    let mut stream = client.watch("held", None).await.unwrap();
    assert!(next(&mut stream).await.created());
    let lease = client.lease_grant(3, None).await.unwrap().id();
    client.put("held", "", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    // The put, and the delete at the lease's end.
    let mut events = 0;
    while events < 2 {
        events += next(&mut stream).await.events().len();
    }
}
