//! `plugin faults` and `plugin record`, and who may read their records.

use std::{fs, os::unix::fs::PermissionsExt};

use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, ReservedPort,
    cli::{self, Ran},
    http::Response,
    reruns::{Checks, WITHIN, assert_stack, beside, post, replay},
    wait_for,
};
use serde_json::{Value, json};

use crate::shadow::{succeeds, tool, write_notes};

const SECRET: &str = "card-4711";

fn client(node: &Node, words: &str) -> Ran {
    cli::run(&node.endpoint(), words.split(' '))
}

/// Waits until `plugin faults`, after these options, lists at least `count` calls.
fn listed(node: &Node, options: &str, count: usize) -> Vec<Value> {
    wait_for(format!("{count} faults"), WITHIN, || {
        let calls = client(node, &format!("{options} --output json plugin faults")).json();
        (calls.len() >= count).then_some(calls)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_are_listed_saved_and_replayed_also_after_their_leader_is_killed() {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).start();
    cluster.stop_balancer();
    write_notes(cluster.node(0), "notes.wasm", &[]);
    succeeds(&mut tool(cluster.node(0), "deploy notes.wasm"));
    let leader = cluster.leader_of("notes.0").await;
    let other = (leader + 1) % cluster.size();

    let none = client(cluster.node(other), "--keyspace notes plugin faults");
    assert!(none.code == 0 && none.stderr.contains("no recent faults"), "{none:?}");
    post(cluster.node(other), "notes/apply/c1", "earlier");
    assert_eq!(client(cluster.node(other), "--keyspace notes call c1 !boom").code, 3);
    post(cluster.node(other), "notes/apply/c1", "later");
    cluster.assert_replicas_identical().await;
    // All three replicas keep the fault, and the list has it once.
    let calls = listed(cluster.node(other), "--keyspace notes", 1);
    assert!(calls.len() == 1 && calls[0]["key"] == "c1", "{calls:?}");

    cluster.kill(leader);
    cluster.wait_for_connections();
    let node = cluster.node(other);
    listed(node, "--keyspace notes", 1);
    let folder = node.folder().join("faults");
    for _ in 0..2 {
        let save =
            format!("--keyspace notes plugin faults --backtrace --save {}", folder.display());
        let ran = client(node, &save);
        let absent = format!("calls may be absent: node node{}", leader + 1);
        assert!(ran.code == 0 && ran.stderr.contains(&absent), "{ran:?}");
        assert!(ran.text().contains("  c1 (command)  notes 0.1.0  "), "{}", ran.text());
        assert!(ran.text().contains("\n    at inspect\n"), "{}", ran.text());
        assert_stack(&ran.text(), &["inspect", "answer", "apply"]);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "a record is saved once");
    }
    let record = folder.join("1.record");
    assert_eq!(record.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    write_notes(node, "running.wasm", &[]);
    write_notes(node, "mended.wasm", &[("(then unreachable)", "(then)")]);
    replay(&mut tool(node, "replay faults --module running.wasm"), "faults");
    let mended = replay(&mut tool(node, "replay faults --module mended.wasm"), "mended");
    assert_eq!(mended[0]["outcome"]["answer"], "earlier", "the rows are those before the call");

    let text = fs::read_to_string(&record).unwrap();
    fs::write(&record, text.trim_end().strip_suffix("end").unwrap()).unwrap();
    let cut = Ran::of(&mut tool(node, "replay faults --module mended.wasm"));
    assert!(cut.code == 2 && cut.stderr.contains("1.record"), "{cut:?}");
}

#[test]
fn a_recording_saves_the_successful_calls_of_its_key_and_of_no_other() {
    let node = NodeOptions::new().shards(1).start();
    write_notes(&node, "notes.wasm", &[]);
    succeeds(&mut tool(&node, "deploy notes.wasm"));
    let round = |number: u64| {
        // The keys share a slot.
        for key in ["%7Bt%7Dmine", "%7Bt%7Dother"] {
            post(&node, &format!("notes/apply/{key}"), &format!("note {number}"));
            post(&node, &format!("notes/query/{key}"), "");
        }
    };
    let (endpoint, folder) = (node.endpoint(), node.folder().join("calls"));
    let words = format!(
        "--keyspace notes --output json plugin record --key {{t}}mine --for 2s --save {}",
        folder.display()
    );
    let ran = beside(round, || cli::run(&endpoint, words.split(' ')));
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let mut calls = ran.json();
    let summary = calls.pop().unwrap();
    assert_eq!(summary["saved"], calls.len(), "{summary}");
    assert!(
        calls.iter().all(|call| call["key"] == "{t}mine" && call["fault"].is_null()),
        "{calls:?}"
    );
    for kind in ["(command)", "(query)"] {
        assert!(calls.iter().any(|call| call["method"] == kind), "{kind}: {calls:?}");
    }
    replay(&mut tool(&node, "replay calls --module notes.wasm"), "same");
}

fn poll(node: &Node, token: &str, keyspace: &str, body: &Value) -> Response {
    let (path, bearer) =
        (format!("/ks/{keyspace}/admin/recorded-calls"), format!("Bearer {token}"));
    let (headers, body) = ([("authorization", &*bearer)], body.to_string());
    node.http().request_with_headers("POST", &path, &headers, body.as_bytes()).unwrap()
}

#[test]
fn the_start_of_a_recording_or_a_trial_is_audited_once_and_without_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let audit = folder.path().join("audit.log");
    let node = NodeOptions::new().shards(1).arg("--audit-file").arg(&audit).start();
    write_notes(&node, "notes.wasm", &[]);
    succeeds(&mut tool(&node, "deploy notes.wasm"));
    let records = folder.path().join("records");
    let record = format!("plugin record --key {SECRET} --for 1s --save {}", records.display());
    for words in ["plugin faults", &record] {
        let ran = client(&node, &format!("--keyspace notes {words}"));
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    }
    let trial = json!({"lease": 8, "candidate": {"name": "notes", "version": "0.1.0"}});
    post(&node, "notes/admin/recorded-calls", &trial.to_string());
    let text = wait_for("the trial in the audit file", WITHIN, || {
        fs::read_to_string(&audit)
            .ok()
            .filter(|text| text.contains("trial") && text.ends_with('\n'))
    });
    let polls = text
        .lines()
        .filter(|line| line.contains("RecordedCalls") || line.contains("recorded-calls"));
    let details = polls.map(|line| serde_json::from_str::<Value>(line).unwrap()["detail"].clone());
    let expected = [
        "keyspace notes: start a recording of one key",
        "keyspace notes: start a shadow trial of notes 0.1.0",
    ];
    assert_eq!(Vec::from_iter(details), expected);
    assert!(!text.contains(SECRET), "{text}");
}

#[test]
fn only_the_keyspaces_admin_gets_its_records_and_no_log_has_their_arguments() {
    let (folder, nobody) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    let [users, audit] =
        ["users.toml", "audit.log"].map(|name| folder.path().join(name).display().to_string());
    let [root, owner, worker, neighbour] = [
        "root --admin",
        "owner --keyspace a --admin",
        "worker --keyspace a --read= --write= --backup",
        "neighbour --keyspace b --admin",
    ]
    .map(|user| {
        let words = format!("user --auth-file {users} add {user}");
        cli::run(&nobody.address().to_string(), words.split(' ')).text().trim().to_owned()
    });
    let options = NodeOptions::new().shards(1).arg("--auth-file").arg(&users);
    let node = options.arg("--audit-file").arg(&audit).start();
    let of_a = |token: &str| format!("--keyspace a --token {token}");
    let expect = |token: &str, words: &str, code: i32| {
        let ran = client(&node, &format!("{} {words}", of_a(token)));
        assert_eq!(ran.code, code, "{words}: {}", ran.stderr);
        ran.text()
    };
    write_notes(&node, "notes.wasm", &[]);
    for keyspace in ["a", "b"] {
        succeeds(&mut tool(
            &node,
            &format!("deploy notes.wasm --keyspace {keyspace} --token {root}"),
        ));
    }
    let (faults, recording) = (json!({}), json!({"lease": 7, "key": "c1"}));
    let trial = json!({"lease": 8, "candidate": {"name": "notes", "version": "0.1.0"}});
    let calls = |token: &str, keyspace: &str, body: &Value| {
        let answer = poll(&node, token, keyspace, body);
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["calls"].as_array().unwrap().clone()
    };
    calls(&owner, "a", &recording);
    calls(&owner, "a", &trial);
    expect(&worker, &format!("call c1 {SECRET}"), 0);
    expect(&worker, &format!("call c1 !{SECRET}"), 3);
    expect(&worker, &format!("call c1 !{SECRET} --query"), 3);
    listed(&node, &of_a(&owner), 2);
    for body in [&faults, &recording] {
        wait_for("a record with the argument", WITHIN, || {
            json!(calls(&owner, "a", body)).to_string().contains(&hex::encode(SECRET)).then_some(())
        });
    }

    let mut checks = Checks::default();
    checks.run("other users", || {
        for token in [&worker, &neighbour] {
            expect(token, "plugin faults", 5);
            let save = folder.path().join("records");
            expect(token, &format!("plugin record --key c1 --for 1s --save {}", save.display()), 5);
            for body in [&faults, &recording, &trial] {
                assert_eq!(poll(&node, token, "a", body).status, 403, "{body}");
            }
        }
    });
    checks.run("another keyspace with the same plugin and lease", || {
        for body in [&faults, &recording] {
            assert_eq!(json!(calls(&neighbour, "b", body)), json!([]), "{body}");
        }
    });
    checks.run("logs", || {
        let plugin_log = expect(&owner, "plugin logs", 0);
        assert_stack(&plugin_log, &["inspect", "answer", "apply"]);
        let audited = wait_for("the polls in the audit file", WITHIN, || {
            fs::read_to_string(&audit).ok().filter(|text| text.contains("/admin/recorded-calls"))
        });
        for text in [plugin_log, audited, node.stderr(), expect(&owner, "plugin faults", 0)] {
            assert!(!text.contains(SECRET) && !text.contains(&hex::encode(SECRET)), "{text}");
        }
    });
    checks.run("the name's next tenant", || {
        expect(&root, "keyspace delete a --force", 0);
        expect(&root, "keyspace create a --plugin notes --keep-access", 0);
        for body in [&faults, &recording] {
            assert_eq!(json!(calls(&owner, "a", body)), json!([]), "{body}");
        }
        expect(&worker, "call new !own", 3);
        let own = listed(&node, &of_a(&owner), 1);
        assert!(own.len() == 1 && own[0]["key"] == "new", "{own:?}");
    });
}
