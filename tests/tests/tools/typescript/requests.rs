//! Requests keep their keys through a restore, give up, and end with their run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{MockEndpoint, NodeOptions, wait_for};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const WITHIN: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs other tools: make test-tools"]
fn an_effect_has_one_key_and_code_can_give_up() {
    let project = Project::new("probe");
    project.write(include_str!("requests/probe.ts"));
    fs::write(project.folder.join("tests/counter.test.ts"), include_str!("requests/probe.test.ts"))
        .unwrap();
    stdout_of(&mut project.tool("test"));
    let api = MockEndpoint::start(|request| {
        Some(Response::new(request.path[1..4].parse().unwrap()).with_body("why"))
    });
    let node =
        NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", "")).start();
    let (endpoint, backups) = (node.endpoint(), tempfile::tempdir().unwrap());
    let run = |words: &str| client(&endpoint, words);
    let call = |keyspace: &str, call: &str| {
        let words = format!("--keyspace {keyspace} --output json object call {call}");
        serde_json::from_str::<Value>(&run(&words)).unwrap()
    };
    let outbox = || run("--keyspace probe --output json outbox list");
    stdout_of(&mut project.tool(&format!("deploy --endpoints {endpoint}")));
    run("keyspace create other --plugin probe");

    let backup = backups.path().join("probe").display().to_string();
    call("probe", "a plan");
    run(&format!("--keyspace probe backup create {backup}"));
    for life in 1..=2 {
        if life == 2 {
            run("keyspace delete probe --force");
            run(&format!("restore {backup}"));
        }
        run("keyspace grant probe --endpoint api");
        run("keyspace grant probe --to other");
        wait_for("the requests", WITHIN, || (api.requests().len() == 6 * life).then_some(()));
        wait_for("an empty outbox", WITHIN, || outbox().is_empty().then_some(()));
        // A request that is given up after the restore may have been made before it.
        let noted = wait_for("the note", WITHIN, || {
            call("probe", "a noted")[0].as_str().map(str::to_owned)
        });
        assert_eq!(noted, ["refused undefined", "unknown undefined"][life - 1]);
    }
    let mut keys = BTreeMap::<String, BTreeSet<String>>::new();
    for request in api.requests() {
        let key = request.header("idempotency-key").unwrap().to_owned();
        keys.entry(request.path[5..].to_owned()).or_default().insert(key);
    }
    let counts = BTreeMap::from_iter(keys.iter().map(|(way, keys)| (way, keys.len())));
    assert_eq!(
        json!(counts),
        json!({"workflow": 2, "timer": 1, "callback-done": 1, "delay": 1, "handler": 1})
    );
    assert_eq!(call("other", "desk noted"), json!(["from a"]));

    // The same plan again is another effect.
    call("probe", "b plan");
    wait_for("the requests", WITHIN, || (api.requests().len() == 18).then_some(()));
    let requests = api.requests();
    assert_eq!(
        BTreeSet::from_iter(requests.iter().map(|one| one.header("idempotency-key"))).len(),
        12
    );
    wait_for("the message", WITHIN, || {
        (call("other", "desk noted") == json!(["from a", "from b"])).then_some(())
    });

    // In the restored keyspace, both would be unknown.
    run("keyspace grant other --endpoint api");
    for (status, note) in [(429, "refused why"), (500, "unknown why")] {
        call("other", &format!("{status} ask status={status}"));
        let noted = wait_for("both outcomes", WITHIN, || {
            Some(call("other", &format!("{status} noted"))).filter(|notes| notes[1].is_string())
        });
        assert_eq!(noted, json!([note, note]));
    }

    for name in ["kept", "ended"] {
        call("probe", &format!("c insist name={name}"));
    }
    run("--keyspace probe workflow cancel c ended --force");
    let waiting = outbox();
    assert!(waiting.contains("/503/kept") && !waiting.contains("/503/ended"), "{waiting}");
}
