//! Backups, restores, exports and imports of keyspaces.

mod closed;
mod messages;

use std::{fs, path::PathBuf, pin::pin, time::Duration};

use raft_kv_backup::{Error as BackupError, Manifest, Options, Stage};
use raft_kv_client::{Activation, Change, Error, Operation, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{
        ListKeyspacesRequest, ReadShardRequest, RestoreRowsRequest, RestoreShardRequest,
        restore_shard_request::Step,
    },
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, grpc};
use tempfile::TempDir;
use tokio::{sync::watch, time::timeout};

/// A folder for backups. `~` stands for it in a command.
struct Shell(TempDir);

impl Shell {
    fn new() -> Self {
        Shell(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn manifest(&self, name: &str) -> Manifest {
        Manifest::read(&self.path(name)).unwrap()
    }

    fn run(&self, node: &Node, words: &str) -> cli::Ran {
        let folder = self.0.path().to_str().unwrap();
        cli::run(&node.endpoint(), words.split(' ').map(|word| word.replace('~', folder)))
    }

    fn ok(&self, node: &Node, words: &str) -> cli::Ran {
        let ran = self.run(node, words);
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
        ran
    }

    fn fails(&self, node: &Node, words: &str, code: i32, message: &str) {
        let ran = self.run(node, words);
        assert!(ran.code == code && ran.stderr.contains(message), "{words}: {ran:?}");
    }

    /// All keys of a keyspace, with their values and versions.
    fn keys(&self, node: &Node, keyspace: &str) -> String {
        self.ok(node, &format!("--keyspace {keyspace} scan key --output json")).text()
    }
}

fn small_node() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

async fn fill(client: &RaftKVClient, value: &str) {
    let puts = (0..200).map(|number| Operation::put(format!("key{number}"), value.to_owned()));
    for outcome in client.batch(puts.collect::<Vec<_>>()).await.unwrap() {
        outcome.unwrap();
    }
}

/// Options, and a future that ends when their work reports a stage.
fn watch_for(stage: Stage) -> (Options, impl Future<Output = ()>) {
    let (sender, mut reached) = watch::channel(false);
    let options = Options::new().on_progress(move |progress| {
        sender.send_modify(|reached| *reached |= progress.stage == stage);
    });
    (options, async move { drop(reached.wait_for(|reached| *reached).await.unwrap()) })
}

/// Drives a backup or a restore up to a point.
async fn run_until(
    point: impl Future<Output = ()>,
    work: impl Future<Output = raft_kv_backup::Result<Manifest>>,
) {
    tokio::select! {
        biased;
        () = point => {}
        ended = work => panic!("it ended too early: {ended:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_brings_its_rows_and_settings_into_a_new_or_an_empty_keyspace() {
    let (shell, node) = (Shell::new(), small_node().start());
    let client = node.client().await;
    fill(&client, "of default").await;
    assert_eq!(shell.ok(&node, "backup create ~/default").stderr, "");
    let quotas = "--max-rate 90000 --max-bytes 1000000";
    shell.ok(&node, &format!("keyspace create shop --slots 12 --shards 2 --config a {quotas}"));
    let (shop, admin) = (client.keyspace("shop"), client.admin());
    fill(&shop, "of shop").await;
    let kv = admin.keyspace("shop").await.unwrap().plugin.unwrap();
    let other = Activation::new(kv.name, kv.version).shards(["shop.1"]).limits(70_000_000, 0);
    shop.admin().change(Change::ActivatePlugin(other.config(vec![0xff]))).await.unwrap();
    assert_eq!(shell.ok(&node, "--keyspace shop backup create ~/shop").stderr, "");
    assert_eq!([shell.manifest("default").format, shell.manifest("shop").format], [5, 5]);
    let keys = shell.keys(&node, "shop");
    assert_eq!(keys.matches("of shop").count(), 200);

    shell.fails(&node, "restore ~/shop", 3, "shard shop.0 has data");
    shell.fails(&node, "--keyspace default restore ~/shop", 3, "keyspace default has 256");
    let foreign = "--keyspace default backup create ~/next --base ~/shop";
    shell.fails(&node, foreign, 3, "keyspace shop, not of default");
    shell.ok(&node, "keyspace create empty --plugin lock --slots 12 --max-rate 80000");
    shell.ok(&node, "--keyspace empty restore ~/shop");
    shell.ok(&node, "keyspace delete shop --force");
    shell.ok(&node, "--keyspace copy restore ~/shop");
    shell.ok(&node, "restore ~/shop");
    for (name, max_rate) in [("empty", 80_000), ("copy", 90_000), ("shop", 90_000)] {
        assert_eq!(shell.keys(&node, name), keys, "{name}");
        shell.ok(&node, &format!("--keyspace {name} backup compare ~/shop"));
        shell.ok(&node, &format!("--keyspace {name} backup create ~/of-{name}"));
        let Manifest { keyspace, parts, .. } = shell.manifest(&format!("of-{name}"));
        assert_eq!((keyspace.max_rate, keyspace.max_bytes), (max_rate, 1_000_000), "{name}");
        let setups: Vec<_> =
            parts.iter().map(|part| (part.slots[0], part.fuel, &part.config[..])).collect();
        assert_eq!(setups, [([0, 6], 0, &b"a"[..]), ([6, 12], 70_000_000, b"\xff")], "{name}");
        assert_eq!(admin.keyspace(name).await.unwrap().plugin.unwrap().name, "kv", "{name}");
    }

    shell.ok(&node, "--keyspace old restore ~/default");
    assert_eq!(shell.keys(&node, "old"), shell.keys(&node, "default"));
    let lines = shell.ok(&node, "--keyspace shop export").stdout;
    fs::write(shell.path("lines"), &lines).unwrap();
    shell.ok(&node, "keyspace quota old --max-rate 100");
    shell.ok(&node, "--keyspace old import ~/lines");
    assert_eq!(shell.ok(&node, "--keyspace old export").stdout, lines);
    shell.ok(&node, "backup compare ~/default");
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_backups_and_restores_stay_in_their_keyspace_even_if_its_slots_are_reused() {
    let (shell, node) = (Shell::new(), small_node().start());
    let (client, folder) = (node.client().await, shell.path("shop"));
    shell.ok(&node, "keyspace create shop --slots 64 --shards 2");
    fill(&client.keyspace("shop"), "value").await;
    shell.ok(&node, "--keyspace shop backup create ~/shop");
    let interrupt = async |name| {
        let (keyspace, (options, writing)) = (client.keyspace(name), watch_for(Stage::Writing));
        run_until(writing, raft_kv_backup::restore(&keyspace, &folder, &options)).await;
        client.keyspace(name).admin()
    };
    let (first, second) = (interrupt("first").await, interrupt("second").await);
    let status = |name| node.http().get(&format!("/ks/{name}/kv/key0")).unwrap().status;
    assert_eq!(["shop", "first", "second"].map(status), [200, 503, 503]);
    let shards = client.status().await.unwrap().shards;
    let shard = |name| shards.iter().find(|shard| shard.name == name).unwrap();
    assert_eq!(shard("second.0").generation, shard("second.1").generation);
    assert_ne!(shard("first.0").generation, shard("second.0").generation);

    // Both take rows of the same backup, and the slots of `second` follow those of `first`.
    let (backup, group) = (shell.manifest("shop").id.0, shard("second.0").group);
    let rows = |slot| {
        message!(RestoreRowsRequest { backup, slot, rows: b"\x01\0\0\0\0\0\0\0?"[..].into() })
    };
    for slot in [64, u32::MAX] {
        let read = first.read_shard(message!(ReadShardRequest { slot })).await;
        for beyond in [first.restore_rows(rows(slot)).await, read.map(drop)] {
            assert!(matches!(beyond, Err(Error::InvalidArgument { .. })), "{beyond:?}");
        }
    }
    let seal = message!(RestoreShardRequest { group, backup, step: Step::Seal.into() });
    let foreign = first.restore_shard(seal).await;
    assert!(matches!(foreign, Err(Error::NotFound { .. })), "{foreign:?}");

    shell.fails(
        &node,
        "backup create ~/all --all-keyspaces",
        3,
        "keyspace first: a backup is being",
    );
    shell.fails(&node, "backup verify ~/all", 4, "the backup did not finish");
    shell.ok(&node, "backup verify ~/all/shop");
    assert!(shell.ok(&node, "restore --abort").text().contains("frozen in first, second"));
    shell.ok(&node, "--keyspace first restore --abort");
    assert_eq!((shell.keys(&node, "first").as_str(), status("second")), ("", 503));

    shell.ok(&node, "keyspace delete second --force");
    drop(interrupt("second").await);
    let late = second.restore_rows(rows(0)).await;
    assert!(matches!(late, Err(Error::NotFound { .. })), "{late:?}");
    shell.ok(&node, "--keyspace second restore ~/shop");
    assert_eq!(shell.keys(&node, "second"), shell.keys(&node, "shop"));

    let (shop, mixed) = (client.keyspace("shop"), shell.path("mixed"));
    let (options, reading) = watch_for(Stage::Reading);
    let mut backing_up = pin!(raft_kv_backup::create(&shop, &mixed, None, &options));
    run_until(reading, &mut backing_up).await;
    shell.ok(&node, "keyspace delete shop --force");
    shell.ok(&node, "keyspace create shop --slots 64 --shards 2");
    let ended = backing_up.await;
    assert!(matches!(ended, Err(BackupError::Cluster(Error::NotFound { .. }))), "{ended:?}");

    let again = raft_kv_backup::create(&shop, &shell.path("again"), None, &options).await;
    for stale in [again, raft_kv_backup::restore(&shop, &folder, &options).await] {
        assert!(stale.unwrap_err().to_string().contains("keyspace shop was deleted"));
    }
    raft_kv_backup::restore(&client.keyspace("shop"), &folder, &options).await.unwrap();
    assert_eq!(shell.keys(&node, "shop"), shell.keys(&node, "second"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_goes_to_a_keyspace_whose_plugin_has_other_limits() {
    let (shell, node) = (Shell::new(), small_node().default_plugin().start());
    for words in ["put key value", "backup create ~/all --all-keyspaces", "delete key"] {
        shell.ok(&node, words);
    }
    let kv = shell.manifest("all/default").plugins.remove(0);
    let other = Activation::new(kv.name, kv.version).limits(70_000_000, 0);
    node.client().await.admin().change(Change::ActivatePlugin(other)).await.unwrap();
    shell.ok(&node, "restore ~/all");
    assert_eq!(shell.ok(&node, "get key").text(), "value\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_meta_group_gives_no_list_for_a_backup_of_all_keyspaces() {
    let impatient = small_node().env("RAFT_KV_LIMITS_REQUEST_TIMEOUT_MS", "1000");
    let mut cluster = ClusterOptions::new().node(impatient).start();
    cluster.kill(1);
    cluster.kill(2);
    let mut admin = grpc::admin(cluster.node(0).channel().await);
    let list = |linearizable| message!(ListKeyspacesRequest { linearizable });
    assert_eq!(admin.list_keyspaces(list(false)).await.unwrap().get_ref().keyspaces.len(), 1);
    // A leader's lease outlasts its majority for a moment.
    let refusal = async {
        loop {
            if let Err(status) = admin.list_keyspaces(list(true)).await {
                break status;
            }
        }
    };
    let refusal = timeout(Duration::from_secs(60), refusal).await.unwrap();
    assert!(refusal.message().contains("which keyspaces exist"), "{refusal}");
}

#[test]
fn a_backup_leaves_no_keyspace_out_unless_one_is_named_and_a_set_brings_all_into_a_new_cluster() {
    let (shell, old, new) = (Shell::new(), small_node().start(), small_node().start());
    for words in [
        "keyspace create jobs --plugin queue",
        "keyspace create shop --slots 1",
        r#"--keyspace jobs call mail {"op":"send","body":"hello"}"#,
        r#"--keyspace jobs call later {"op":"send","body":"hello","delay_ms":3600000}"#,
        "--keyspace shop put key tea",
        "put key value --ttl 1h",
    ] {
        shell.ok(&old, words);
    }
    shell.fails(
        &old,
        "backup create ~/nightly",
        2,
        "leave out jobs and 1 more: add --all-keyspaces",
    );
    assert!(!shell.path("nightly").exists());
    shell.ok(&old, "--keyspace default backup create ~/nightly");
    let column = |node, words: &str, field: &str| {
        let lines = shell.ok(node, &format!("{words} --output json")).json();
        lines.iter().map(|line| line[field].clone()).collect::<Vec<_>>()
    };
    for (words, unchanged) in
        [("~/all --base ~/nightly", [1, 0, 0]), ("~/next --base ~/all", [1; 3])]
    {
        let words = format!("backup create --all-keyspaces {words}");
        assert_eq!(column(&old, &words, "unchanged_shards"), unchanged);
    }
    assert_eq!(column(&old, "backup verify ~/all", "keyspace"), ["default", "jobs", "shop"]);
    shell.fails(&old, "--keyspace shop backup create ~/no --all-keyspaces", 2, "leave one out");
    shell.fails(&new, "--keyspace shop restore ~/all", 3, "name its sub-folder");

    fs::remove_dir_all(shell.path("next/default")).unwrap();
    shell.fails(&new, "restore ~/next", 4, "default is missing");
    fs::rename(shell.path("nightly"), shell.path("next/default")).unwrap();
    shell.fails(&new, "backup verify ~/next", 4, "default is not backup");
    let index = shell.path("next/keyspaces.json");
    fs::write(&index, fs::read_to_string(&index).unwrap().replace("jobs", "job")).unwrap();
    shell.fails(&new, "backup verify ~/next", 4, "does not match its own checksum");
    shell.ok(&new, "keyspace create shop --slots 1");
    shell.ok(&new, "--keyspace shop put key mine");
    shell.fails(&new, "restore ~/all", 3, "keyspace shop: shard shop.0 has data");
    assert_eq!(shell.keys(&new, "default"), "");

    shell.ok(&new, "keyspace delete shop --force");
    shell.ok(&new, "restore ~/all/default");
    assert_eq!(column(&new, "restore ~/all", "skipped"), [true, false, false]);
    shell.ok(&new, "backup compare ~/all");
    assert_eq!(shell.ok(&new, "--keyspace shop get key").text(), "tea\n");
    let receive = r#"--keyspace jobs call mail {"op":"receive","visibility_ms":600000}"#;
    assert!(shell.ok(&new, receive).text().contains("hello"));
    shell.fails(&new, "backup compare ~/all", 4, "keyspace jobs: the cluster differs");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_role_of_a_keyspace_gives_only_its_rows_and_modules() {
    let shell = Shell::new();
    let mut node = small_node().arg("--auth-file").arg(shell.path("users")).create();
    let users = ["root --admin", "all --backup", "own --keyspace locks --backup --home locks"];
    let [root, all, own] = users.map(|words| {
        shell.ok(&node, &format!("user --auth-file ~/users add {words}")).text().trim().to_owned()
    });
    node.launch();
    node.wait_until_ready();
    shell.ok(&node, &format!("--token {root} keyspace create locks --plugin lock"));
    shell.ok(&node, &format!("--token {all} backup create ~/all --all-keyspaces"));
    shell.ok(&node, &format!("--token {own} backup create ~/home"));
    assert_eq!(shell.manifest("home").keyspace.name, "locks");
    shell.ok(&node, &format!("--token {own} backup compare ~/home"));
    for (words, role) in [
        ("--keyspace default backup create ~/other", "role backup"),
        ("backup create ~/others --all-keyspaces", "role backup"),
        ("restore ~/home", "role admin"),
        ("--keyspace copy restore ~/home", "role admin"),
    ] {
        shell.fails(&node, &format!("--token {own} {words}"), 5, role);
    }

    let kv = shell.manifest("all/default").plugins.remove(0).sha256;
    let download = async |token: &str| {
        let builder = RaftKVClient::builder().endpoints(node.endpoint()).token(token);
        builder.keyspace("locks").connect().await.unwrap().admin().download_plugin(&kv).await
    };
    assert!(download(&all).await.unwrap().starts_with(b"\0asm"));
    assert!(matches!(download(&own).await, Err(Error::PermissionDenied { .. })));

    // A client without keyspaces sends no name.
    let mut unnamed = tonic::Request::new(ReadShardRequest::default());
    unnamed.metadata_mut().insert("authorization", format!("Bearer {own}").parse().unwrap());
    let refused = grpc::admin(node.channel().await).read_shard(unnamed).await.unwrap_err();
    assert!(refused.message().contains("has to name its keyspace"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_keeps_its_id_and_quotas_and_goes_to_the_plugin_of_any_of_its_names_backups() {
    let (shell, node) = (Shell::new(), small_node().start());
    let client = node.client().await;
    shell.ok(&node, "keyspace create shop --slots 4 --config old");
    fill(&client.keyspace("shop"), "first life").await;
    let keys = shell.keys(&node, "shop");
    shell.ok(&node, "--keyspace shop backup create ~/first");
    shell.ok(&node, "keyspace delete shop --force");
    shell.ok(&node, "keyspace create shop --plugin queue --slots 4 --shards 2 --max-rate 80000");
    shell.ok(&node, r#"--keyspace shop call mail {"op":"send","body":"hello"}"#);
    let view = async || client.admin().keyspace("shop").await.unwrap();
    let before = view().await;

    shell.fails(&node, "restore ~/first", 3, "add --replace");
    shell.fails(&node, "--keyspace default restore ~/first --replace", 3, "default has 256");
    let done = shell.ok(&node, "restore ~/first --replace --save-to ~/saved --output json").json();
    assert_eq!(done[0]["saved"], shell.path("saved").to_str().unwrap());
    assert_eq!(shell.keys(&node, "shop"), keys);
    let after = view().await;
    assert_eq!((after.id, &after.shards, after.max_rate), (before.id, &before.shards, 80_000));
    assert_eq!((&*after.plugin.unwrap().name, &after.config[..]), ("kv", &b"old"[..]));
    assert!(after.paused && !after.replacing);

    shell.ok(&node, "restore ~/saved --replace --save-to ~/saved");
    let receive = r#"--keyspace shop call mail {"op":"receive","visibility_ms":600000}"#;
    assert!(shell.ok(&node, receive).text().contains("hello"));
    shell.ok(&node, "restore ~/saved.2 --replace --save-to ~/last");
    assert_eq!(shell.keys(&node, "shop"), keys);

    let (copy, paused) = (client.keyspace("copy"), Options::new().paused(true));
    raft_kv_backup::restore(&copy, &shell.path("first"), &paused).await.unwrap();
    shell.ok(&node, "backup create ~/all --all-keyspaces");
    for was_paused in [true, false] {
        assert_eq!(client.admin().resume_keyspace("copy").await.unwrap(), was_paused);
    }

    // Only the keyspaces that were paused at the backup come back paused.
    let new = small_node().start();
    let warnings = shell.ok(&new, "restore ~/all").stderr;
    assert!(warnings.contains("keyspace resume copy"), "{warnings}");
    let admin = new.client().await.admin();
    for (name, was_paused) in [("copy", true), ("default", false)] {
        assert_eq!(admin.resume_keyspace(name).await.unwrap(), was_paused, "{name}");
    }
}
