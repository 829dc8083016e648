//! Backups and restores behind a proxy that closes each connection after a fixed time.

use std::time::Duration;

use raft_kv_backup::{Options, restore};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{
    NodeOptions, Proxy, cli,
    prefix::{Sequence, check_prefix},
};

use super::{backup, fill, seen};

const LIFE: Duration = Duration::from_millis(700);

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_comparison_continue_a_cut_stream_even_within_a_slot() {
    let (node, folder) = (NodeOptions::new().shards(1).start(), tempfile::tempdir().unwrap());
    let (client, proxy) = (node.client().await, Proxy::before(node.address()));
    proxy.limit(LIFE, u32::MAX);
    let run = |words: &str| {
        let words = format!("--no-direct --timeout 20s {words}");
        let words = words.replace('~', folder.path().to_str().unwrap());
        let ran = cli::run(&proxy.address().to_string(), words.split(' '));
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    };
    run("keyspace create busy --shards 1 --slots 2");
    let busy = client.keyspace("busy");
    fill(&busy, 512).await;
    let writes = Sequence::start(vec![busy.clone()]);
    let least = writes.advance(20).await;
    run("--keyspace busy backup create ~ --rate 256KiB");
    writes.stop().await;

    run("--keyspace copy restore ~");
    run("--keyspace copy backup compare ~ --rate 256KiB");
    let copy = client.keyspace("copy");
    assert_eq!(seen(&copy).await, seen(&busy).await);
    assert!(check_prefix(&[copy]).await.unwrap() >= least);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_ends_although_no_connection_carries_a_whole_block() {
    let one_slot = || NodeOptions::new().shards(1).arg("--slots=1").start();
    let (old, new, folder) = (one_slot(), one_slot(), tempfile::tempdir().unwrap());
    let (source, proxy) = (old.client().await, Proxy::before(new.address()));
    fill(&source, 768).await;
    backup(&source, folder.path(), None).await;

    proxy.limit(LIFE, 512 << 10);
    let target = RaftKVClient::builder().endpoints(proxy.address().to_string()).direct(false);
    let target = target.request_timeout(Duration::from_secs(2)).connect().await.unwrap();
    restore(&target, folder.path(), &Options::new()).await.unwrap();
    assert_eq!(seen(&new.client().await).await, seen(&source).await);
}
