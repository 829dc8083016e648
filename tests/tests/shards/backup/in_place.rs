//! Restores over a keyspace's data.

use std::{fs, path::Path, pin::pin, time::Duration};

use raft_kv_backup::{FromHistory, Options, Replaced, Stage, abort_restore, replace};
use raft_kv_client::{Before, Error, RaftKVClient, WatchOptions};
use raft_kv_tests::{
    cli,
    prefix::{Sequence, check_prefix},
};
use tokio::time::timeout;

use super::{Small, Watched, backup, fill, restore, seen};
use crate::support::three_nodes;

const PATIENCE: Duration = Duration::from_secs(120);

async fn go_back(client: &RaftKVClient, folder: &Path, save_to: &Path) -> Replaced {
    replace(client, folder, save_to, &Options::new()).await.unwrap()
}

/// Gives a restore of the first backup up at this point, as by a crash of its client.
async fn interrupt(small: &Small, save_to: &str, stage: Stage, percent: u64) {
    let (watched, folder, save_to) =
        (Watched::new(0), small.folder("first"), small.folder(save_to));
    let work = replace(&small.client, &folder, &save_to, &watched.options);
    watched.run_until(work, stage, percent).await;
}

fn status_of(small: &Small, key: &str) -> u16 {
    small.node.http().get(&format!("/kv/{key}?stale=true")).unwrap().status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_place_saves_every_acknowledged_write_outlasts_a_leader_and_can_be_undone() {
    let (mut cluster, folders) = (three_nodes(3), tempfile::tempdir().unwrap());
    let (client, watched) = (cluster.client().await, Watched::new(0));
    let [early, saved, again] = ["early", "saved", "again"].map(|name| folders.path().join(name));
    fill(&client, 512).await;
    let wanted = seen(&client).await;
    backup(&client, &early, None).await;
    client.delete("data/000000/000").await.unwrap();
    let mut lost = Vec::new();
    for key in 0..20 {
        lost.push(client.put(format!("counter/{key}"), "").await.unwrap().0);
    }
    let writes = Sequence::start(vec![client.clone()]);
    writes.advance(20).await;

    let mut work = pin!(replace(&client, &early, &saved, &watched.options));
    watched.run_until(work.as_mut(), Stage::Reading, 1).await;
    let acknowledged = writes.acknowledged();
    writes.stop().await;
    watched.run_until(work.as_mut(), Stage::Writing, 30).await;
    for place in 0..3 {
        for key in ["data%2F000000%2F001", "counter%2F0", "counter%2F1", "counter%2F2"] {
            let answer = cluster.request(place, "GET", &format!("/kv/{key}?stale=true"), "");
            assert_eq!(answer.status, 503, "node {place}: {}", answer.text());
        }
    }
    let leader = cluster.leader_of("shard_0").await;
    cluster.kill(leader);
    assert_eq!(work.await.unwrap().saved.as_ref(), Some(&saved));
    assert_eq!(seen(&client).await, wanted);
    assert!(client.scan("counter/").collect().await.unwrap().is_empty());
    let highest = lost.into_iter().max().unwrap();
    for key in 0..20 {
        assert!(client.put(format!("counter/{key}"), "").await.unwrap().0 > highest);
    }

    cluster.restart(leader);
    go_back(&client, &saved, &again).await;
    assert_eq!(client.get("data/000000/000").await.unwrap(), None);
    assert!(check_prefix(std::slice::from_ref(&client)).await.unwrap() >= acknowledged);
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_command_finishes_after_a_crash_at_any_step_and_keeps_the_saved_state() {
    let mut small = Small::new().await;
    let wanted = seen(&small.client).await;
    for (name, stage, percent, used) in [
        ("saving", Stage::Reading, 1, "saving.2"),
        ("writing", Stage::Writing, 30, "writing"),
        ("opening", Stage::Opening, 0, "opening"),
    ] {
        small.client.put("later", name).await.unwrap();
        interrupt(&small, name, stage, percent).await;
        small.node.kill();
        small.node.restart();
        assert_eq!(status_of(&small, "later"), 503, "{name}");
        let done = go_back(&small.client, &small.folder("first"), &small.folder(name)).await;
        assert_eq!(done.saved, Some(small.folder(used)));
        assert_eq!((&seen(&small.client).await, status_of(&small, "later")), (&wanted, 404));
        let copy = small.client.keyspace(name);
        restore(&copy, &small.folder(used)).await.unwrap();
        assert_eq!(copy.get("later").await.unwrap().unwrap(), name);
        assert_eq!(seen(&copy).await, wanted, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_restore_from_history_finishes_with_its_first_moment_even_after_a_purge() {
    let small = Small::new().await;
    let (client, work, options) = (&small.client, small.folder("work"), Options::new());
    let (wanted, past) = (seen(client).await, FromHistory::new(Before::Now, &work));
    for (name, stage, percent) in [("saving", Stage::Reading, 1), ("writing", Stage::Writing, 30)] {
        let (watched, save_to) = (Watched::new(0), small.folder(name));
        let mut first = Box::pin(past.replace(client, &save_to, &watched.options));
        // The moment is read before that.
        watched.run_until(first.as_mut(), Stage::Preparing, 0).await;
        watched.run_until(first, stage, percent).await;
        let elsewhere = FromHistory::new(Before::Now, small.folder("elsewhere"));
        let refusal = elsewhere.replace(client, &save_to, &options).await.unwrap_err();
        assert!(refusal.to_string().contains("give an exact time"), "{refusal}");
        if stage == Stage::Writing {
            client.admin().purge_history(None).await.unwrap();
        }
        past.replace(client, &save_to, &options).await.unwrap();
        assert_eq!(seen(client).await, wanted, "{name}");
        assert_eq!(fs::read_dir(&work).unwrap().count(), 0, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_reopens_the_keyspace_before_the_clearing_and_names_the_way_back_after_it() {
    let small = Small::new().await;
    let run = |words: &str| cli::run(&small.node.endpoint(), words.split(' '));
    let (first, saved) = (small.folder("first"), small.folder("saved"));
    small.client.put("later", "kept").await.unwrap();
    fs::create_dir_all(small.folder("home/photos")).unwrap();
    let refused = replace(&small.client, &first, &small.folder("home"), &Options::new()).await;
    assert!(refused.unwrap_err().to_string().contains("it is not empty"));
    assert_eq!(status_of(&small, "later"), 200);

    interrupt(&small, "half", Stage::Reading, 1).await;
    let aborted = run("restore --abort");
    assert!(aborted.text().contains("serves unchanged"), "{aborted:?}");
    assert_eq!(status_of(&small, "later"), 200);
    assert!(!small.client.admin().keyspace("default").await.unwrap().paused);

    interrupt(&small, "saved", Stage::Writing, 30).await;
    let way_back = format!("--keyspace default restore {} --replace", saved.display());
    let refused = abort_restore(&small.client, &Options::new()).await.unwrap_err();
    assert!(refused.to_string().contains(&way_back), "{refused}");
    assert!(restore(&small.client, &first).await.unwrap_err().contains("with --replace"));
    assert_ne!(run("keyspace resume default").code, 0);
    assert_eq!(status_of(&small, "later"), 503);
    let undone = run(&format!("{way_back} --save-to {}", small.folder("unused").display()));
    assert!(undone.text().contains("raft-kv-client keyspace resume default"), "{undone:?}");
    assert_eq!(small.client.get("later").await.unwrap().unwrap(), "kept");
    assert!(!small.folder("unused").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_concurrent_restores_the_later_one_wins_with_all_its_rows() {
    let small = Small::new().await;
    let (client, first, second) = (&small.client, small.folder("first"), small.folder("second"));
    for key in 0..20 {
        client.put(format!("data/000000/{key:03}"), "second").await.unwrap();
    }
    backup(client, &second, None).await;
    let wanted = seen(client).await;
    for (name, stage, percent) in [("saving", Stage::Reading, 1), ("writing", Stage::Writing, 30)] {
        let (watched, save_to) = (Watched::new(0), small.folder(name));
        let mut earlier = pin!(replace(client, &first, &save_to, &watched.options));
        watched.run_until(earlier.as_mut(), stage, percent).await;
        go_back(client, &second, &small.folder("later")).await;
        earlier.await.unwrap_err();
        assert_eq!(seen(client).await, wanted, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_span_a_restore_in_place_end_as_compacted() {
    let small = Small::new().await;
    let client = &small.client;
    let mut connected = client.watch("key").await.unwrap();
    client.put("key", "lost").await.unwrap();
    connected.next().await.unwrap();
    let token = connected.token().to_owned();
    go_back(client, &small.folder("first"), &small.folder("saved")).await;
    for _ in 0..10 {
        client.put("key", "new").await.unwrap();
    }
    let resumed = async {
        let mut watch = client.watch_with(WatchOptions::prefix("key").resume(token)).await?;
        watch.next().await
    };
    let ends = timeout(PATIENCE, async { [connected.next().await, resumed.await] }).await.unwrap();
    for end in ends {
        assert!(matches!(end, Err(Error::Compacted { .. })), "{end:?}");
    }
}
