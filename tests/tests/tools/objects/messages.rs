//! A plugin in Rust sends to its own objects, to `kv`, `queue` and another plugin, and to an endpoint.

use std::{fs, time::Duration};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{ClusterOptions, MockEndpoint, NodeOptions, cli, wait_for};
use serde_json::{Value, json};

use super::{client, tool};
use crate::stdout_of;

const WITHIN: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn rust_objects_reach_each_other_other_keyspaces_and_an_endpoint() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("accounts");
    super::new_project(folder.path(), "accounts");
    fs::remove_dir_all(project.join("tests")).unwrap();
    fs::write(project.join("src/lib.rs"), include_str!("../../../fixtures/accounts.rs")).unwrap();
    fs::write(project.join("commands.txt"), "forward {\"to\":\"bob\"}\n").unwrap();
    stdout_of(&mut tool(&project, "build"));
    stdout_of(&mut tool(&project, "test target/accounts.wasm --compare"));

    let payments = MockEndpoint::start(|request| {
        let status = if request.path.ends_with("/charges") { 201 } else { 402 };
        Some(Response::new(status).with_body(&*request.body))
    });
    let node = NodeOptions::new().arg("--endpoints-file").arg(payments.file("payments", ""));
    let cluster = ClusterOptions::new().node(node).start();
    let endpoint = cluster.node(0).endpoint();
    let run = |words: &str| client(&endpoint, words);
    stdout_of(&mut tool(&project, &format!("deploy --endpoints {endpoint} target/accounts.wasm")));
    for (keyspace, plugin) in [("cache", "kv"), ("jobs", "queue"), ("other", "accounts")] {
        run(&format!("keyspace create {keyspace} --plugin {plugin}"));
        run(&format!("keyspace grant accounts --to {keyspace}"));
    }
    run("keyspace grant accounts --endpoint payments");
    let words = |call: &str| format!("--keyspace accounts --output json object call {call}");
    let call = |call: &str| serde_json::from_str::<Value>(&run(&words(call))).unwrap();

    let state = |balance, paid, refunded, received| json!({"balance": balance, "pending": 0, "paid": paid, "refunded": refunded, "received": received});
    let rows = [
        ("a pay to=bob sum=5", "a state", state(-5, 1, 0, 0)),
        ("b pay to=closed sum=5", "b state", state(0, 0, 1, 0)),
        ("c pay to=bob sum=7 delay=1", "c state", state(-7, 1, 0, 0)),
        ("d forward to=bob", "bob state", state(13, 0, 0, 3)),
        ("e tell bank=f text=hi", "f Bank.notes", json!(["hi from /e"])),
        (
            "g Bank.publish key=k",
            "g Bank.notes",
            json!(["existed true", "written true", "counted 42", "enqueued"]),
        ),
        (
            "h Bank.relay keyspace=other method=Bank.hear text=hi",
            "h Bank.notes",
            json!(["relayed"]),
        ),
        (
            "i Bank.relay keyspace=other method=deposit text=hi",
            "i Bank.notes",
            json!(["unknown_method"]),
        ),
        ("j Bank.charge path=/charges", "j Bank.notes", json!(["j"])),
        ("k Bank.charge path=/other", "k Bank.notes", json!(["status 402"])),
    ];
    call("closed close");
    for (command, ..) in &rows {
        call(command);
    }
    for (command, query, expected) in rows {
        wait_for(command, WITHIN, || (call(query) == expected).then_some(()));
    }
    for (words, expected) in [
        ("--keyspace cache get k", "42"),
        (r#"--keyspace jobs call k {"op":"receive","visibility_ms":1000}"#, "counted"),
        ("--keyspace other object call h Bank.notes", "hi from accounts/h"),
    ] {
        assert!(run(words).contains(expected), "{words}");
    }
    for command in [r#"deposit {"sum":1}"#, r#"paid {"sum":1}"#, ""] {
        let said = cli::run(&endpoint, ["--keyspace", "accounts", "call", "a", command]);
        assert!(said.code != 0 && said.stderr.contains("no method"), "{command}: {}", said.stderr);
    }
    cluster.assert_replicas_identical().await;
}
