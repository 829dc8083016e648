//! Shadow trials of each kind of call, and across a change of layout.

use std::{cell::Cell, fs};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    ClusterOptions, MockEndpoint, Node, NodeOptions, cli,
    reruns::{Checks, Trial, WITHIN, post, replay},
    wait_for,
};
use serde_json::json;

use super::Project;
use crate::{
    objects::{client, refusal},
    stdout_of,
};

const TILL: &str = include_str!("shadow/till.ts");
const PURSE: &str = include_str!("shadow/purse.ts");
/// The methods that the wrong version of the till changes, and the parts in which it changes them.
const SLIPS: [(&str, &[&str]); 5] = [
    ("add", &["answers", "writes"]),
    ("deposit", &["writes"]),
    ("announce", &["events"]),
    ("ring", &["writes"]),
    ("report", &["writes", "messages"]),
];
/// The same methods, and the workflow.
const CHANGED: [&str; 6] = ["add", "deposit", "announce", "ring", "report", "settle"];

fn trial(project: &Project, node: &Node, version: &str, round: impl FnMut(u64)) -> Trial {
    let endpoint = node.endpoint();
    let words = format!("deploy {version}.wasm --shadow 3s --no-canary --endpoints {endpoint}");
    Trial::run(&mut project.tool(&words), round)
}

/// Makes each kind of call on a new till, whose state then becomes `[12,1,1]`.
fn call_till(node: &Node, number: u64) {
    let key = format!("t{number}");
    post(node, &format!("till/objects/{key}/add"), r#"{"amount": 5}"#);
    let deposit = |key: &str| json!({"key": key, "method": "deposit", "arguments": {"amount": 7}});
    post(node, "till/transact", &json!({"calls": [deposit(&key), deposit("bank")]}).to_string());
    for method in ["announce", "arm", "report", "begin", "state"] {
        post(node, &format!("till/objects/{key}/{method}"), "{}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn a_trial_finds_a_bug_in_each_kind_of_call_and_has_no_effect() {
    let project = Project::new("till");
    project.build_as("0.2.0", &TILL.replace("SLIP: Int = 0", "SLIP: Int = 1"));
    // Each line moves, and the hash of the source changes.
    let edited = TILL.replace("this.credits += amount", "this.credits = this.credits + amount");
    assert_ne!(edited, TILL);
    project.build_as("0.1.1", &format!("// A new first line.\n{edited}"));
    project.build_as("0.1.0", TILL);
    let api = MockEndpoint::start(|_| Some(Response::new(200)));
    let options = NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", ""));
    let cluster = ClusterOptions::new().node(options).start();
    cluster.stop_balancer();
    let (node, endpoint) = (cluster.node(0), cluster.node(0).endpoint());
    let module = project.folder.join("0.1.0.wasm");
    let upload =
        cli::run(&endpoint, ["--timeout=120s", "plugin", "upload", module.to_str().unwrap()]);
    assert_eq!(upload.code, 0, "{}", upload.stderr);
    client(&endpoint, "keyspace create till --plugin till --shards 2");
    client(&endpoint, "keyspace grant till --endpoint api");
    let tills = Cell::new(0);
    let round = |_| call_till(node, tills.replace(tills.get() + 1));

    let mut checks = Checks::default();
    let wrong = trial(&project, node, "0.2.0", round);
    checks.run("the verdict", || {
        wrong.assert_stops();
        for method in ["arm", "begin", "credit", "state"] {
            wrong.assert_differs_in(method, &[]);
        }
    });
    for (method, parts) in SLIPS {
        checks.run(&format!("the counts of {method}"), || wrong.assert_differs_in(method, parts));
    }
    // A turn's answer is its next step.
    checks
        .run("the counts of settle", || assert!(wrong.count("settle", "answers") > 0, "{wrong:?}"));
    for method in CHANGED {
        checks.run(&format!("the example of {method}"), || {
            let file = format!("{method}.record");
            fs::copy(project.folder.join(wrong.example(method)), project.folder.join(&file))
                .unwrap();
            replay(&mut project.tool(&format!("replay {file} --module 0.1.0.wasm")), "same");
            replay(&mut project.tool(&format!("replay {file} --module 0.1.1.wasm")), "same");
            let said = refusal(&mut project.tool(&format!("replay {file} --module 0.2.0.wasm")));
            assert!(said.contains("1 of 1 record failed"), "{said}");
        });
    }
    checks.run("the examples in the kit", || {
        let tests = project.folder.join("tests");
        fs::remove_file(tests.join("counter.test.ts")).unwrap();
        fs::write(tests.join("till.test.ts"), include_str!("shadow/till.test.ts")).unwrap();
        stdout_of(&mut project.tool("test"));
    });
    checks.run("an edit that changes no behaviour", || {
        trial(&project, node, "0.1.1", round).assert_passes("same", &CHANGED);
    });
    checks.run("no row, timer, message or outside call of the candidate", || {
        let state = |key: &str| post(node, &format!("till/objects/{key}/state"), "{}");
        wait_for("the outside calls", WITHIN, || {
            (api.requests().len() as u64 >= tills.get()).then_some(())
        });
        for key in (0..tills.get()).map(|number| format!("t{number}")) {
            let is_done = |state: &String| !state.contains(",0");
            let done = wait_for(&key, WITHIN, || Some(state(&key)).filter(is_done));
            assert_eq!(done, "[12,1,1]", "{key}");
        }
        assert_eq!(state("bank"), format!("[{},0,0]", 7 * tills.get()));
        assert!(api.requests().iter().all(|request| request.path == "/right"));
    });
    cluster.assert_replicas_identical().await;
}

/// The purse in cents, whose step multiplies by `factor`.
fn in_cents(factor: u32) -> String {
    let steps = format!(
        r#"layout: 2, steps: [{{ layout: 2,
            up: (row) => row.field("cash", (euros: number) => euros * {factor}),
            down: (row) => row.field("cash", (cents: number) => cents / {factor}) }}]"#
    );
    PURSE.replace("UNIT: Int = 1", "UNIT: Int = 100").replace("layout: 1", &steps)
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_trial_across_a_change_of_layout_stops_a_wrong_step_and_lets_the_right_step_pass() {
    let (node, project) = (NodeOptions::new().shards(1).start(), Project::new("purse"));
    project.build_as("0.1.0", PURSE);
    project.build_as("0.2.0", &in_cents(1000));
    project.build_as("0.3.0", &in_cents(100));
    stdout_of(&mut project.tool(&format!("deploy 0.1.0.wasm --endpoints {}", node.endpoint())));
    let euros = Cell::new(0);
    let round = |_: u64| {
        euros.set(euros.get() + 3);
        assert_eq!(
            post(&node, "purse/objects/ada/add", r#"{"euros": 3}"#),
            euros.get().to_string()
        );
    };
    round(0);

    let mut checks = Checks::default();
    checks.run("the wrong step", || {
        let wrong = trial(&project, &node, "0.2.0", round);
        wrong.assert_stops();
        wrong.assert_differs_in("add", &["answers"]);
        for (version, verdict) in [("0.1.0", "same"), ("0.2.0", "differs"), ("0.3.0", "same")] {
            let words = format!("replay {} --module {version}.wasm", wrong.example("add"));
            let records = replay(&mut project.tool(&words), verdict);
            assert_eq!(records[0]["migrated"], version != "0.1.0", "{version}");
        }
    });
    checks.run("the right step", || {
        let right = trial(&project, &node, "0.3.0", round);
        right.assert_passes("partial", &["add"]);
        assert_eq!(right.count("add", "writes_not_compared"), right.count("add", "compared"));
        let stored = client(&node.endpoint(), "--keyspace purse object show ada");
        assert!(stored.contains(&(100 * euros.get()).to_string()), "{stored}");
    });
}
