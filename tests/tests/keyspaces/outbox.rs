//! An operator sees why messages wait, and retries and drops them.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt, stream};
use raft_kv_client::OutboxRequest;
use raft_kv_sdk::http::Response;
use raft_kv_tests::{ClusterOptions, Metrics, MockEndpoint, Node, NodeOptions, cli, wait_for};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

/// A command is two digits: the kind of destination, which is `far` unless it is 0, and the length of a token.
/// Handlers and callbacks fail until the command `!` has run in their slot.
const SENDER: &str = r#"(module
    (@custom "raftkv" "name=sender\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "key" (func $key (param i32 i32) (result i64)))
    (import "raftkv_v1" "origin" (func $origin (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
    (import "raftkv_v1" "send" (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "far" "POST /pay" "\n" "Stock.take {}" "sold\1b\nout")
    (func $command (local $kind i32) (local $is_call i32) (local $key i32)
        (if (i64.ge_s (call $origin (i32.const 0) (i32.const 0)) (i64.const 0)) (then
            (if (i64.lt_s (call $get (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 0)) (i64.const 0))
                (then (call $fail (i32.const 7) (i32.const 26) (i32.const 9))))
            (return)))
        (local.set $kind (i32.sub (i32.load8_u (i32.const 64)) (i32.const 48)))
        (if (i32.lt_s (local.get $kind) (i32.const 0))
            (then (call $put (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 3)) (return)))
        (local.set $is_call (i32.eq (local.get $kind) (i32.const 2)))
        (local.set $key (i32.wrap_i64 (call $key (i32.const 128) (i32.const 4096))))
        (drop (call $send (local.get $kind)
            (i32.const 0) (select (i32.const 3) (i32.const 0) (local.get $kind))
            (select (i32.const 3) (i32.const 128) (local.get $is_call))
            (select (i32.const 9) (local.get $key) (local.get $is_call))
            (i32.sub (i32.const 13) (local.get $is_call)) (i32.const 13)
            (i32.const 128) (local.get $key)
            (i32.const 0) (i32.sub (i32.load8_u (i32.const 65)) (i32.const 48)))))
    (func (export "apply") (loop $again
        (if (i64.lt_s (call $next (i32.const 64) (i32.const 64)) (i64.const 0)) (then (return)))
        (call $command)
        (br $again)))
    (func (export "query")))"#;

fn sender() -> NodeOptions {
    NodeOptions::new().shards(2).plugin_module(wat::parse_str(SENDER).unwrap())
}

fn outbox(node: &Node, words: &str) -> Vec<Value> {
    cli::run(&node.endpoint(), format!("--output json outbox {words}").split(' ')).json()
}

/// Waits until the list has this many messages, each with an error.
fn listed(node: &Node, words: &str, count: usize) -> Vec<Value> {
    let fits =
        |found: &Vec<Value>| found.len() == count && found.iter().all(|one| one["error"] != "");
    wait_for(format!("{count} in {words}"), WITHIN, || Some(outbox(node, words)).filter(fits))
}

fn id_of(message: &Value) -> String {
    message["id"].as_str().unwrap().to_owned()
}

/// Each row is a command or an HTTP request, its exit code or status, and a part of its output.
fn check(node: &Node, rows: &[(&str, i32, &str)]) {
    for (words, code, part) in rows {
        let (ended, said) = match Vec::from_iter(words.split(' '))[..] {
            [method, path, ref body @ ..] if path.starts_with('/') => {
                let answer = node.http().request(method, path, body.concat().as_bytes()).unwrap();
                (i32::from(answer.status), answer.text())
            }
            _ => {
                let ran = cli::run(&node.endpoint(), words.split(' '));
                (ran.code, String::from_utf8_lossy(&ran.stdout).into_owned() + &ran.stderr)
            }
        };
        assert!(
            ended == *code && said.contains(part) && !said.contains('\x1b'),
            "{words}: {ended} {said}"
        );
    }
}

fn wait_for_status(node: &Node, part: &str) {
    let status = || String::from_utf8(cli::run(&node.endpoint(), ["status"]).stdout).unwrap();
    wait_for(format!("status to say {part}"), WITHIN, || status().contains(part).then_some(()));
}

#[test]
fn a_message_that_runs_out_of_fuel_is_listed_with_the_remedy() {
    let spinning = SENDER.replace("(then (call $fail", "(then (loop (br 0)) (call $fail");
    let node =
        NodeOptions::new().shards(1).plugin_module(wat::parse_str(spinning).unwrap()).start();
    check(&node, &[("POST /apply/a 00", 200, ""), ("POST /apply/a 01", 200, "")]);
    for dead in listed(&node, "list --dead", 2) {
        assert!(dead.to_string().contains("activate sender 1.0.0 --fuel 400000000`"), "{dead}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_listed_retried_and_dropped_through_any_node() {
    let cluster = ClusterOptions::new().node(sender()).start();
    let (client, node) = (cluster.client().await, cluster.node(0));
    for command in ["00", "01", "10"] {
        client.apply("a\x1b", command).await.unwrap();
    }
    let dead = listed(cluster.node(1), "list --dead", 2);
    let waiting = listed(cluster.node(2), "list --waiting", 1);
    let [refused, callback, far] = [&dead[0], &dead[1], &waiting[0]].map(id_of);
    let mut over_http =
        node.http().request("GET", "/outbox", b"").unwrap().json()["messages"][0].take();
    over_http["age_ms"] = dead[0]["age_ms"].clone();
    assert_eq!(over_http, dead[0]);
    assert_eq!(
        json!(["sender", "destination", "method", "outcome", "error"].map(|name| &dead[0][name])),
        json!(["a\x1b", "default", "Stock.take", "refused", "sold\x1b\nout"])
    );
    wait_for_status(node, "outbox of default: 1 waiting message and 2 dead letters");
    wait_for_status(node, waiting[0]["error"].as_str().unwrap());
    let gauges = || {
        ["waiting_messages", "dead_letters", "oldest_age_seconds"].map(|name| {
            let of =
                |place| Metrics::of(cluster.node(place)).sum(&format!("raftkv_outbox_{name}"), &[]);
            (0..3).map(of).sum::<f64>().ceil() as u64
        })
    };
    wait_for("the gauges", WITHIN, || matches!(gauges(), [1, 2, (1..)]).then_some(()));

    check(
        node,
        &[
            ("outbox list --to default", 0, "dead (refused, callback failed)"),
            ("outbox list --to far", 0, "\n1 waiting message\n"),
            ("keyspace create other", 0, ""),
            (&format!("DELETE /ks/other/outbox/{refused}"), 404, "there is no message"),
            (&format!("POST /outbox/{callback}/retry"), 409, "its callback failed again"),
            (&format!("outbox retry {far}"), 0, "1 waiting message retried"),
            ("outbox drop --all --to far", 0, "add --waiting"),
            ("outbox drop --all --waiting", 0, "1 waiting message dropped"),
            (&format!("DELETE /outbox/{far}?state=waiting"), 404, "no waiting message"),
            (&format!("DELETE /outbox/{far}"), 409, "set `state` to dead"),
            ("outbox drop --all --endpoint far", 0, "0 dead letters"),
            ("outbox retry --all --to far", 0, "skipped 1"),
            (&format!("POST /outbox/{far}/retry"), 409, "force"),
            (&format!("outbox retry {far} --force"), 0, "1 dead letter retried"),
            (&format!("POST /outbox/{far}/retry?force=true"), 404, "there is no message"),
            (r#"POST /outbox/drop {"all":true,"state":"waiting"}"#, 200, r#""destination":"far""#),
            ("keyspace grant default --endpoint bank", 0, ""),
        ],
    );
    let dropped = id_of(&listed(node, "list --to far", 1)[0]);
    let repeated = cli::run(&node.endpoint(), ["outbox", "drop", &dropped]);
    assert!(repeated.code != 0 && repeated.stderr.contains("--dead"), "{repeated:?}");
    check(node, &[(&format!("outbox drop {dropped} --dead"), 0, "1 dead letter dropped")]);
    wait_for_status(node, "endpoint bank is missing on node1, node2, node3");
    let audit = format!("message {far}, forced; count 1");
    wait_for("the audit line", WITHIN, || {
        (0..3).find(|at| cluster.node(*at).stderr().contains(&audit))
    });

    client.apply("a\x1b", "!").await.unwrap();
    check(node, &[("outbox retry --all", 0, "2 dead letters retried")]);
    listed(node, "list", 0);
    wait_for("the gauges to fall", WITHIN, || (gauges() == [0; 3]).then_some(()));
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_all_visits_each_dead_letter_once_even_in_a_full_keyspace() {
    const COUNT: usize = 1500;
    let node = sender().start();
    let client = &node.client().await;
    let send = |at: usize| async move {
        client.apply(format!("k{}", at.saturating_sub(1200)), "00").await.unwrap();
    };
    stream::iter(0..COUNT).for_each_concurrent(64, send).await;
    let ids = |messages: Vec<Value>| BTreeSet::from_iter(messages.iter().map(id_of));
    let first = ids(listed(&node, "list --dead", COUNT));
    assert_eq!(ids(outbox(&node, "retry --all")), first);
    let second = ids(listed(&node, "list --dead", COUNT));
    assert!(second.len() == COUNT && second.is_disjoint(&first));

    check(&node, &[("keyspace quota default --max-bytes 1", 0, "")]);
    let is_full = || Metrics::of(&node).sum("raftkv_keyspace_full", &[]) > 0.0;
    wait_for("a full keyspace", WITHIN, || is_full().then_some(()));
    assert_eq!(ids(outbox(&node, "drop --all")), second);
    listed(&node, "list", 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_call_shows_its_status_and_bad_selections_change_nothing() {
    let bank = MockEndpoint::start(|_| Some(Response::new(402).with_body("€".repeat(9000))));
    let node = sender().arg("--endpoints-file").arg(bank.file("far", "")).start();
    let client = node.client().await;
    check(&node, &[("keyspace grant default --endpoint far", 0, "")]);
    client.apply(vec![0xff], "20").await.unwrap();
    let dead = listed(&node, "list --dead", 1).remove(0);
    assert_eq!(dead["error"], format!("status 402: {}", "€".repeat(337)));
    check(
        &node,
        &[
            ("outbox drop", 2, "--all"),
            ("outbox retry --all --force", 2, "--force"),
            ("outbox drop 17", 2, "such as 3-17"),
            ("DELETE /outbox/4294967295-1", 404, "there is no message"),
            ("GET /outbox?cursor=x", 400, "previous page"),
            ("GET /outbox?limit=1001", 400, "at most 1000"),
            ("GET /outbox?state=gone", 400, "waiting or dead"),
            ("POST /outbox/drop {}", 400, "`all`"),
            (r#"POST /outbox/drop {"all":true,"destination":""}"#, 400, "empty"),
            (r#"POST /outbox/drop {"all":true,"to":"x"}"#, 400, "unknown field"),
            ("GET /outbox", 200, r#""sender_base64":"/w==""#),
            ("GET /outbox?destination=far", 400, "endpoint:NAME"),
            ("outbox drop --all --to far", 0, "0 dead letters"),
            ("outbox list --endpoint far", 0, "far (endpoint)  /pay  POST"),
        ],
    );
    let mut forced = OutboxRequest::default();
    (forced.all, forced.force) = (true, true);
    assert!(client.retry_messages(forced).await.unwrap_err().to_string().contains("by its id"));

    outbox(&node, &format!("retry {}", id_of(&dead)));
    listed(&node, "list --dead", 1);
    let requests = bank.requests();
    let keys =
        BTreeSet::from_iter(requests.iter().map(|one| one.header("idempotency-key").unwrap()));
    assert!(requests.len() >= 2 && keys.len() == 1, "{keys:?}");
}
