//! Hashes and snapshots equal etcd's, and etcd restores ours.

use std::fs::File;

use etcd_client::{CompactionOptions, DeleteOptions, Txn, TxnOp};
use raft_kv_etcd_file::Reader;
use raft_kv_tests::{Etcd, Node, etcdctl, eventually, generator, http::Connection};
use serde_json::json;

use super::{Both, Requests};
use crate::{snapshots::save, support::*};

/// Saves a snapshot as a backup job does, and starts an etcd from it.
fn restored(node: &Node, flags: &[&str]) -> Etcd {
    let file = node.folder().join("snapshot.db");
    // `status` runs bbolt's own check of all pages.
    for verb in ["save", "status"] {
        stdout_of(etcdctl(etcd_address(node), &["snapshot", verb]).arg(&file).args(flags));
    }
    Etcd::restore(&file)
}

/// etcd's versions differ in what they keep of the compacted revision itself.
fn assert_same(theirs: &Reader, ours: &Reader) {
    let [theirs, ours] = [theirs, ours].map(|file| {
        let contents = &file.contents;
        let changes = file.changes().map(Result::unwrap);
        let changes: Vec<_> = changes.filter(|(at, _)| at.revision != contents.compacted).collect();
        (contents.revision, contents.compacted, &contents.leases, changes)
    });
    assert_eq!(theirs, ours);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn an_etcd_that_is_restored_from_our_snapshot_goes_on_with_the_same_answers_and_hashes() {
    let node = node();
    let mut ours = connect(etcd_address(&node)).await;
    let mut requests = Requests { random: generator(), revision: 1, compacted: 0 };
    for _ in 0..5 {
        let etcd = restored(&node, &[]);
        let mut theirs = connect(etcd.address()).await;
        let addresses = [etcd.address(), etcd_address(&node)];
        let mut both = Both(addresses.map(|address| Connection::open(address).unwrap()));
        for _ in 0..150 {
            let (path, request) = requests.call();
            if let Some(revision) = both.call(path, &request)["header"].as_str() {
                requests.revision = revision.parse().unwrap();
            }
        }
        assert_same(&save(&mut theirs).await, &save(&mut ours).await);
        requests.compacted = requests.compacted.midpoint(requests.revision);
        both.call("kv/compaction", &json!({ "revision": requests.compacted, "physical": true }));
        for revision in (requests.compacted + 1..=requests.revision).chain([0]) {
            let answers = [theirs.hash_kv(revision).await, ours.hash_kv(revision).await];
            let [expected, found] =
                answers.map(Result::unwrap).map(|one| (one.hash(), one.compact_version()));
            assert_eq!(found, expected, "at {revision}");
        }
        for revision in [requests.compacted - 1, requests.revision + 1] {
            assert_eq!(
                refusal(ours.hash_kv(revision).await),
                refusal(theirs.hash_kv(revision).await)
            );
        }
        let file = save(&mut ours).await;
        assert_same(&save(&mut theirs).await, &file);
        assert_same(&Reader::open(File::open(etcd.database()).unwrap()).unwrap(), &file);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn hashes_are_equal_while_all_keys_are_deleted_after_a_compaction() {
    let node = node();
    let etcd = restored(&node, &[]);
    let mut hashes = [Vec::new(), Vec::new()];
    for (address, hashes) in [etcd.address(), etcd_address(&node)].into_iter().zip(&mut hashes) {
        let mut client = connect(address).await;
        for key in ["a", "a", "b", "c", "a", "d"] {
            client.put(key, "v", None).await.unwrap();
        }
        client.compact(5, Some(CompactionOptions::new().with_physical())).await.unwrap();
        for key in ["b", "c", "d", "a"] {
            client.delete(key, None).await.unwrap();
        }
        client.put("a", "again", None).await.unwrap();
        for revision in 6..=12 {
            hashes.push(client.hash_kv(revision).await.unwrap().hash());
        }
    }
    assert_eq!(hashes[0], hashes[1]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn etcd_can_compact_away_a_restored_tree_of_three_levels() {
    let node = node();
    let mut ours = connect(etcd_address(&node)).await;
    for batch in 0..30 {
        let puts =
            (0..64).map(|number| TxnOp::put([b'k', batch, number], vec![number; 17_000], None));
        ours.txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
    let etcd = restored(&node, &[]);
    let mut theirs = connect(etcd.address()).await;
    assert_eq!(theirs.hash_kv(0).await.unwrap().hash(), ours.hash_kv(0).await.unwrap().hash());
    for client in [&mut theirs, &mut ours] {
        client.delete([b'k', 0, 1], Some(DeleteOptions::new().with_from_key())).await.unwrap();
        client.compact(32, Some(CompactionOptions::new().with_physical())).await.unwrap();
    }
    let file = save(&mut ours).await;
    assert_same(&save(&mut theirs).await, &file);
    let again = restored(&node, &[]);
    let status = connect(again.address()).await.status().await.unwrap();
    assert_eq!(status.header().unwrap().revision(), 32);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn etcd_restores_a_skipped_revision_and_the_users() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    client.put("app/k", "v", None).await.unwrap();
    run(&node, "keyspace configure one --config min-revision=5000000000");
    eventually("the skip", PATIENCE, async || {
        (client.status().await.unwrap().header()?.revision() > 2).then_some(())
    })
    .await;
    for words in [
        "user add root:secret",
        "user add app:word",
        "role add reader",
        "role grant-permission reader read app/ --prefix",
        "user grant-role app reader",
        "auth enable",
    ] {
        stdout_of(etcdctl(etcd_address(&node), &[]).args(words.split(' ')));
    }
    let etcd = restored(&node, &["--user=root:secret"]);
    for address in [etcd.address(), etcd_address(&node)] {
        let as_app = || etcdctl(address, &["--user=app:word"]);
        let found = stdout_of(as_app().args(["get", "app/k", "-w", "json"]));
        assert!(
            found.contains(r#""revision":5000000000"#) && found.contains(r#""mod_revision":2"#),
            "{found}"
        );
        for words in ["put app/k new", "snapshot save refused.db", "endpoint hashkv"] {
            let ran = as_app().args(words.split(' ')).current_dir(node.folder()).output().unwrap();
            let stderr = String::from_utf8_lossy(&ran.stderr);
            assert!(stderr.contains("permission denied"), "{words}: {stderr}");
        }
    }
}
