//! Restores from history, by the command line.

use std::{fs, process::Command};

use raft_kv_tests::{Node, NodeOptions, binary};

use super::{mark, open_shop, run, word_after};

/// The first word that a command prints.
#[track_caller]
fn answer(node: &Node, line: &str) -> String {
    run(node, line, 0).split_whitespace().next().unwrap().to_owned()
}

/// Runs a restore, and checks that it leaves no files in its work folder.
#[track_caller]
fn restore(node: &Node, arguments: &str, code: i32) -> String {
    let said = run(node, &format!("restore {arguments} --work-dir ~/work"), code);
    assert_eq!(fs::read_dir(node.folder().join("work")).into_iter().flatten().count(), 0);
    said
}

#[test]
fn a_bad_write_is_undone_and_so_is_the_undo() {
    let node = NodeOptions::new().shards(2).start();
    run(&node, "put price 25", 0);
    let good = answer(&node, "history mark");
    run(&node, "put price 2500", 0);
    run(&node, "put later kept", 0);
    let bad = answer(&node, "history mark");
    for (arguments, code, words) in [
        ("--before 1h --replace --save-to ~/saved", 3, "the oldest moment is"),
        ("--before now", 2, "needs --replace"),
        ("--before now --from-keyspace default", 2, "--keyspace COPY"),
    ] {
        let said = restore(&node, arguments, code);
        assert!(said.contains(words) && !node.folder().join("saved").exists(), "{said}");
    }
    assert!(run(&node, "keyspace resume default", 0).contains("is not paused"));

    let said = restore(&node, &format!("--before {good} --replace --save-to ~/saved"), 0);
    assert_eq!(word_after(&said, "restoring the state of keyspace default at "), good);
    assert_eq!(answer(&node, "get price"), "25");
    run(&node, "get later", 1);
    assert!(run(&node, "keyspace resume default", 0).contains("runs its timers"));

    let saved = word_after(&said, "raft-kv-client --keyspace default restore ");
    run(&node, &format!("--keyspace default restore {saved} --replace --save-to ~/saved"), 0);
    assert_eq!([answer(&node, "get price"), answer(&node, "get later")], ["2500", "kept"]);
    // History outlasts restores.
    for (time, price) in [(good, "25"), (bad, "2500")] {
        restore(&node, &format!("--before {time} --replace --save-to ~/saved"), 0);
        assert_eq!(answer(&node, "get price"), price);
    }
}

#[test]
fn a_moment_is_copied_and_a_deleted_keyspace_comes_back_but_never_over_its_successor() {
    let node = NodeOptions::new().shards(1).start();
    let price = |name: &str| answer(&node, &format!("--keyspace {name} get price"));
    run(&node, "keyspace create shop --slots 4 --shards 2", 0);
    run(&node, "--keyspace shop put price 25", 0);
    let good = answer(&node, "--keyspace shop history mark");
    run(&node, "--keyspace shop put price 2500", 0);

    let copy = format!("--keyspace copy --from-keyspace shop --before {good}");
    restore(&node, &copy, 0);
    assert_eq!([price("copy"), price("shop")], ["25", "2500"]);
    assert!(run(&node, "keyspace resume copy", 0).contains("runs its timers"));
    assert!(restore(&node, &copy, 3).contains("keyspace copy has data"));

    let deleted = run(&node, "keyspace delete shop --force", 0);
    let time = word_after(&deleted, "--keyspace shop restore --from-keyspace shop --before ");
    let said = restore(&node, &format!("--keyspace shop --from-keyspace shop --before {time}"), 0);
    assert!(said.contains("the deleted keyspace shop"), "{said}");
    for source in ["", " --from-keyspace shop"] {
        let over = format!("--keyspace shop{source} --before {good} --replace --save-to ~/saved");
        assert!(restore(&node, &over, 3).contains("an earlier keyspace shop"));
    }
    assert_eq!(price("shop"), "2500");
}

#[test]
fn a_restore_in_place_takes_its_keyspace_from_the_variable_and_saves_in_the_working_directory() {
    let (node, folder) = (NodeOptions::new().shards(1).start(), tempfile::tempdir().unwrap());
    run(&node, "keyspace create shop --slots 4", 0);
    let empty = answer(&node, "--keyspace shop history mark");
    for name in ["default", "shop"] {
        run(&node, &format!("--keyspace {name} put price 25"), 0);
    }
    let in_shop = |more: &[&str]| {
        let mut command = Command::new(binary("raft-kv-client").canonicalize().unwrap());
        command.env("RAFT_KV_ENDPOINTS", node.endpoint()).env("RAFT_KV_KEYSPACE", "shop");
        command.args(["restore", "--replace", "--before"]).arg(&empty).args(more);
        command.current_dir(folder.path()).output().unwrap()
    };
    let ran = in_shop(&[]);
    assert!(ran.status.success(), "{ran:?}");
    run(&node, "--keyspace shop get price", 1);
    assert_eq!(answer(&node, "get price"), "25");
    let names = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
    let names = Vec::from_iter(names.map(|name| name.into_string().unwrap()));
    assert!(names.len() == 1 && names[0].starts_with("shop.replaced-"), "{names:?}");

    run(&node, "--keyspace shop put price 25", 0);
    let ran = in_shop(&["--from-keyspace", "default"]);
    assert_eq!(ran.status.code(), Some(2), "{ran:?}");
    assert!(String::from_utf8_lossy(&ran.stderr).contains("RAFT_KV_KEYSPACE counts"), "{ran:?}");
    let ran = in_shop(&["--from-keyspace", "shop", "--save-to", "again"]);
    assert!(ran.status.success(), "{ran:?}");
    run(&node, "--keyspace shop get price", 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn printed_commands_repeat_the_flag_for_endpoints_and_a_rollbacks_is_no_repair() {
    let node = NodeOptions::new().shards(1).start();
    mark(&open_shop(&node.client().await).await).await;
    run(&node, "--keyspace shop plugin activate prices 0.2.0", 0);
    run(&node, "put price 25", 0);
    run(&node, "put other 1", 0);
    let flag = format!("--endpoints {}", node.endpoint());
    for (line, words) in [
        ("--keyspace shop plugin activate prices 0.2.1", "Repair single objects"),
        ("--keyspace shop plugin rollback prices", "a rollback repairs no data"),
        ("keyspace delete shop --force", "to bring the keyspace back"),
        ("delete --prefix price", "to bring the keys back"),
        ("restore --before now --replace --save-to ~/saved --work-dir ~/work", "to go back to it"),
    ] {
        let said = run(&node, &format!("{line} {flag}"), 0);
        assert!(said.contains(words), "{said}");
        assert!(said.contains(&format!("raft-kv-client {flag} --keyspace ")), "{said}");
        assert!(!said.contains("raft-kv-client --keyspace "), "{said}");
    }
}
