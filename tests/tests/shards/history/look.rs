//! Looking back by the command line: `history changes`, `export --before`, and the undo of `delete --prefix`.

use std::{process::Command, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, docs::bash, wait_for, workspace};
use serde_json::Value;

use super::run;

fn start() -> Node {
    NodeOptions::new().default_plugin().shards(2).start()
}

/// Runs a command that has to succeed.
#[track_caller]
fn output(node: &Node, line: &str) -> cli::Ran {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran
}

#[track_caller]
fn mark(node: &Node, keyspace: &str) -> String {
    output(node, &format!("--keyspace {keyspace} history mark")).text().trim().to_owned()
}

/// Each change as its kind and its key, in one line.
#[track_caller]
fn changes(node: &Node, arguments: &str) -> String {
    let all = output(node, &format!("--output json history changes {arguments}")).json();
    let shown = |one: &Value| {
        format!("{} {}", one["change"].as_str().unwrap(), one["key"].as_str().unwrap())
    };
    Vec::from_iter(all.iter().map(shown)).join(", ")
}

/// The lines of an export, without the time that is left.
#[track_caller]
fn exported(node: &Node, line: &str) -> Vec<Value> {
    let mut lines = output(node, line).json();
    for line in &mut lines {
        line.as_object_mut().unwrap().remove("ttl_ms");
    }
    lines
}

#[track_caller]
fn shell(node: &Node, script: &str) -> String {
    let ran = bash(node.address()).arg("-c").arg(script).output().unwrap();
    assert!(ran.status.success(), "{script}: {ran:?}");
    String::from_utf8(ran.stdout).unwrap()
}

#[test]
fn the_keys_that_differ_are_listed_across_a_split_and_xargs_reads_them_whole() {
    let node = start();
    for line in ["put same 1", "put again 1", "put gone 1", "put new 1", "delete new"] {
        run(&node, line, 0);
    }
    for line in ["put price 25", "put session 1 --ttl 1h", "put timed 1"] {
        run(&node, line, 0);
    }
    let good = mark(&node, "default");
    assert_eq!(changes(&node, &format!("--after {good}")), "");
    for line in ["put again 1", "delete gone", "put new 2 --ttl 1h", "put price 2500"] {
        run(&node, line, 0);
    }
    for line in ["put timed 1 --ttl 1h", "put brief 1 --ttl 1ms", "delete session"] {
        run(&node, line, 0);
    }
    run(&node, "shard split shard_0 --into shard_0,shard_9", 0);
    let bad = mark(&node, "default");
    shell(&node, r#"raft-kv-client put "q/it's a \\ \"b\"" 1"#);

    let expected = "deleted gone, created new, changed price, deleted session, changed timed";
    assert_eq!(changes(&node, &format!("--after {good} --before {bad}")), expected);
    let listed = output(&node, &format!("history changes p --after {good}"));
    assert_eq!(listed.text(), "price\n");
    assert!(listed.stderr.contains("0 created, 1 changed, 0 deleted"), "{listed:?}");
    let piped = format!("raft-kv-client history changes q/ --after {good} | xargs printf '<%s>'");
    assert_eq!(shell(&node, &piped), r#"<q/it's a \ "b">"#);
    for (arguments, code, words) in [
        (format!("--after {bad} --before {good}"), 2, "give it the earlier time"),
        (format!("--after {good} --type Stock"), 2, "requires a plugin with objects"),
        ("--after 1h".to_owned(), 3, "the oldest moment is"),
    ] {
        let said = run(&node, &format!("history changes {arguments}"), code);
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn an_unprintable_key_is_left_off_the_list_which_then_fails() {
    let node = start();
    let good = mark(&node, "default");
    for line in ["put plain 1", "put a\tb 1"] {
        run(&node, line, 0);
    }
    let listed = cli::run(&node.endpoint(), ["history", "changes", "--after", good.as_str()]);
    assert_eq!((listed.code, listed.text().as_str()), (2, "plain\n"), "{listed:?}");
    assert!(listed.stderr.contains(r"created, and not listed: a\tb"), "{listed:?}");
    assert_eq!(changes(&node, &format!("--after {good}")), "created a\tb, created plain");
}

#[test]
fn objects_are_listed_by_their_keys_and_types() {
    let node = start();
    let archive = workspace().join("tests/fixtures/level-4.tar.xz");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(archive).arg("-C").arg(node.folder()).arg("./seats.wasm");
    assert!(tar.status().unwrap().success());
    run(&node, "plugin upload ~/seats.wasm", 0);
    run(&node, "keyspace create shows --plugin seats --slots 2", 0);
    run(&node, "keyspace grant shows --endpoint payments", 0);
    let call = |words: &str| run(&node, &format!("--keyspace shows object call {words}"), 0);
    for show in ["same", "fuller", "cancelled"] {
        call(&format!("{show} hold seat=a1 who=ada"));
    }
    let good = mark(&node, "shows");
    // A hold changes a table and a timer, and no field.
    for words in ["fuller hold seat=a2 who=bob", "new hold seat=a1 who=eve", "o1 Order.place"] {
        call(words);
    }
    call("cancelled cancel");

    let since = format!("--keyspace shows --after {good}");
    assert_eq!(changes(&node, &since), "deleted cancelled, changed fuller, created new");
    assert_eq!(changes(&node, &format!("{since} --type Order")), "created o1");
    assert!(run(&node, &format!("history changes {since}"), 0).contains("add --type Order"));
    let said = run(&node, &format!("history changes {since} --type Odre"), 2);
    assert!(said.contains("its types are Show, Order"), "{said}");
    let said = run(&node, &format!("--keyspace shows export --before {good}"), 3);
    assert!(said.contains("requires the plugin kv"), "{said}");
}

#[test]
fn the_keys_of_etcd_are_listed_and_other_plugins_and_deleted_keyspaces_are_refused() {
    let node = start();
    run(&node, "keyspace create k8s --plugin etcd", 0);
    let post = |call: &str, key: &str| {
        let (path, body) = (format!("/ks/k8s/v3/kv/{call}"), format!(r#"{{"key": "{key}"}}"#));
        assert_eq!(node.http().request("POST", &path, body.as_bytes()).unwrap().status, 200);
    };
    // These are a, b, c and d in base64.
    for key in ["YQ==", "Yg==", "Yw=="] {
        post("put", key);
    }
    let good = mark(&node, "k8s");
    for (call, key) in [("put", "Yg=="), ("deleterange", "Yw=="), ("put", "ZA==")] {
        post(call, key);
    }
    let since = format!("--keyspace k8s --after {good}");
    assert_eq!(changes(&node, &since), "changed b, deleted c, created d");

    run(&node, "keyspace create locks --plugin lock --slots 1", 0);
    let said = run(&node, "--keyspace locks history changes --after now", 3);
    assert!(said.contains("cannot read the rows of lock"), "{said}");
    run(&node, "keyspace delete k8s --force", 0);
    run(&node, "keyspace create k8s --slots 1", 0);
    for line in
        [format!("history changes {since}"), format!("--keyspace k8s export --before {good}")]
    {
        assert!(run(&node, &line, 3).contains("that was deleted"), "{line}");
    }
}

#[test]
fn an_export_of_a_moment_equals_the_export_of_that_time() {
    let node = start();
    let pairs = String::from_iter((0..200).map(|number| format!("k/{number},v{number}\n")));
    let input = format!("key,value\n{pairs}");
    assert_eq!(cli::run_with_stdin(&node.endpoint(), ["import"], input.as_bytes()).code, 0);
    // The expiry index has rows that begin like the last key.
    for line in
        ["put k/brief 1 --ttl 1ms", "put k/timed 1 --ttl 1h", "put --hex ffffffffffffffffff 1"]
    {
        run(&node, line, 0);
    }
    // A read may see a key for 250 ms after its deadline.
    let is_gone = || (cli::run(&node.endpoint(), ["get", "k/brief"]).code == 1).then_some(());
    wait_for("the key to expire", Duration::from_secs(30), is_gone);
    let good = mark(&node, "default");
    let lines = ["export", "export k/1", "export k/timed", "export none"];
    let then = lines.map(|line| exported(&node, line));
    assert_eq!(then.each_ref().map(Vec::len), [202, 111, 1, 0]);
    for line in ["delete k/1", "put k/10 wrong", "put k/timed 2", "put k/1000 new"] {
        run(&node, line, 0);
    }
    assert_eq!(lines.map(|line| exported(&node, &format!("{line} --before {good}"))), then);
}

#[test]
fn a_prefix_is_deleted_and_the_printed_command_brings_back_what_is_absent() {
    let node = start();
    let pairs = String::from_iter((0..1100).map(|number| format!("it's/{number},old\n")));
    let input = format!("key,value\n{pairs}it's,beside\n");
    assert_eq!(cli::run_with_stdin(&node.endpoint(), ["import"], input.as_bytes()).code, 0);
    run(&node, "put it's/timed old --ttl 1h", 0);
    let count = || output(&node, "scan i").text().lines().count();
    // The line ends with an empty word.
    assert!(run(&node, "delete --prefix ", 2).contains("add --force"));
    for line in ["delete it's --dry-run", "delete 69742773 --hex --dry-run"] {
        run(&node, line, 2);
    }
    let tried = output(&node, "delete --prefix it's/109 --dry-run");
    assert!(tried.text().starts_with("it's/109\nit's/1090\n"), "{tried:?}");
    assert!(tried.stderr.contains("keys to delete: 11"), "{tried:?}");
    assert_eq!(count(), 1102);

    let deleted = output(&node, "delete --prefix it's/");
    assert_eq!(deleted.text(), "keys deleted: 1101\n");
    assert_eq!(run(&node, "delete --prefix it's/", 0), "keys deleted: 0\n");
    assert_eq!(count(), 1);
    run(&node, "put it's/7 later", 0);
    let undo = deleted.stderr.split_once("to bring the keys back: ").unwrap().1.trim();
    assert_eq!(shell(&node, undo), "keys imported: 1100\nkeys that exist: 1 (they are kept)\n");
    assert_eq!(count(), 1102);
    assert_eq!([run(&node, "get it's/7", 0), run(&node, "get it's/8", 0)], ["later\n", "old\n"]);
    assert!(output(&node, "--output json get it's/timed").json()[0]["ttl_ms"].is_u64());

    let expired = br#"{"key":"it's/7","value":"old","expires_at_ms":1000000000000}"#;
    let absent = br#"{"key":"absent","value":"old","expires_at_ms":1000000000000}"#;
    for input in [&expired[..], &absent[..]] {
        let ran = cli::run_with_stdin(&node.endpoint(), ["import", "--if-absent"], input);
        let said = "keys imported: 0\nkeys past their deadline: 1 (they are skipped)\n";
        assert_eq!((ran.code, ran.text().as_str()), (0, said), "{ran:?}");
    }
    let ran = output(&node, "--output json delete --force --prefix ");
    let (all, early) = (ran.json().remove(0), serde_json::from_str::<Value>(&ran.stderr).unwrap());
    assert_eq!(early["undo_command"], all["undo_command"]);
    assert_eq!(all["deleted_keys"], "1102");
    assert!(all["undo_command"].is_string());
    assert_eq!(count(), 0);
}

#[test]
fn without_history_a_prefix_is_deleted_with_a_warning() {
    let node = NodeOptions::new().shards(1).env("RAFT_KV_STORAGE_HISTORY_TIME", "0").start();
    run(&node, "put price 25", 0);
    let deleted = output(&node, "delete --prefix p");
    assert_eq!(deleted.text(), "keys deleted: 1\n");
    assert!(deleted.stderr.contains("history has kept no moment"), "{deleted:?}");
}
