//! A browser's `EventSource` gives up at any status but 200, so it must get none that is temporary.

use std::thread;

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, eventually, wait_for};
use serde_json::Value;

use super::{EventSource, PATIENCE, Response, create_keyspace, start};

const TARGETS: [&str; 3] = ["/watch?prefix=a", "/watch?topic=a", "/ks/other/watch?key=a"];
const ACCEPT: (&str, &str) = ("accept", "text/event-stream");
const BROWSER: &str = "Mozilla/5.0 (X11; Linux x86_64)";
const PROGRAM: &str = "node";

/// Reads the whole answer to the request of an `EventSource`.
fn connect(node: &Node, agent: &str, target: &str, last_id: &str) -> Response {
    let mut headers = vec![ACCEPT, ("cache-control", "no-cache"), ("user-agent", agent)];
    headers.extend((!last_id.is_empty()).then_some(("last-event-id", last_id)));
    node.http().request_with_headers("GET", target, &headers, b"").unwrap()
}

/// Checks that the browser is told the error and will reconnect. Returns the id that it then sends.
fn turned_away(node: &Node, agent: &str, target: &str, last_id: &str, codes: &[&str]) -> String {
    let answer = connect(node, agent, target, last_id);
    let text = answer.text();
    assert_eq!(answer.status, 200, "{target} after {last_id:?}: {text}");
    assert_eq!(answer.header("content-type"), Some(ACCEPT.1));
    let (before, data) = text.split_once("event: error\ndata: ").unwrap();
    let data: Value = serde_json::from_str(data.strip_suffix("\n\n").unwrap()).unwrap();
    assert!(codes.contains(&data["error"]["code"].as_str().unwrap()), "{text}");
    before.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_resumes_after_a_lost_majority() {
    let node = NodeOptions::new().default_plugin().shards(1);
    let mut cluster = ClusterOptions::new().node(node).start();
    create_keyspace(cluster.node(0), "other", "values");
    let mut browsers = Vec::new();
    for target in TARGETS {
        browsers.push((target, EventSource::open(cluster.node(0), target, "").await.last_id));
    }
    (1..3).for_each(|place| cluster.kill(place));
    let (node, codes) = (cluster.node(0), &["shard_unavailable", "not_leader"]);
    thread::scope(|scope| {
        for (target, last_id) in &mut browsers {
            scope.spawn(move || {
                // The node has noticed the outage by the end of the first stream.
                *last_id = turned_away(node, PROGRAM, target, last_id, codes);
                let id = last_id.clone();
                thread::scope(|all| {
                    all.spawn(|| turned_away(node, PROGRAM, target, &id, codes));
                    all.spawn(|| assert_eq!(connect(node, PROGRAM, target, "").status, 503));
                    all.spawn(|| assert_eq!(turned_away(node, BROWSER, target, "", codes), ""));
                    *last_id = turned_away(node, BROWSER, target, last_id, codes);
                });
            });
        }
    });
    cluster.restart(1);
    let node = cluster.node(0);
    for key in ["/kv/a", "/ks/other/kv/a"] {
        let is_put = || node.http().request("PUT", key, b"missed").unwrap().status == 200;
        wait_for("a majority", PATIENCE, || is_put().then_some(()));
    }
    for (target, last_id) in browsers {
        let resume = async || EventSource::try_open(node, target, &last_id).await;
        let mut source = eventually("the watch", PATIENCE, resume).await;
        assert!(source.events().await.to_string().contains("missed"), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_gets_only_lasting_refusals_as_a_status() {
    let mut unborn = ClusterOptions::new().create();
    unborn.launch(0);
    let full = ["[server]\nmax-watches = 1\n", "[caller-limits]\nstreams = 1\n"].map(start);
    for (target, status) in [("/watch", 400), ("/ks/none/watch?key=a", 404)] {
        assert_eq!(connect(&full[0], BROWSER, target, "").status, status);
    }
    let open = |node| EventSource::open(node, TARGETS[0], "");
    let (first, _second) = tokio::join!(open(&full[0]), open(&full[1]));
    wait_for("the port", PATIENCE, || unborn.node(0).is_listening().then_some(()));
    for (node, status, code) in [
        (unborn.node(0), 503, "not_ready"),
        (&full[0], 429, "resource_exhausted"),
        (&full[1], 429, "resource_exhausted"),
    ] {
        for target in TARGETS {
            for last_id in ["", &first.last_id] {
                assert_eq!(turned_away(node, BROWSER, target, last_id, &[code]), last_id);
                assert_eq!(connect(node, PROGRAM, target, last_id).status, status);
            }
            let to_program = node.http().request_with_headers("GET", target, &[ACCEPT], b"");
            assert_eq!(to_program.unwrap().status, status);
        }
    }
}
