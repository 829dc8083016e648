//! Restores that are refused, interrupted, resumed and aborted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use raft_kv_backup::{Options, Stage, abort_restore};
use raft_kv_client::{Change, Error, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{RestoreRowsRequest, RestoreShardRequest, restore_shard_request::Step},
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli};

use super::{Small, Watched, backup, restore, seen};
use crate::support::client_of;

/// A node of three shards, whose restore was given up at this point as by a crash of its client.
pub(super) async fn interrupted(old: &Small, stage: Stage, percent: u64) -> (Node, RaftKVClient) {
    let node = NodeOptions::new().shards(3).start();
    let (client, watched, folder) = (node.client().await, Watched::new(0), old.folder("first"));
    let restore = raft_kv_backup::restore(&client, &folder, &watched.options);
    watched.run_until(restore, stage, percent).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_keeps_clients_out_across_a_crash_and_goes_on_where_it_was() {
    let old = Small::new().await;
    let (mut node, client) = interrupted(&old, Stage::Writing, 50).await;
    node.kill();
    node.restart();
    for (method, target) in [
        ("GET", "/kv/data%2F000000%2F000"),
        ("GET", "/kv/data%2F000000%2F000?stale=true"),
        ("GET", "/kv?prefix=data"),
        ("PUT", "/kv/new"),
    ] {
        let answer = node.http().request(method, target, b"").unwrap();
        assert_eq!(answer.status, 503, "{method} {target}: {}", answer.text());
        assert!(answer.text().contains("a backup is being restored"), "{}", answer.text());
    }
    let of_half = raft_kv_backup::create(&client, &old.folder("half"), None, &Options::new()).await;
    assert!(of_half.unwrap_err().to_string().contains("finish or abort that restore"));
    backup(&old.client, &old.folder("second"), None).await;
    let other = restore(&client, &old.folder("second")).await.unwrap_err();
    assert!(other.contains(&format!("backup {} into this cluster is unfinished", old.manifest.id)));

    let written = Arc::new(AtomicU64::new(0));
    let noted = Arc::clone(&written);
    let options = Options::new().on_progress(move |progress| {
        if progress.stage == Stage::Writing {
            noted.store(progress.bytes, SeqCst);
        }
    });
    raft_kv_backup::restore(&client, &old.folder("first"), &options).await.unwrap();
    assert!((1..=old.manifest.totals.bytes / 2).contains(&written.load(SeqCst)), "{written:?}");
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_rows_keep_a_cluster_closed_and_an_abort_leaves_it_empty() {
    let old = Small::new().await;
    let (node, client) = interrupted(&old, Stage::Writing, 10).await;
    let rows = |backup, rows: &'static [u8]| {
        message!(RestoreRowsRequest { backup, slot: 0, rows: rows.into() })
    };
    let (admin, id, stray) = (client.admin(), old.manifest.id.0, b"\x01\0\0\0\0\0\0\0?");
    let foreign = admin.restore_rows(rows(!id, stray)).await;
    assert!(matches!(foreign, Err(Error::Conflict { .. })), "{foreign:?}");
    let malformed = admin.restore_rows(rows(id, b"\x01")).await;
    assert!(matches!(malformed, Err(Error::InvalidArgument { .. })), "{malformed:?}");
    admin.restore_rows(rows(id, stray)).await.unwrap();
    let differs = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(differs.contains("in 1 of its slots, first in slot 0"), "{differs}");
    assert_eq!(node.http().get("/kv/any").unwrap().status, 503);

    let aborted = cli::run(&node.endpoint(), ["restore", "--abort"]);
    assert_eq!(aborted.text(), "the restore is aborted, and its data is removed\n", "{aborted:?}");
    assert!(client.scan("").collect().await.unwrap().is_empty());
    assert_eq!(abort_restore(&client, &Options::new()).await.unwrap(), 0);
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_has_opened_a_shard_cannot_be_aborted_and_is_finished_by_running_it_again() {
    let old = Small::new().await;
    let (_node, client) = interrupted(&old, Stage::Opening, 0).await;
    let shards = client.admin().cluster().await.unwrap().shards;
    let steps = shards.iter().map(|shard| (shard.group, Step::Seal));
    for (group, step) in steps.chain([(shards[0].group, Step::Open)]) {
        let (backup, step) = (old.manifest.id.0, step.into());
        let request = message!(RestoreShardRequest { group, backup, step });
        client.admin().restore_shard(request).await.unwrap();
    }
    let refused = abort_restore(&client, &Options::new()).await.unwrap_err();
    assert!(refused.to_string().contains("run it again to finish it"), "{refused}");
    restore(&client, &old.folder("first")).await.unwrap();
    assert_eq!(seen(&client).await, seen(&old.client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_data_with_other_slots_or_with_unowned_slots_is_refused_and_left_as_it_is() {
    let old = Small::new().await;
    let node = NodeOptions::new().shards(3).start();
    let client = node.client().await;
    client.put("mine", "kept").await.unwrap();
    let refused = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("has data, and a restore requires an empty cluster"), "{refused}");
    assert_eq!(client.scan("").collect().await.unwrap().len(), 1);

    let delete = Change::DeleteShard { shard: "shard_0".into(), force: true };
    client.admin().change(delete).await.unwrap();
    let refused = restore(&client, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("no shard owns slots 0.."), "{refused}");

    let node = NodeOptions::new().arg("--slots").arg("16").start();
    let refused = restore(&node.client().await, &old.folder("first")).await.unwrap_err();
    assert!(refused.contains("start a new cluster with `--slots 256`"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn time_goes_on_from_the_backup_and_ttls_keep_their_end() {
    let (old, new, folder) = (Node::start(), Node::start(), tempfile::tempdir().unwrap());
    let (old_client, client) = (old.client().await, new.client().await);
    let hour = Duration::from_secs(3600);
    let tomorrow = SystemTime::now() + 24 * hour;
    for shard in old_client.admin().cluster().await.unwrap().shards {
        old_client.admin().set_time(&shard.shard_id, Some(tomorrow)).await.unwrap();
    }
    old_client.put_with_ttl("lease", "held", hour).await.unwrap();
    backup(&old_client, folder.path(), None).await;
    restore(&client, folder.path()).await.unwrap();
    let ttl = client.get_with_version("lease").await.unwrap().unwrap().ttl.unwrap();
    assert!(hour / 2 < ttl && ttl <= hour, "{ttl:?} are left");
    client.put("new", "written by a client whose clock is behind").await.unwrap();
}

/// Takes a step of the restore of an empty backup into a cluster of one shard.
async fn take(client: &RaftKVClient, step: Step) -> Result<(), Error> {
    let admin = client.admin();
    let plugin_sha256 = admin.plugins().await.unwrap().remove(0).sha256;
    let (group, backup, step) = (1, 7, step.into());
    admin.restore_shard(message!(RestoreShardRequest { group, backup, step, plugin_sha256 })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_restore_that_did_not_happen_is_refused_and_the_other_can_be_repeated() {
    let node = NodeOptions::new().shards(1).start();
    let client = node.client().await;
    for (steps, late, words) in [
        (&[Step::Begin, Step::Abort, Step::Abort][..], Step::Open, "was aborted"),
        (&[Step::Begin, Step::Seal, Step::Open, Step::Open], Step::Abort, "its data stays"),
    ] {
        for step in steps {
            take(&client, *step).await.unwrap();
        }
        let refused = take(&client, late).await.unwrap_err();
        assert!(refused.to_string().contains(words), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_as_soon_as_a_restore_has_ended() {
    let cluster = ClusterOptions::new().nodes(4).node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    let client = client_of(&cluster, cluster.leader_of("shard_0").await).await;
    for end in [&[Step::Abort][..], &[Step::Seal, Step::Open]].repeat(3) {
        for step in [&[Step::Begin], end].concat() {
            take(&client, step).await.unwrap();
        }
        for place in (0..4).rev() {
            let answer = cluster.request(place, "GET", "/kv/key", "");
            assert_eq!(answer.status, 404, "node {place} after {end:?}: {}", answer.text());
        }
    }
}
