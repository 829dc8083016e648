//! Requests find their keyspace, stay in it, and keep to its quotas.

use std::time::Duration;

use raft_kv_plugin_kv::protocol::Command;
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, cli, http::Response, wait_for};
use rand::Rng;

pub const PATIENCE: Duration = Duration::from_secs(120);

pub fn send(
    node: &Node,
    route: &str,
    headers: &[(&str, &str)],
    body: impl AsRef<[u8]>,
) -> Response {
    let (method, target) = route.split_once(' ').unwrap();
    node.http().request_with_headers(method, target, headers, body.as_ref()).unwrap()
}

#[track_caller]
pub fn ok(node: &Node, route: &str, body: &str) -> Response {
    let answer = send(node, route, &[], body);
    assert_eq!(answer.status, 200, "{route}: {}", answer.text());
    answer
}

#[track_caller]
pub fn assert_error(answer: &Response, status: u16, words: &str) {
    let text = answer.text();
    assert!(answer.status == status && text.contains(words), "{} {text}", answer.status);
}

pub fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

#[test]
fn keys_cursors_and_retries_do_not_reach_a_later_keyspace_of_the_same_name() {
    let node = options().start();
    let create = || ok(&node, "POST /admin/keyspace", r#"{"keyspace": "a", "shards": 2}"#);
    create();
    let id = ok(&node, "GET /admin/keyspace/a", "").json()["id"].to_string();
    let once = ("idempotency-key", "first");
    assert_eq!(send(&node, "PUT /kv/k", &[once], "of default").status, 200);
    assert_eq!(send(&node, "PUT /ks/a/kv/k", &[once], "of a").status, 200);
    ok(&node, "PUT /ks/a/kv/l", "");
    assert_eq!(send(&node, "GET /kv/k", &[("raftkv-keyspace", "a")], "").text(), "of a");
    assert_eq!(ok(&node, "GET /ks/default/kv", "").json()["pairs"].as_array().unwrap().len(), 1);
    let page = ok(&node, "GET /ks/a/kv?limit=1", "").json();
    let next = |name| format!("GET /ks/{name}/kv?cursor={}", page["cursor"].as_str().unwrap());
    assert_eq!(ok(&node, &next("a"), "").json()["pairs"][0]["key"], "l");
    assert_error(&send(&node, &next("default"), &[], ""), 400, "another keyspace");
    assert_error(&send(&node, "GET /ks/a/kv/k", &[("raftkv-keyspace", "b")], ""), 400, "the path");
    assert_error(&send(&node, "GET /ks/a/status", &[], ""), 404, "unknown_path");

    ok(&node, "DELETE /admin/keyspace/a?force=true", "");
    assert_error(&send(&node, "GET /ks/a/kv/k", &[], ""), 404, "unknown_keyspace");
    assert!(!Metrics::of(&node).text().contains("keyspace=\"a\""));
    create();
    for route in ["PUT /ks/a/kv/k", "PUT /kv/k"] {
        let retry = send(&node, route, &[once, ("raftkv-keyspace-id", &id)], "of a");
        assert_error(&retry, 404, "unknown_keyspace");
    }
    assert_error(&send(&node, &next("a"), &[], ""), 400, "another keyspace");
    assert_eq!(ok(&node, "GET /ks/a/kv", "").text(), r#"{"pairs":[]}"#);
    assert_eq!(send(&node, "PUT /ks/a/kv/k", &[once], "of the new a").status, 200);
    assert_eq!(ok(&node, "GET /ks/a/kv/k", "").text(), "of the new a");
    assert_eq!(ok(&node, "GET /kv/k", "").text(), "of default");
}

#[test]
fn a_keyspace_of_one_slot_or_many_takes_any_keys_in_an_atomic_batch() {
    let node = options().start();
    ok(&node, "POST /admin/keyspace", r#"{"keyspace": "one", "slots": 1}"#);
    let atomic =
        |name| cli::run(&node.endpoint(), ["--keyspace", name, "atomic", "put b 2", "put {x}a 1"]);
    assert_eq!((atomic("one").code, atomic("default").code), (0, 0));
    for name in ["one", "default"] {
        let scanned = cli::run(&node.endpoint(), ["--keyspace", name, "scan", ""]);
        assert_eq!(scanned.text(), "b\t2\n{x}a\t1\n");
    }
}

#[test]
fn quotas_refuse_their_own_keyspace_until_there_is_room_again() {
    let node = options().start();
    ok(&node, "POST /admin/keyspace", r#"{"keyspace": "a", "max_rate": 1}"#);
    let refusal = |route| {
        wait_for(route, PATIENCE, || Some(send(&node, route, &[], "")).filter(|a| a.status != 200))
    };
    let works = |route| {
        wait_for(route, PATIENCE, || (send(&node, route, &[], "").status == 200).then_some(()));
    };
    for route in ["PUT /ks/a/kv/k", "GET /ks/a/kv"] {
        let refused = refusal(route);
        assert_error(&refused, 429, "keyspace-rate");
        assert_eq!(refused.header("retry-after"), Some("1"));
    }
    ok(&node, "POST /admin/keyspace/a/quota", r#"{"max_rate": 0, "max_bytes": 2000000}"#);
    works("GET /ks/a/kv");
    let mut value = vec![0; 6 << 20];
    rand::rng().fill_bytes(&mut value);
    assert_eq!(send(&node, "PUT /ks/a/kv/large", &[], value).status, 200);
    assert_error(&refusal("PUT /ks/a/kv/k"), 507, "quota_exceeded");
    assert_error(&send(&node, "PUT /ks/a/kv/new", &[], ""), 507, "keyspace a is above");
    assert_error(&send(&node, "GET /ks/a/kv/new", &[], ""), 404, "not_found");
    ok(&node, "PUT /kv/k", "");
    let metrics = Metrics::of(&node);
    let of_a = "keyspace=\"a\"";
    assert_eq!(metrics.sum("raftkv_keyspace_full", &[of_a]), 1.0);
    assert_eq!(metrics.sum("raftkv_keyspace_operations_total", &[of_a, "over_bytes"]), 2.0);

    let delete = Command::Delete { key: b"k", expected: None }.encode();
    assert_eq!(send(&node, "POST /ks/a/apply/k", &[], &delete).status, 200);
    let marked = send(&node, "PUT /ks/a/kv/new", &[("raftkv-makes-room", "1")], "");
    assert_eq!(marked.status, 200);
    ok(&node, "DELETE /ks/a/kv/large", "");
    works("PUT /ks/a/kv/k");
}

#[test]
fn a_node_that_is_behind_does_not_call_a_new_keyspace_unknown() {
    let mut cluster = ClusterOptions::new().node(options()).proxies().start();
    cluster.kill(2);
    wait_for("a leader of meta", PATIENCE, || {
        (send(cluster.node(0), "GET /ks/a/kv/k", &[], "").status == 404).then_some(())
    });
    ok(cluster.node(0), "POST /admin/keyspace", r#"{"keyspace": "a"}"#);
    ok(cluster.node(1), "PUT /ks/a/kv/k", "v");
    cluster.isolate(2);
    cluster.launch(2);
    wait_for("the port", PATIENCE, || cluster.node(2).is_listening().then_some(()));
    let get = || send(cluster.node(2), "GET /ks/a/kv/k", &[], "");
    let cut_off = wait_for("the start", PATIENCE, || {
        let answer = cluster.node(2).http().get("/ks/a/kv/k").ok();
        answer.filter(|answer| answer.error().0 != "not_ready")
    });
    assert_error(&cut_off, 503, "which keyspaces exist");
    cluster.heal();
    let answer = wait_for("an answer", PATIENCE, || Some(get()).filter(|a| a.status != 503));
    assert_eq!(answer.text(), "v");
}
