//! A backup is one moment: of writes that follow each other, it has a prefix.

use std::{path::Path, pin::pin, time::Duration};

use raft_kv_backup::{MAX_PAUSE, Options, Stage, create, create_all};
use raft_kv_client::{Change, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{ReadShardRequest, ShardContent},
};
use raft_kv_tests::{
    NodeOptions, cli,
    prefix::{Sequence, check_prefix},
};

use super::{Watched, fill, restore};
use crate::support::three_nodes;

/// The last key of the sequence in copies of these backups.
async fn last_key(folders: &[impl AsRef<Path>]) -> Result<u64, String> {
    let (node, mut copies) = (NodeOptions::new().shards(1).start(), Vec::new());
    for (number, folder) in folders.iter().enumerate() {
        let copy = node.client().await.keyspace(format!("copy{number}"));
        restore(&copy, folder.as_ref()).await.unwrap();
        copies.push(copy);
    }
    check_prefix(&copies).await
}

fn write_to_two_keyspaces(client: &RaftKVClient, endpoint: &str) -> Sequence {
    assert_eq!(cli::run(endpoint, ["keyspace", "create", "other", "--shards", "2"]).code, 0);
    Sequence::start(vec![client.clone(), client.keyspace("other")])
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_set_without_a_pause_has_a_write_and_lacks_earlier_ones() {
    let cluster = three_nodes(4);
    let client = cluster.client().await;
    let writes = write_to_two_keyspaces(&client, &cluster.node(0).endpoint());
    for max_pause in [MAX_PAUSE, Duration::ZERO, MAX_PAUSE] {
        let (folder, watched) = (tempfile::tempdir().unwrap(), Watched::new(0));
        let (least, options) =
            (writes.advance(20).await, watched.options.clone().max_pause(max_pause));
        let mut backup = pin!(create_all(&client, folder.path(), None, &options));
        watched.run_until(backup.as_mut(), Stage::Reading, 1).await;
        writes.advance(100).await;
        for manifest in backup.await.unwrap() {
            assert_eq!(manifest.consistency.unwrap().one_moment, !max_pause.is_zero());
        }
        let last = last_key(&["default", "other"].map(|name| folder.path().join(name))).await;
        match max_pause.is_zero() {
            true => assert!(last.unwrap_err().contains("earlier ones are not")),
            false => assert!(last.unwrap() >= least),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_moment_outlives_a_split_a_merge_and_a_node() {
    let (mut cluster, folder) = (three_nodes(4), tempfile::tempdir().unwrap());
    let (client, watched) = (cluster.client().await, Watched::new(0));
    fill(&client, 1024).await;
    let writes = Sequence::start(vec![client.clone()]);
    let least = writes.advance(50).await;
    let mut backup = pin!(create(&client, folder.path(), None, &watched.options));
    watched.run_until(backup.as_mut(), Stage::Reading, 1).await;
    let most = writes.acknowledged() + 1;

    let (admin, new_shards) = (client.admin(), vec!["shard_1".to_owned(), "shard_9".to_owned()]);
    admin.change(Change::SplitShard { shard: "shard_1".into(), new_shards }).await.unwrap();
    let sources = vec!["shard_2".to_owned()];
    admin.change(Change::MergeShards { sources, target: "shard_0".into() }).await.unwrap();
    cluster.kill(0);
    writes.advance(20).await;

    let rows = backup.await.unwrap().totals.rows;
    let last = last_key(&[&folder]).await.unwrap();
    assert!((least..=most).contains(&last), "{last} is not from {least} to {most}");
    assert_eq!(rows, 1024 + last);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_set_start_again_when_their_snapshots_are_lost() {
    let (mut node, folder) = (NodeOptions::new().shards(4).start(), tempfile::tempdir().unwrap());
    let (client, watched) = (node.client().await, [(); 2].map(|()| Watched::new(0)));
    let writes = write_to_two_keyspaces(&client, &node.endpoint());
    let (one, all) = (folder.path().join("one"), folder.path().join("all"));
    let named = client.keyspace("default");
    let mut backup = pin!(create(&named, &one, None, &watched[0].options));
    watched[0].run_until(backup.as_mut(), Stage::Reading, 30).await;
    let mut set = pin!(create_all(&client, &all, None, &watched[1].options));
    watched[1].run_until(set.as_mut(), Stage::Reading, 100).await;

    node.kill();
    node.launch();
    node.wait_until_ready();
    let least = writes.advance(100).await;
    assert!(backup.await.unwrap().totals.rows >= least / 2);
    assert!(set.await.unwrap().into_iter().all(|one| one.consistency.unwrap().one_moment));
    assert!(last_key(&[all.join("default"), all.join("other")]).await.unwrap() >= least);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_go_on_during_a_stalled_attempt_which_then_does_not_count() {
    let folder = tempfile::tempdir().unwrap();
    let node = NodeOptions::new().shards(4).env("RAFTKV_FAILPOINTS", "cut-pin=sleep(2500)").start();
    let client = node.client().await;
    let writes = Sequence::start(vec![client.clone()]);
    writes.advance(1).await;
    let stalled =
        client.admin().take_cut(&["default".into()], Duration::from_millis(20)).await.unwrap();
    assert!(stalled.cut == 0 && stalled.failure.contains("did not stand still"), "{stalled:?}");
    create(&client, folder.path(), None, &Options::new()).await.unwrap();
    last_key(&[&folder]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_trying_to_be_one_moment_and_otherwise_fails() {
    let (node, folder) = (NodeOptions::new().shards(2).start(), tempfile::tempdir().unwrap());
    let (admin, mut cuts) = (node.client().await.admin(), Vec::new());
    while cuts.len() < 32 {
        let cut = admin.take_cut(&["default".into()], MAX_PAUSE).await.unwrap().cut;
        cuts.extend((cut != 0).then_some(cut));
    }
    let run = |words: &str| {
        let words = words.replace('~', folder.path().to_str().unwrap());
        cli::run(&node.endpoint(), words.split(' ').chain(["--output=json"]))
    };
    let ran = run("backup create ~/a --timeout 2s");
    assert!(ran.code == 3 && ran.stderr.contains("32 backups are under way"), "{ran:?}");
    assert!(!folder.path().join("a/manifest.json").exists());
    admin.release_cut(cuts[0]).await.unwrap();
    for words in ["backup create ~/b", "backup create ~/c --max-pause 500ms"] {
        assert_eq!(run(words).json()[0]["one_moment"], true);
    }
    assert_eq!(run("backup create ~/d --max-pause 2s").code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_stream_ends_with_its_snapshot() {
    let node = NodeOptions::new().shards(2).start();
    let client = node.client().await;
    fill(&client, 256).await;
    let cut = client.admin().take_cut(&["default".into()], MAX_PAUSE).await.unwrap().cut;
    let request =
        message!(ReadShardRequest { content: ShardContent::Rows.into(), bytes_per_second: 4096 });
    let (_, mut stream) = client.admin().read_cut(cut, request).await.unwrap();
    client.admin().release_cut(cut).await.unwrap();
    while let Ok(message) = stream.next().await {
        assert!(message.is_some(), "the stream was read to its end");
    }
}

#[test]
fn a_series_keeps_its_newest_moment_and_the_keyspaces_that_did_not_fail() {
    let (node, folder) = (NodeOptions::new().shards(2).start(), tempfile::tempdir().unwrap());
    let run = |words: &str, code| {
        let words = words.replace('~', folder.path().to_str().unwrap());
        let ran = cli::run(&node.endpoint(), words.split(' ').chain(["--output=json"]));
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran.json()
    };
    let column =
        |name: &str| Vec::from_iter(run("backup list ~", 0).iter().map(|one| one[name].clone()));
    let create = "backup create ~ --all-keyspaces --keep 1";
    for option in ["", " --no-pause", " --no-pause"] {
        run(&format!("{create}{option}"), 0);
    }
    assert_eq!(column("one_moment"), [true, false]);
    run(create, 0);
    assert_eq!(column("one_moment"), [true]);

    run("keyspace create broken --shards 2", 0);
    run("shard delete broken.1 --force", 0);
    for _ in 0..2 {
        run(&format!("{create} --timeout 2s"), 3);
    }
    assert_eq!(column("state"), ["complete", "unfinished"]);
    let kept = run(&format!("backup verify {}/default", column("path")[1].as_str().unwrap()), 0);
    assert_eq!(kept[0]["one_moment"], true);

    // The series' own folder is a usage error, which names the newest finished backup.
    let paths = column("path");
    let (series, name) = paths[0].as_str().unwrap().rsplit_once('/').unwrap();
    for command in ["verify", "compare"] {
        let ran = cli::run(&node.endpoint(), ["backup", command, series]);
        assert!(ran.code == 2 && ran.stderr.contains(&format!("the newest is {name}")), "{ran:?}");
    }
}

#[test]
fn a_backup_that_is_not_one_moment_silences_no_alarm_and_is_restored_only_on_request() {
    let (node, folder) = (NodeOptions::new().shards(2).start(), tempfile::tempdir().unwrap());
    let run = |words: &str, code| {
        let words = words.replace('~', folder.path().to_str().unwrap());
        let ran = cli::run(&node.endpoint(), words.split(' '));
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran.text()
    };
    run("backup create ~/torn --no-pause", 0);
    run("backup list ~ --max-age 1h", 4);
    run("backup list ~ --max-age 1h --any-moment", 0);
    run("--keyspace none restore ~ --before now", 1);
    for words in [
        "put key whole",
        "backup create ~/whole",
        "put key later",
        "backup create ~/later --no-pause",
        "backup list ~ --max-age 1h",
        "--keyspace chosen restore ~ --before now",
        "--keyspace named restore ~ --before now --any-moment",
    ] {
        run(words, 0);
    }
    let get = |name| run(&format!("--keyspace {name} get key"), 0);
    assert_eq!(["chosen", "named"].map(get), ["whole\n", "later\n"]);
}
