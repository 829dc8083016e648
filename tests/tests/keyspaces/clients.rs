//! Keyspaces through the client library, the command line and the load generator.

use std::{
    fs,
    process::{Command, Output},
    time::{Duration, Instant},
};

use raft_kv_client::{Activation, Change, Error, NewKeyspace, Operation, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, binary,
    chaos::{ENDS_WITHIN, is_done},
    cli, eventually,
};
use serde_json::{Value, json};

/// Runs a command that has to succeed, and gives its stdout.
fn ok(node: &Node, line: &str) -> String {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
    ran.text()
}

fn json_of(node: &Node, line: &str) -> Value {
    serde_json::from_str(&ok(node, &format!("--output json {line}"))).unwrap()
}

fn assert_fails(node: &Node, line: &str, code: i32, cause: &str) {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert!(ran.code == code && ran.stderr.contains(cause), "{line}: {ran:?}");
}

/// Runs a program with a variable.
fn run(program: &str, node: &Node, (name, value): (&str, &str), line: &str) -> Output {
    let mut command = Command::new(binary(program));
    command.current_dir(node.folder()).env("RAFT_KV_ENDPOINTS", node.endpoint()).env(name, value);
    command.args(line.split(' ')).output().unwrap()
}

async fn assert_keyspace_is_missing(client: &RaftKVClient) {
    let create = Change::CreateShard { shard: "stray".into(), nodes: Vec::new() };
    for error in [
        client.get("k").await.err(),
        client.get_stale("k").await.err(),
        client.delete("k").await.err(),
        client.put("k", vec![0; 300 << 10]).await.err(),
        client.batch([Operation::put("k", "stray")]).await.err(),
        client.scan("").collect().await.err(),
        client.admin().change(create).await.err(),
        client.admin().preview_activation(Activation::new("kv", "0.1.0")).await.err(),
    ] {
        let names_cause =
            matches!(&error, Some(Error::NotFound { message }) if message.contains("keyspace"));
        assert!(names_cause, "{error:?}");
    }
    client.status().await.unwrap();
}

#[tokio::test]
async fn a_client_stays_with_the_first_keyspace_of_its_name() {
    // Fewer streams than the pipelines of the keyspaces below.
    let node = NodeOptions::new().default_plugin().config("[caller-limits]\nstreams = 4").start();
    let builder = RaftKVClient::builder().endpoints(node.endpoint()).keyspace("a");
    let first = builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap();
    assert_keyspace_is_missing(&first).await;
    first.admin().create_keyspace(NewKeyspace::new("a").shards(2)).await.unwrap();
    first.put("k", "first").await.unwrap();
    let cached = first.keyspace("a");
    assert_eq!(cached.get("k").await.unwrap().unwrap(), "first");

    ok(&node, "keyspace delete a --force");
    ok(&node, "keyspace create a --slots 1");
    assert_keyspace_is_missing(&first).await;
    assert_keyspace_is_missing(&cached).await;
    let second = first.keyspace("a");
    assert_eq!(second.get("k").await.unwrap(), None);
    second.atomic().put("k", "second").put("other", "v").send().await.unwrap();
    let now = second.current_keyspace().await.unwrap();
    assert!(now.slots == 1 && now.id > first.current_keyspace().await.unwrap().id, "{now:?}");

    for name in ["b", "c", "d", "e"] {
        first.admin().create_keyspace(NewKeyspace::new(name)).await.unwrap();
        assert_eq!(first.keyspace(name).increment("k", 1).await.unwrap(), 1);
    }
    first.admin().delete_keyspace("b", true).await.unwrap();
    first.admin().create_keyspace(NewKeyspace::new("b")).await.unwrap();
    for name in ["b", "default"] {
        assert_eq!(first.keyspace(name).get("k").await.unwrap(), None);
    }
    first.admin().create_keyspace(NewKeyspace::new("slow").max_rate(20)).await.unwrap();
    let slow = first.keyspace("slow");
    let results = slow.batch((0..30).map(|n| Operation::put("k", n.to_string()))).await.unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(slow.get("k").await.unwrap().unwrap(), "29");
    for name in ["", "A", "a\n"] {
        let refused = first.keyspace(name).put("k", "v").await;
        assert!(matches!(refused, Err(Error::InvalidArgument { .. })), "{refused:?}");
    }
}

#[tokio::test]
async fn the_programs_manage_and_use_keyspaces() {
    let node = NodeOptions::new().default_plugin().start();
    let views = ["status", "shard list", "plugin status", "top --interval 1ms"];
    let names_keyspaces = |view| ok(&node, view).to_lowercase().contains("  keyspace");
    assert_eq!(views.map(names_keyspaces), [false; 4]);
    let line = "--keyspace a keyspace create a --shards 2 --fuel 7000000 --max-bytes 1GiB";
    let created = json_of(&node, line);
    assert_eq!((&created["state"], &created["warnings"]), (&json!("done"), &json!([])));
    assert_eq!(views.map(names_keyspaces), [true; 4]);
    assert_eq!(ok(&node, "keyspace list").lines().count(), 3);
    assert_eq!(ok(&node, "shard list --keyspace a").lines().count(), 3);

    check_selection(&node);
    check_configuration(&node);
    check_load(&node);
    check_quotas(&node).await;
    for (line, code, cause) in [
        ("--keyspace default shard delete a.0 --force", 2, "belongs to keyspace a"),
        ("keyspace create a", 3, "already"),
        ("keyspace create Big", 2, "lower-case"),
        ("keyspace create b --slots 0", 2, "--slots"),
        ("keyspace create b --config x --config-file y", 2, "cannot be used"),
        ("keyspace create b --config-file /dev/zero", 2, "4096 bytes"),
        ("keyspace configure a", 2, "--config"),
        ("keyspace quota a", 2, "--max-rate"),
        ("keyspace show b", 1, "keyspace"),
        ("shard list --keyspace b", 1, "keyspace"),
        ("object list --keyspace b", 1, "no keyspace b"),
        ("object methods --keyspace b", 1, "no keyspace b"),
        ("workflow list --keyspace b", 1, "no keyspace b"),
        ("object show k --keyspace b", 3, "no keyspace b"),
        ("keyspace create a --json", 3, r#""retryable":false"#),
        ("keyspace delete a", 3, "force"),
    ] {
        assert_fails(&node, line, code, cause);
    }
    ok(&node, "operation begin delete-keyspace --name a --force");
    assert_fails(&node, "--output json --keyspace a get k", 3, "unknown_keyspace");
}

fn check_selection(node: &Node) {
    let with = |name, line| run("raft-kv-client", node, (name, "a"), line);
    ok(node, "put k v --keyspace a");
    ok(node, "put l w --keyspace a");
    assert_eq!(with("RAFT_KV_KEYSPACE", "scan  --after k").stdout, b"l\tw\n");
    assert_eq!(with("RAFT_KV_KEYSPACE", "get k --keyspace default").status.code(), Some(1));
    assert_eq!(with("RAFT_KV_KEYSPCE", "get k").status.code(), Some(2));
    assert_fails(node, "get k --keyspace=", 2, "--keyspace");
    assert!(with("RAFT_KV_KEYSPACE", "user --auth-file users add ada --admin").status.success());
    let user = with("RAFT_KV_KEYSPACE", "user --auth-file users list --output json").stdout;
    assert_eq!(serde_json::from_slice::<Value>(&user).unwrap()["admin"], true);
}

fn check_configuration(node: &Node) {
    let (before, file) = (json_of(node, "keyspace show a"), node.folder().join("config"));
    fs::write(&file, b"x\r\n").unwrap();
    ok(node, &format!("keyspace configure a --config-file {}", file.display()));
    let after = json_of(node, "keyspace show a");
    assert_eq!((&after["config"], &after["fuel"]), (&json!("x\r\n"), &json!(7_000_000)));
    assert_eq!(after["plugin"], before["plugin"]);

    let version = before["plugin"]["version"].as_str().unwrap();
    ok(node, &format!("--keyspace a plugin activate kv {version} --config y"));
    assert_eq!(json_of(node, "keyspace show a")["config"], "y");
    assert_eq!(json_of(node, "keyspace show default")["config"], "");
    ok(node, &format!("--keyspace a plugin activate kv {version} --shards a.1 --fuel 8000000"));
    assert_fails(node, "keyspace configure a --config z", 3, "differ");
}

fn check_load(node: &Node) {
    for way in ["--via unary", "--route leader", "--via client"] {
        let line = format!("{way} --ops put --keys 1 --concurrency 1 --duration 1s");
        let load = |name| run("raft-kv-benchmark", node, ("RAFT_KV_KEYSPACE", name), &line);
        let before = ok(node, "scan  --keyspace a --output json");
        let ran = load("a");
        assert!(ran.status.success(), "{ran:?}");
        assert_ne!(ok(node, "scan  --keyspace a --output json"), before, "{way}");
        assert_eq!(load("missing").status.code(), Some(3));
        assert_eq!(ok(node, "scan  --keyspace default"), "", "{way}");
    }
}

async fn check_quotas(node: &Node) {
    let quotas = ok(node, "keyspace quota a --max-rate 500");
    assert_eq!(quotas, "keyspace a: max bytes 1.0 GiB, max rate 500 ops/s\n");
    ok(node, "keyspace create jobs --plugin queue --max-bytes 1");
    let jobs = node.client().await.keyspace("jobs");
    let send = json!({"op": "send", "body": "x".repeat(4000)}).to_string();
    let fill = async || jobs.apply("q", send.clone()).await.err();
    let error = eventually("the quota", Duration::from_secs(120), fill).await;
    assert!(matches!(error, Error::QuotaExceeded { .. }), "{error:?}");
    let receive = r#"--keyspace jobs call q {"op":"receive","visibility_ms":1000}"#;
    assert!(ok(node, receive).contains("xxx"));
    let send = format!("--keyspace jobs call q {send}");
    assert_fails(node, &format!("{send} --output json"), 3, "quota_exceeded");
    ok(node, &format!("{send} --makes-room"));
}

#[tokio::test]
async fn a_node_that_missed_a_deletion_binds_no_new_client_to_the_deleted_keyspace() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().default_plugin()).start();
    let admin = cluster.client().await.admin();
    let create = async || is_done(admin.create_keyspace(NewKeyspace::new("a").slots(1)).await);
    let delete = async || is_done(admin.delete_keyspace("a", true).await);
    assert!(create().await);
    let connect = async |endpoint: String| {
        let client = RaftKVClient::builder().endpoints(endpoint).keyspace("a").connect().await?;
        Ok::<u64, Error>(client.current_keyspace().await?.id)
    };
    let deleted = connect(cluster.node(2).endpoint()).await.unwrap();
    // An orderly stop saves the node's copy of meta.
    cluster.node_mut(2).stop();
    eventually("the deletion", ENDS_WITHIN, async || delete().await.then_some(())).await;
    eventually("the creation", ENDS_WITHIN, async || create().await.then_some(())).await;
    cluster.launch(2);
    let began = Instant::now();
    let bound = loop {
        match connect(cluster.node(2).endpoint()).await {
            Ok(id) => break id,
            Err(error) => assert!(began.elapsed() < ENDS_WITHIN, "{error}"),
        }
    };
    assert!(bound > deleted, "{bound}");
}
