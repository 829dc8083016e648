//! `backup follow`: its copy has the moments that history has, whatever dies meanwhile.

use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::UNIX_EPOCH,
};

use raft_kv_backup::{Error, Followed, Listed, Manifest, Options, State};
use raft_kv_client::{Before, Error as ClientError, NewKeyspace, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, Metrics, NodeOptions, binary, eventually, generator,
    prefix::{Sequence, check_prefix},
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    backup_before, mark, open_shop,
    oracle::{reshape, write},
    run, word_after,
};
use crate::{
    backup::retries,
    support::{OVER_WITHIN, four_nodes},
};

/// The command, which is killed when this is dropped.
struct Follower(Child);

impl Follower {
    fn start(endpoints: &str, folder: &Path, options: &str) -> Self {
        let mut command = Command::new(binary("raft-kv-client"));
        command.env("RAFT_KV_ENDPOINTS", endpoints).args(["backup", "follow"]).arg(folder);
        Follower(command.args(options.split(' ')).spawn().unwrap())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The backups that have got changes, the oldest first.
async fn chains(folder: &Path) -> Vec<Listed> {
    let mut all = raft_kv_backup::list(folder, &Options::new()).await.unwrap_or_default();
    all.retain(|one| one.state == State::Complete && one.followed_unix_ms.is_some());
    all
}

/// Waits until a copy has every write so far, and returns a time with them.
async fn copied(client: &RaftKVClient, folder: &Path) -> u64 {
    let now = mark(client).await;
    eventually("the copy to catch up", OVER_WITHIN, async || {
        chains(folder).await.last()?.followed_unix_ms.filter(|until| *until > now)
    })
    .await
}

/// Restores a copy as it was at a time into a client's keyspace.
async fn restore_at(folder: &Path, unix_ms: u64, target: &RaftKVClient) {
    let (work, options) = (tempfile::tempdir().unwrap(), Options::new());
    let copy = Followed::find(folder, &options).await.unwrap().unwrap();
    copy.back_up(Before::UnixMs(unix_ms), work.path(), &options).await.unwrap();
    Box::pin(raft_kv_backup::restore(target, work.path(), &options)).await.unwrap();
}

/// The files of a chain's changes, the oldest first.
fn links(chain: &Listed) -> Vec<PathBuf> {
    let files =
        fs::read_dir(chain.path.join("changes")).unwrap().map(|entry| entry.unwrap().path());
    let is_link = |path: &PathBuf| path.file_name().unwrap().len() > "manifest.draft".len();
    let mut links = Vec::from_iter(files.filter(is_link));
    links.sort();
    links
}

/// A manifest without what differs between two backups of one moment: the outcomes, and so the id and the format.
fn content(mut manifest: Manifest) -> Manifest {
    (manifest.id, manifest.format) = Default::default();
    manifest.plugins.sort_by(|one, other| one.sha256.cmp(&other.sha256));
    for part in &mut manifest.parts {
        // Blocks end elsewhere, and a node may send an empty one for messages.
        (part.outcomes, part.has_messages) = (None, false);
        (part.file.bytes, part.file.xxh3) = Default::default();
    }
    manifest
}

/// Compares each moment of a copy with history, and returns how many of those with changes history still had.
async fn compare_with_history(client: &RaftKVClient, folder: &Path) -> usize {
    let (options, mut matched) = (Options::new(), 0);
    let backups = Vec::from_iter(chains(folder).await.iter().map(|one| one.created_unix_ms));
    let copy = Followed::find(folder, &options).await.unwrap().unwrap();
    for unix_ms in copy.moments() {
        let work = tempfile::tempdir().unwrap();
        let folded = copy.back_up(Before::UnixMs(unix_ms), work.path(), &options).await.unwrap();
        assert_eq!(raft_kv_backup::verify(work.path(), &options).await.unwrap(), folded);
        match backup_before(client, unix_ms).await {
            Ok(wanted) if wanted.created_unix_ms == unix_ms => {
                assert_eq!(content(folded), content(wanted));
                matched += usize::from(!backups.contains(&unix_ms));
            }
            // The only note of a shard was on the node that is down.
            Ok(_) | Err(Error::Cluster(ClientError::Conflict { .. })) => {}
            Err(error) => panic!("at {unix_ms}: {error}"),
        }
    }
    matched
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fold_equals_the_backup_of_its_moment_under_splits_merges_and_kills() {
    let (mut cluster, mut rng) = (four_nodes(2), generator());
    let (client, is_over) = (cluster.client().await, Cell::new(false));
    let (admin, endpoints) = (client.admin(), cluster.endpoints().join(","));
    let postman = wat::parse_str(include_str!("../../../fixtures/postman.wat")).unwrap();
    admin.upload(postman).await.unwrap();
    let with_messages = NewKeyspace::new("mail").plugin("postman").slots(8).shards(2);
    admin.create_keyspace(with_messages).await.unwrap();
    let (root, mail) = (tempfile::tempdir().unwrap(), client.keyspace("mail"));
    let [of_kv, of_mail] = ["default", "mail"].map(|name| root.path().join(name));
    let start = || {
        [(&of_kv, "--keyspace default"), (&of_mail, "--keyspace mail")]
            .map(|(folder, options)| Follower::start(&endpoints, folder, options))
    };
    let caught_up = async || tokio::join!(copied(&client, &of_kv), copied(&mail, &of_mail));
    mark(&client).await;
    mark(&mail).await;

    let [one, two, three, four] = [(); 4].map(|()| StdRng::from_rng(&mut rng));
    let story = async {
        let mut followers = start();
        caught_up().await;
        tokio::join!(reshape(&admin, "default", one), reshape(&admin, "mail", two));
        drop(followers);
        followers = start();
        caught_up().await;
        cluster.kill(0);
        // The first may be a new backup, so the second has changes.
        caught_up().await;
        caught_up().await;
        drop(followers);
        is_over.set(true);
    };
    tokio::join!(
        story,
        write(&client, "default", three, &is_over),
        write(&client, "mail", four, &is_over),
    );
    cluster.restart(0);
    cluster.wait_for_connections();
    for (client, folder) in [(&client.keyspace("default"), &of_kv), (&mail, &of_mail)] {
        assert!(compare_with_history(client, folder).await > 0, "{}", folder.display());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_follower_goes_on_and_its_encrypted_copy_restores_each_time() {
    let node = NodeOptions::new().shards(1).start();
    let (client, folder) = (node.client().await, node.folder().join("copy"));
    #[allow(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
    let key = age::x25519::Identity::generate();
    #[allow(deprecated, reason = "as above")]
    let (public, secret) = (key.to_public().to_string(), key.to_string());
    fs::write(node.folder().join("public"), public).unwrap();
    fs::write(node.folder().join("secret"), age::secrecy::ExposeSecret::expose_secret(&secret))
        .unwrap();
    let options = format!("--recipients {}/public", node.folder().display());
    client.put("gone", "soon").await.unwrap();
    let follower = Follower::start(&node.endpoint(), &folder, &options);
    copied(&client, &folder).await;
    assert!(run(&node, "backup follow ~/copy", 2).contains("another command is writing"));
    client.put("price", "twenty-five").await.unwrap();
    client.delete("gone").await.unwrap();
    let good = copied(&client, &folder).await;
    drop(follower);

    let listed = run(&node, "backup list ~/copy --max-age 1h", 0);
    let time = word_after(&listed, "has the changes up to ").trim_end_matches(',');

    // As if it had been killed in the middle of a file, and of its head.
    let chain = chains(&folder).await.remove(0);
    let torn = format!("{good}-{good}-{0:016x}-{0:016x}.age", 7);
    for name in [torn.as_str(), "manifest.draft"] {
        fs::write(chain.path.join("changes").join(name), "torn").unwrap();
    }
    run(&node, "keyspace create other", 0);
    client.put("price", "wrong").await.unwrap();
    for (line, words) in [
        ("backup follow ~/copy", "add --recipients"),
        ("restore ~/copy", "this is a continuous backup"),
        ("--keyspace other backup follow ~/copy", "another keyspace, default"),
        ("--keyspace other backup follow ~", "it has other files"),
    ] {
        assert!(run(&node, line, 2).contains(words), "{line}");
    }
    let follower = Follower::start(&node.endpoint(), &folder, &options);
    let bad = copied(&client, &folder).await;
    let files = links(&chain);
    copied(&client, &folder).await;
    drop(follower);
    assert_eq!((chains(&folder).await.len(), links(&chain)), (1, files.clone()), "it is idle");
    let metric = "raftkv_keyspace_followed_timestamp_seconds";
    assert!(Metrics::of(&node).sum(metric, &["keyspace=\"default\""]) >= (bad / 1000) as f64);
    run(&node, "backup list ~/copy --max-age 1ms", 4);

    let restore = |words: &str, code| {
        run(&node, &format!("restore ~/copy --identity ~/secret --work-dir ~/work {words}"), code)
    };
    assert!(restore("--before 1h --keyspace early", 3).contains("the oldest moment is"));
    restore("--before now --keyspace latest", 0);
    assert_eq!(client.keyspace("latest").get("price").await.unwrap().unwrap(), "wrong");
    assert!(restore(&format!("--before {time} --replace --save-to ~/saved"), 0).contains("paused"));
    assert_eq!(client.get("price").await.unwrap().unwrap(), "twenty-five");
    assert_eq!(client.get("gone").await.unwrap(), None);
    assert!(node.folder().join("saved/manifest.json.age").exists());

    // The older chain does not pass for a newer one that has lost its head.
    let headless = folder.join("follow-20990101T000000Z-00000000");
    fs::create_dir_all(headless.join("changes")).unwrap();
    fs::write(headless.join("changes").join(&torn), "torn").unwrap();
    assert!(restore("--before now --keyspace stale", 4).contains("head.json is missing"));
    run(&node, "backup verify ~/copy --identity ~/secret", 4);
    fs::remove_dir_all(headless).unwrap();

    run(&node, "backup verify ~/copy --identity ~/secret", 0);
    let last = files.last().unwrap();
    let mut stored = fs::read(last).unwrap();
    assert!(!stored.windows(5).any(|bytes| bytes == b"wrong"));
    *stored.last_mut().unwrap() ^= 1;
    fs::write(last, stored).unwrap();
    run(&node, "backup verify ~/copy --identity ~/secret", 4);
    restore("--before now --keyspace damaged", 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_begins_a_new_backup_and_the_old_one_is_deleted_in_time() {
    let (node, other) =
        (NodeOptions::new().shards(1).start(), NodeOptions::new().shards(1).start());
    let (client, folder) = (node.client().await, node.folder().join("copy"));
    let follower = Follower::start(&node.endpoint(), &folder, "--keep-for 1ms");
    copied(&client, &folder).await;
    drop(follower);
    let first = chains(&folder).await.remove(0).path;
    let foreign = run(&other, &format!("backup follow {}", folder.display()), 2);
    assert!(foreign.contains("another cluster"), "{foreign}");

    client.put("key", "purged").await.unwrap();
    run(&node, "history purge --force", 0);
    mark(&client).await;
    let follower = Follower::start(&node.endpoint(), &folder, "--keep-for 1ms");
    copied(&client, &folder).await;
    eventually("the deletion", OVER_WITHIN, async || (!first.exists()).then_some(())).await;
    drop(follower);
    run(&node, "restore ~/copy --before now --keyspace copy --work-dir ~/work", 0);
    assert_eq!(client.keyspace("copy").get("key").await.unwrap().unwrap(), "purged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_retried_across_the_restore_of_a_copy_takes_effect_once() {
    let node = NodeOptions::new().shards(2).start();
    let client = node.client().await;
    let follow =
        |name| Follower::start(&node.endpoint(), &node.folder().join(name), "--keyspace default");
    let caught_up = async |name: &str| copied(&client, &node.folder().join(name)).await;
    retries::put_long_values(&client).await;
    mark(&client).await;
    // One copy has the outcomes in its changes, and the other in the backup below its changes.
    let early = follow("early");
    caught_up("early").await;
    let answers = retries::write(&node, "default");
    assert!(answers[..4].iter().all(|(status, _)| *status == 200), "{answers:?}");
    let late = follow("late");
    caught_up("late").await;
    client.put("key-after", "").await.unwrap();
    // This writes the sessions' rows again, without the outcomes that are stored beside them.
    let retried = retries::write(&node, "default");
    let times = tokio::join!(caught_up("early"), caught_up("late"));
    drop((early, late));

    for (name, unix_ms) in [("early", times.0), ("late", times.1)] {
        restore_at(&node.folder().join(name), unix_ms, &client.keyspace(name)).await;
        assert_eq!(retries::write(&node, name)[..4], retried[..4], "{name}");
        assert_eq!(retries::counts(&node, name).await, vec![Some("100".to_owned()); 6], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reported_time_has_every_earlier_write_although_the_leader_is_cut_off_and_returns() {
    let cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).proxies().start();
    cluster.stop_balancer();
    let leader = cluster.leader_of("shard_0").await;
    let other = cluster.node((leader + 1) % 3);
    let (client, folder) = (other.client().await, other.folder().join("copy"));
    mark(&client).await;
    let follower = Follower::start(&other.endpoint(), &folder, "--keyspace default");
    let (writes, is_over) = (Sequence::start(vec![client.clone()]), Cell::new(false));
    // Each write, with a time at which it had been acknowledged.
    let note_writes = async {
        let mut noted = Vec::new();
        while !is_over.get() {
            let number = writes.advance(1).await;
            noted.push((number, UNIX_EPOCH.elapsed().unwrap().as_millis() as u64));
        }
        noted
    };
    let story = async {
        let next_time = async || {
            writes.advance(20).await;
            copied(&client, &folder).await
        };
        let before = next_time().await;
        cluster.isolate(leader);
        let during = next_time().await;
        cluster.heal();
        cluster.wait_for_connections();
        let after = next_time().await;
        is_over.set(true);
        [before, during, after]
    };
    let (noted, times) = tokio::join!(note_writes, story);
    drop(follower);
    writes.stop().await;

    for unix_ms in times {
        let target = client.keyspace(format!("at{unix_ms}"));
        restore_at(&folder, unix_ms, &target).await;
        let (least, _) = *noted.iter().rfind(|(_, at_ms)| *at_ms < unix_ms).unwrap();
        let last = check_prefix(&[target]).await.unwrap();
        assert!(last >= least, "at {unix_ms}, write {least} was acknowledged; the copy has {last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_has_the_plugin_and_the_layout_of_each_time_around_an_activation() {
    let [node, new] = [(); 2].map(|()| NodeOptions::new().shards(1).start());
    let (shop, folder) = (open_shop(&node.client().await).await, node.folder().join("copy"));
    shop.apply("seat", "25").await.unwrap();
    mark(&shop).await;
    let follower = Follower::start(&node.endpoint(), &folder, "--keyspace shop");
    let before = copied(&shop, &folder).await;
    run(&node, "--keyspace shop plugin activate prices 0.2.0", 0);
    let after = copied(&shop, &folder).await;
    drop(follower);
    assert_eq!(chains(&folder).await.len(), 1, "the changes have the module and the migration");

    // The other cluster has neither module.
    for (name, unix_ms, version, price) in
        [("before", before, "0.1.0", "25"), ("after", after, "0.2.0", "2500")]
    {
        let target = new.client().await.keyspace(name);
        restore_at(&folder, unix_ms, &target).await;
        assert_eq!(target.query("seat", "?").await.unwrap(), price);
        let restored = backup_before(&target, mark(&target).await).await.unwrap();
        assert_eq!(
            Vec::from_iter(restored.plugins.iter().map(|it| it.version.as_str())),
            [version]
        );
    }
}
