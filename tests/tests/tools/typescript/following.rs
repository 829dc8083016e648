//! A request can be followed through messages and a run: in the plugin's log, and by its trace.

use std::{collections::BTreeSet, time::Duration};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{MockEndpoint, NodeOptions, wait_for};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const WITHIN: Duration = Duration::from_secs(60);
const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

#[test]
#[ignore = "needs other tools: make test-tools"]
fn lines_name_run_and_sender_and_a_trace_goes_on_through_the_runner() {
    let project = Project::new("shop");
    project.write(include_str!("following.ts"));
    let api = MockEndpoint::start(|_| Some(Response::new(200)));
    let node =
        NodeOptions::new().shards(1).arg("--endpoints-file").arg(api.file("api", "")).start();
    let endpoint = node.endpoint();
    let run = |words: &str| client(&endpoint, words);
    stdout_of(&mut project.tool(&format!("deploy --endpoints {endpoint}")));
    run("keyspace create other --plugin shop");
    for grant in ["shop --endpoint api", "other --endpoint api", "shop --to other"] {
        run(&format!("keyspace grant {grant}"));
    }
    let (target, traced) = ("/ks/shop/objects/c1/place", [("traceparent", TRACEPARENT)]);
    let placed = node.http().request_with_headers("POST", target, &traced, b"{}").unwrap();
    assert!(placed.status < 300, "{}", placed.text());

    let logs = |words: &str| run(&format!("--keyspace shop plugin logs {words}"));
    wait_for("the requests, both panics and the dead letter", WITHIN, || {
        let is_dead = run("--keyspace shop --output json outbox list").contains(r#""dead""#);
        (is_dead && api.requests().len() == 5 && logs("--failures").contains("cracked by step"))
            .then_some(())
    });
    let requests = api.requests();
    let paths = BTreeSet::from_iter(requests.iter().map(|request| &*request.path));
    let ways = ["/callback-done", "/handler-foreign", "/handler-message", "/handler-step"];
    assert_eq!(paths, BTreeSet::from_iter(ways.into_iter().chain(["/workflow"])));
    for request in &requests {
        assert_eq!(request.header("traceparent"), Some(TRACEPARENT), "{}", request.path);
    }

    let text = logs("--object c1");
    for line in [
        "[c1 place] placed\n",
        "[c1 pay, run pay] begun\n",
        "[c1 pay, run pay] paid\n",
        "[stock reserve, from c1] reserved by message\n",
        "[stock reserve, from run pay of c1] reserved by step\n",
        "[bank crack, from c1] cracking by message\n",
        "[bank crack, from c1] a call of the plugin failed",
    ] {
        assert_eq!(text.matches(line).count(), 1, "{line} in {text}");
    }
    assert!(
        text.contains("[bank crack, from run pay of c1] a call of the plugin failed"),
        "{text}"
    );
    assert_eq!(run("--keyspace other plugin logs --object c1"), "", "that is another object");

    let origin = |line: &Value| {
        json!(["key", "run", "sender", "sender_keyspace", "sender_run"].map(|name| &line[name]))
    };
    let foreign = run("--keyspace other --output json plugin logs");
    let foreign = serde_json::from_str(&foreign).unwrap();
    assert_eq!(origin(&foreign), json!(["desk", null, "c1", "shop", null]));
    let over_http = node.http().get("/ks/shop/admin/plugin-log?key=c1").unwrap().json();
    let origin_of = |text: &str| {
        over_http["lines"].as_array().unwrap().iter().find(|line| line["text"] == text).map(origin)
    };
    assert_eq!(origin_of("reserved by step"), Some(json!(["stock", null, "c1", null, "pay"])));
    assert_eq!(origin_of("paid"), Some(json!(["c1", "pay", null, null, null])));
}
