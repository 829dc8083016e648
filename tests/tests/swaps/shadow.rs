//! Shadow trials of byte-level plugins. The tools' tests have those of objects.

use std::{fs, process::Command};

use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, binary,
    cli::Ran,
    reruns::{Checks, Trial, post, replay},
    workspace,
};

const BOTH: [&str; 2] = ["(command)", "(query)"];

/// `raft-kv-plugin` with these words, for a node and in its folder.
pub fn tool(node: &Node, words: &str) -> Command {
    let mut tool = Command::new(binary("raft-kv-plugin"));
    tool.current_dir(node.folder()).env("RAFT_KV_ENDPOINTS", node.endpoint());
    tool.args(words.split(' '));
    tool
}

/// Writes `notes.wat`, with these replacements, as a module in the node's folder.
pub fn write_notes(node: &Node, file: &str, edits: &[(&str, &str)]) {
    let mut text = include_str!("../../fixtures/notes.wat").to_owned();
    for (from, to) in edits {
        assert!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }
    fs::write(node.folder().join(file), wat::parse_str(text).unwrap()).unwrap();
}

#[track_caller]
pub fn succeeds(command: &mut Command) {
    let ran = Ran::of(command);
    assert_eq!(ran.code, 0, "{command:?}: {}{}", ran.text(), ran.stderr);
}

/// One round of commands and queries for a shipped plugin, in the keyspace of its name.
fn call_shipped(node: &Node, plugin: &str, round: u64) {
    let send = |path: &str, body: &str| post(node, &format!("{plugin}/{path}"), body);
    let key = format!("k{round}");
    let apply = |command: String| send(&format!("apply/{key}"), &command);
    let query = |query: String| send(&format!("query/{key}"), &query);
    match plugin {
        "kv" => {
            let mut http = node.http();
            let path = format!("/ks/kv/kv/k{}", round % 8);
            assert_eq!(
                http.request("PUT", &format!("{path}?ttl=1h"), b"\0\xff").unwrap().status,
                200
            );
            assert_eq!(http.get(&path).unwrap().body, b"\0\xff");
        }
        "lock" => {
            apply(format!(
                r#"{{"op": "acquire", "lock": "{key}", "owner": "ann", "ttl_ms": 200}}"#
            ));
            query(format!(r#"{{"op": "holder", "lock": "{key}"}}"#));
        }
        "queue" => {
            apply(r#"{"op": "send", "body": "hello"}"#.to_owned());
            apply(r#"{"op": "receive", "visibility_ms": 200}"#.to_owned());
            query(r#"{"op": "status"}"#.to_owned());
        }
        "ledger" => {
            apply(r#"{"op": "open", "account": "ann", "deposit": 100}"#.to_owned());
            apply(r#"{"op": "open", "account": "bob"}"#.to_owned());
            let transfer =
                r#"{"op": "transfer", "id": "t", "from": "ann", "to": "bob", "amount": 3}"#;
            apply(transfer.to_owned());
            query(r#"{"op": "balance", "account": "bob"}"#.to_owned());
        }
        "etcd" => {
            send("v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#);
            send("v3/kv/range", r#"{"key": "Zm9v"}"#);
        }
        other => panic!("this test has no calls for the plugin {other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_shipped_plugin_agrees_with_itself_under_load_and_keeps_its_replicas_equal() {
    let cluster = ClusterOptions::new().node(NodeOptions::new().default_plugin().shards(1)).start();
    cluster.stop_balancer();
    let mut checks = Checks::default();
    for module in fs::read_dir(workspace().join("plugins/dist")).unwrap() {
        let module = module.unwrap().path();
        let plugin = module.file_stem().unwrap().to_str().unwrap();
        checks.run(plugin, || {
            succeeds(tool(cluster.node(0), "deploy").arg(&module));
            Trial::of_itself(tool(cluster.node(0), "deploy").arg(&module), &BOTH, |round| {
                call_shipped(cluster.node(round as usize % cluster.size()), plugin, round);
            });
        });
    }
    cluster.assert_replicas_identical().await;
}

#[test]
fn a_trial_stops_a_wrong_write_and_a_new_fault_and_lets_a_new_version_number_pass() {
    let node = NodeOptions::new().shards(1).start();
    let next = ("0.1.0", "0.2.0");
    write_notes(&node, "running.wasm", &[]);
    write_notes(&node, "same.wasm", &[next]);
    write_notes(&node, "cuts.wasm", &[next, ("1000) (global.get $len))", "1000) (i32.const 1))")]);
    // It traps at "n" instead of "!".
    write_notes(&node, "traps.wasm", &[next, ("(i32.const 33)", "(i32.const 110)")]);
    succeeds(&mut tool(&node, "deploy running.wasm"));
    let trial = |words: &str| {
        let mut deploy = tool(&node, &format!("deploy {words} --shadow 2s --no-canary"));
        Trial::run(&mut deploy, |round| {
            let note = format!("note {round}");
            post(&node, &format!("notes/apply/k{}", round % 4), &note);
            assert_eq!(post(&node, &format!("notes/query/k{}", round % 4), "?"), note);
        })
    };
    let runs = || node.http().get("/admin/keyspace/notes").unwrap().json()["plugin"].clone();
    let replays = |module: &str, verdict: &str| {
        replay(&mut tool(&node, &format!("replay target/shadow --module {module}")), verdict);
    };

    let mut checks = Checks::default();
    checks.run("a wrong write with the right answer", || {
        let trial = trial("cuts.wasm");
        trial.assert_stops();
        trial.assert_differs_in("(command)", &["writes"]);
        trial.assert_differs_in("(query)", &[]);
        replays("cuts.wasm", "differs");
        replays("running.wasm", "same");
    });
    checks.run("a new fault, which --accept-all does not cover", || {
        let trial = trial("traps.wasm --accept-all");
        trial.assert_stops();
        trial.assert_differs_in("(command)", &["faults"]);
        replays("traps.wasm", "faults");
        let faults = post(&node, "notes/admin/recorded-calls", "{}");
        assert!(faults.contains(r#""calls":[]"#), "a candidate's faults are not listed: {faults}");
    });
    checks.run("the same code, under the number that the others have left free", || {
        assert_eq!(runs()["version"], "0.1.0");
        trial("same.wasm").assert_passes("same", &BOTH);
        assert_eq!(runs()["version"], "0.2.0");
    });
}
