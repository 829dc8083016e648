//! Clients that keep trying see no keyspace before its restore is complete.

use std::{thread, time::Duration};

use raft_kv_backup::Stage;
use raft_kv_client::{NewKeyspace, Quota};
use raft_kv_proto::{keyspace::RestoreMark, message};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, wait_for};

use super::{RestoreShardRequest, Shell, Step, run_until, small_node, watch_for};

const LIMIT: Duration = Duration::from_secs(60);
const ACQUIRE: &str = r#"{"op":"acquire","lock":"l","owner":"ann","ttl_ms":600000}"#;

/// The first answer that a shard gives.
fn first_answer(node: &Node, target: &str, body: &str) -> String {
    let (mut http, method) = (node.http(), if body.is_empty() { "GET" } else { "POST" });
    wait_for(target, LIMIT, || {
        let answer = http.request(method, target, body.as_bytes()).unwrap();
        (answer.status != 503 && !answer.text().contains("unknown_keyspace")).then(|| answer.text())
    })
}

#[test]
fn the_first_answer_of_any_node_has_the_rows_of_the_backup() {
    let shell = Shell::new();
    let cluster = ClusterOptions::new().node(small_node()).start();
    let node = cluster.node(0);
    for words in [
        "keyspace create locks --plugin lock",
        "keyspace create shop --shards 2",
        "--keyspace shop put key tea",
        &format!("--keyspace locks call l {ACQUIRE}"),
        "backup create ~/all --all-keyspaces",
        "keyspace delete locks --force",
        "keyspace delete shop --force",
    ] {
        shell.ok(node, words);
    }
    let as_bob = ACQUIRE.replace("ann", "bob");
    thread::scope(|scope| {
        for node in (0..3).map(|place| cluster.node(place)) {
            assert!(!shell.ok(node, "keyspace list").text().contains("shop"));
            for (target, body, wanted) in [
                ("/ks/locks/apply/l", as_bob.as_str(), "ann"),
                ("/ks/shop/kv/key", "", "tea"),
                ("/ks/shop/kv/key?stale=true", "", "tea"),
                ("/ks/shop/kv?prefix=k", "", "tea"),
            ] {
                scope.spawn(move || {
                    let answer = first_answer(node, target, body);
                    assert!(answer.contains(wanted), "{target}: {answer}");
                });
            }
        }
        shell.ok(node, "restore ~/all");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_stays_closed_after_a_crash_until_it_is_restored_or_given_up() {
    let (shell, mut node) = (Shell::new(), small_node().start());
    for words in [
        "keyspace create shop --events keys",
        "--keyspace shop put key tea",
        "--keyspace shop backup create ~/shop",
    ] {
        shell.ok(&node, words);
    }
    let endings =
        [("resumed", "restore ~/shop", 200, "keys"), ("aborted", "restore --abort", 404, "values")];
    for (name, ..) in endings {
        // A restore that is killed after its first step leaves this.
        let closed = NewKeyspace::new(name).max_rate(RestoreMark::Closed.on(0));
        node.client().await.admin().create_keyspace(closed).await.unwrap();
        shell.ok(&node, &format!("keyspace quota {name} --max-rate 5000"));
    }
    node.kill();
    node.restart();
    for (name, words, status, events) in endings {
        let view = || node.http().get(&format!("/admin/keyspace/{name}")).unwrap().json();
        assert_eq!(view()["closed_for_restore"], true);
        assert!(view()["warnings"][0].as_str().unwrap().contains("run `restore` again"));
        let get = |path| node.http().get(&format!("/ks/{name}/{path}")).unwrap().status;
        assert_eq!(["kv/key", "kv/key?stale=true", "kv?prefix=k"].map(get), [503; 3]);
        assert!(shell.run(&node, "status").text().contains(&format!("{name}.0 is frozen until")));
        shell.fails(&node, &format!("--keyspace {name} backup create ~/no"), 3, "being restored");
        shell.ok(&node, &format!("--keyspace {name} {words}"));
        assert_eq!(get("kv/key"), status);
        let after = node.client().await.admin().keyspace(name).await.unwrap();
        assert_eq!((after.max_rate, &*after.events, after.warnings.len()), (5000, events, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_is_closed_from_the_start_of_a_set_or_of_a_node_that_awaits_it() {
    let (shell, old) = (Shell::new(), small_node().start());
    for words in ["keyspace create a", "put key tea", "backup create ~/all --all-keyspaces"] {
        shell.ok(&old, words);
    }
    let get = |node: &Node| node.http().get("/kv/key").unwrap().status;
    let new = small_node().start();
    let (client, (options, opening)) = (new.client().await, watch_for(Stage::Opening));
    let all = async {
        Ok(raft_kv_backup::restore_all(&client, &shell.path("all"), &options)
            .await?
            .remove(0)
            .manifest)
    };
    run_until(opening, all).await;
    assert_eq!(get(&new), 503);

    for mut node in [new, small_node().arg("--await-restore").start()] {
        assert_eq!(get(&node), 503);
        shell.ok(&node, "restore ~/all");
        assert_eq!(get(&node), 200);
        node.kill();
        node.restart();
        assert_eq!(first_answer(&node, "/kv/key", ""), "tea");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mark_ends_with_the_restore_even_if_the_client_does_not_know_marks() {
    let (shell, old) = (Shell::new(), small_node().start());
    for words in ["put key tea", "backup create ~/all --all-keyspaces"] {
        shell.ok(&old, words);
    }
    let (folder, backup) = (shell.path("all/default"), shell.manifest("all/default").id.0);
    for (steps, awaits, status) in [
        (&[Step::Abort][..], false, 404),
        (&[Step::Abort], true, 503),
        (&[Step::Seal, Step::Open], true, 200),
    ] {
        let node = NodeOptions::new().default_plugin().shards(2);
        let node = if awaits { node.arg("--await-restore") } else { node }.start();
        shell.ok(&node, "keyspace quota default --max-rate 5000");
        let (client, (options, written)) = (node.client().await, watch_for(Stage::Comparing));
        run_until(written, raft_kv_backup::restore(&client, &folder, &options)).await;
        let admin = client.admin();
        let is_marked = async || {
            let view = admin.keyspace("default").await.unwrap();
            assert_eq!(view.max_rate, 5000);
            view.closed_for_restore.unwrap()
        };
        for &step in steps {
            for shard in admin.cluster().await.unwrap().shards {
                assert!(is_marked().await, "{step:?}");
                let (group, step) = (shard.group, step.into());
                let request = message!(RestoreShardRequest { group, backup, step });
                admin.restore_shard(request).await.unwrap();
            }
        }
        assert!(!is_marked().await, "{steps:?}");
        assert_eq!(node.http().get("/kv/key").unwrap().status, status, "{steps:?}");

        // Through an earlier node the mark stays, until a set restores or skips the keyspace.
        let marked = Quota::new().max_rate(RestoreMark::Closed.on(5000));
        admin.set_keyspace_quota("default", marked).await.unwrap();
        shell.ok(&node, "restore ~/all");
        assert!(!is_marked().await, "{steps:?}");
        assert_eq!(first_answer(&node, "/kv/key", ""), "tea");
    }
}
