//! A module of Go's own compiler runs on real nodes, with the log's time and entropy.

use std::{fs, process::Command, time::SystemTime};

use raft_kv_sdk::prelude::{DateTime, Utc};
use raft_kv_tests::{
    Cluster,
    reruns::{Trial, post},
    workspace,
};
use serde_json::Value;

use crate::objects::{client, edit, tool};
use crate::stdout_of;

/// Each command leaves 20 MiB of garbage, which starts Go's collector.
const GARBAGE: &str = "var garbage []byte

func add(key string, state *counter, command string) error {
	for range 20 {
		garbage = make([]byte, 1<<20)
	}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn a_counter_in_go_keeps_three_replicas_equal() {
    let folder = tempfile::tempdir().unwrap();
    for file in ["go.mod", "main.go"] {
        let example = workspace().join("plugins/go-counter");
        fs::copy(example.join(file), folder.path().join(file)).unwrap();
    }
    let add = "func add(key string, state *counter, command string) error {";
    edit(folder.path(), "main.go", add, GARBAGE);
    let mut go = Command::new("go");
    go.current_dir(folder.path()).env("GOOS", "wasip1").env("GOARCH", "wasm");
    go.args(["build", "-buildmode=c-shared", "-buildvcs=false", "-ldflags=-s", "-o"]);
    stdout_of(go.arg(folder.path().join("counter.wasm")));
    for lines in ["name=counter version=0.0.1 accounting=2", "version=0.1.0"] {
        stdout_of(&mut tool(folder.path(), &format!("manifest counter.wasm {lines}")));
    }

    let mut cluster = Cluster::start();
    let endpoints = cluster.endpoints().join(",");
    stdout_of(&mut tool(folder.path(), &format!("deploy counter.wasm --endpoints {endpoints}")));
    let counters = cluster.client().await.keyspace("counter");
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    let first = json(&counters.apply("visits", "2").await.unwrap());
    cluster.kill(0);
    let second = json(&counters.apply("visits", "3").await.unwrap());
    cluster.restart(0);
    assert!(second["total"] == 5 && first["receipt"] != second["receipt"], "{first} {second}");
    let time: DateTime<Utc> = second["changed_at"].as_str().unwrap().parse().unwrap();
    assert!(SystemTime::from(time).elapsed().unwrap_or_default().as_secs() < 600, "{time}");
    let refused = counters.apply("visits", "three").await.unwrap_err().to_string();
    assert!(refused.contains("a command is a number"), "{refused}");
    assert_eq!(json(&counters.query("visits", "").await.unwrap()), second);
    assert!(client(&endpoints, "--keyspace counter plugin logs").contains("visits is now 5"));
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let mut deploy = tool(folder.path(), &format!("deploy counter.wasm --endpoints {endpoints}"));
    Trial::of_itself(&mut deploy, &["(command)", "(query)"], |_| {
        post(cluster.node(1), "counter/apply/visits", "1");
        post(cluster.node(1), "counter/query/visits", "");
    });
    cluster.assert_replicas_identical().await;
}
