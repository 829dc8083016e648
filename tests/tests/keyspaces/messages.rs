//! The host's delivery of messages: order, holds, quotas and bounds.

use futures::{StreamExt, stream};
use raft_kv_plugin_kv::protocol::{Command, Put};
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, cli, wait_for};
use serde_json::Value;

use crate::requests::{PATIENCE, ok, send};

const POSTMAN: &str = include_str!("../../fixtures/postman.wat");

fn options() -> NodeOptions {
    NodeOptions::new().shards(2).plugin_module(wat::parse_str(POSTMAN).unwrap())
}

fn run(node: &Node, words: &str) {
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, 0, "{words}: {ran:?}");
}

fn apply(node: &Node, key: &str, command: &str) -> String {
    ok(node, &format!("POST /apply/{key}"), command).text()
}

fn await_text(node: &Node, keyspace: &str, key: &str, expected: &str) {
    let read = || send(node, &format!("POST /ks/{keyspace}/query/{key}"), &[], "?");
    let text = wait_for(format!("the text of {key}"), PATIENCE, || {
        Some(read()).filter(|it| it.status == 200 && it.text().len() >= expected.len())
    });
    assert_eq!(text.text(), expected);
}

/// The first waiting message, once its error has these words.
fn await_error(node: &Node, words: &str) -> Value {
    wait_for(format!("the error {words}"), PATIENCE, || {
        let first =
            ok(node, "GET /outbox?state=waiting&limit=1", "").json()["messages"].get(0)?.clone();
        first["error"].as_str()?.contains(words).then_some(first)
    })
}

fn await_gauges(node: &Node, waiting: f64, dead: f64) {
    wait_for(format!("{waiting} waiting and {dead} dead"), PATIENCE, || {
        let metrics = Metrics::of(node);
        let gauge = |name| metrics.sum(&format!("raftkv_outbox_{name}"), &[]);
        (["waiting_messages", "dead_letters"].map(gauge) == [waiting, dead]).then_some(())
    });
}

#[test]
fn each_message_ends_once_and_names_its_cause() {
    let node = options().start();
    assert_ne!(send(&node, "POST /apply/a", &[], "x01+lost").status, 200);
    let long = |bytes| format!(">01+{}", "l".repeat(bytes));
    // The sending key, its command, the result of `send`, and its text after the callback.
    for (key, command, result, text) in [
        ("a", ">01+yes", "0", "0yes"),
        ("b", ">01!", "0", "2no"),
        ("c", ">01?", "0", "2inte"),
        ("d", &long(16_385), "0", "1"),
        ("e", &long(256 << 10), "2", ""),
        ("no%20name", ">11+", "3", ""),
        ("f", ">00!", "0", ""),
        ("default", ">11+own", "0", "0own"),
    ] {
        assert_eq!(apply(&node, key, command), result, "{key}");
        await_text(&node, "default", key, text);
    }
    await_text(&node, "default", "t", &format!("yes{}own", "l".repeat(16_385)));
    await_gauges(&node, 0.0, 1.0);
    run(&node, "keyspace create one --plugin postman --slots 1");
    let to = |number| ok(&node, &format!("POST /ks/one/apply/to-{number}"), ">10+").text();
    assert_eq!(String::from_iter((0..17).map(to)), "0".repeat(16) + "4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_outbox_stops_only_its_destination_and_drains_in_order_through_new_leaders() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    let (client, mut expected) = (cluster.client().await, String::new());
    for letter in ('a'..='z').cycle().take(100) {
        client.apply("far", format!(">11+{letter}")).await.unwrap();
        expected.push(letter);
    }
    let sends = stream::iter(0..9_950).map(|_| client.apply("far", ">10+."));
    let results: Vec<_> = sends.buffer_unordered(256).map(Result::unwrap).collect().await;
    assert_eq!(results.iter().filter(|result| &result[..] == b"1").count(), 50);
    let node = cluster.node(0);
    assert_eq!(apply(node, "far", ">01+near"), "0");
    await_text(node, "default", "far", "0near");
    await_error(node, "there is no keyspace far");
    run(node, "keyspace create far --plugin postman --slots 7 --shards 2");
    await_error(node, "keyspace grant default --to far");
    run(node, "keyspace grant default --to far");
    for place in 0..3 {
        cluster.kill(place);
        cluster.restart(place);
        cluster.wait_until_ready();
    }
    let answers = String::from_iter(expected.chars().flat_map(|letter| ['0', letter]));
    await_text(cluster.node(0), "default", "far", &format!("0near{answers}"));
    (0..3).for_each(|place| await_gauges(cluster.node(place), 0.0, 0.0));
    await_text(cluster.node(0), "far", "t", &(expected + &".".repeat(9_900)));
    cluster.assert_replicas_identical().await;
}

#[test]
fn a_misfit_waits_for_the_version_that_takes_it() {
    let node = options().start();
    let later = POSTMAN.replace("1.0.0", "1.1.0").replace("(then unreachable)", "(then)");
    let file = node.folder().join("later.wasm");
    std::fs::write(&file, wat::parse_str(later).unwrap()).unwrap();
    run(&node, &format!("plugin upload {}", file.display()));
    let other = u32::from(raft_kv_proto::slot_of(b"t", 256) < 128);
    run(&node, &format!("plugin activate postman 1.1.0 --shards shard_{other}"));
    for command in [">01+a", ">01?b", ">01+c"] {
        apply(&node, "a", command);
    }
    let attempts = || await_error(&node, "waits until an activation ends")["attempts"].as_u64();
    wait_for("several attempts", PATIENCE, || attempts().filter(|attempts| *attempts > 4));
    await_text(&node, "default", "t", "a");
    run(&node, "plugin activate postman 1.1.0");
    await_text(&node, "default", "a", "0a0b0c");
}

#[test]
fn messages_that_multiply_stop_at_the_quota_and_other_keyspaces_go_on() {
    let node = options().start();
    run(&node, "keyspace create other --plugin postman");
    run(&node, "keyspace quota default --max-bytes 100KiB");
    apply(&node, "t", &"2".repeat(2000));
    await_error(&node, "quota");
    run(&node, "keyspace grant other --to default");
    ok(&node, "POST /ks/other/apply/default", ">11+in");
    ok(&node, "POST /ks/other/apply/a", ">01+own");
    await_text(&node, "other", "a", "0own");
    await_text(&node, "default", "t", "");
    run(&node, "keyspace quota default --max-bytes 0");
    await_text(&node, "other", "default", "0in");
}

#[test]
fn an_outbox_that_fills_its_keyspace_drains() {
    let node = options().start();
    // Two versions hold the messages back. The last one stores none of their long answers.
    let versions = [
        ("1.1.0", "(then unreachable)"),
        ("1.2.0", "(then (call $respond (i32.const 0) (i32.const 16000)) (return))"),
    ];
    for (version, handler) in versions {
        let text = POSTMAN.replace("1.0.0", version).replace("(then unreachable)", handler);
        let file = node.folder().join("later.wasm");
        std::fs::write(&file, wat::parse_str(text).unwrap()).unwrap();
        run(&node, &format!("plugin upload {}", file.display()));
    }
    run(&node, "plugin activate postman 1.1.0 --shards shard_0");
    (0..400).for_each(|key| assert_eq!(apply(&node, &key.to_string(), ">01?"), "0"));
    run(&node, "keyspace quota default --max-bytes 1KiB");
    let is_full = || {
        send(&node, &format!("POST /apply/big-{}", rand::random::<u64>()), &[], "+".repeat(20_000))
            .status
            == 507
    };
    wait_for("the quota", PATIENCE, || is_full().then_some(()));
    run(&node, "plugin activate postman 1.2.0");
    await_gauges(&node, 0.0, 0.0);
    await_text(&node, "default", "399", "0tno\0");
}

/// Waits until a keyspace refuses this write.
fn fill(node: &Node, keyspace: &str, method: &str, route: &str) {
    run(node, &format!("keyspace quota {keyspace} --max-bytes 1KiB"));
    wait_for("the quota", PATIENCE, || {
        let target = format!("{method} /ks/{keyspace}/{route}/{}", rand::random::<u64>());
        (send(node, &target, &[], "+".repeat(20_000)).status == 507).then_some(())
    });
}

#[test]
fn messages_drain_a_full_keyspace_while_those_that_add_wait() {
    let node = options().start();
    run(&node, "keyspace create far --plugin kv --slots 1");
    run(&node, "keyspace grant default --to far");
    let keys = ["a", "b", "c"];
    for key in keys {
        ok(&node, &format!("PUT /ks/far/kv/{key}"), "old");
    }
    fill(&node, "far", "PUT", "kv");
    let post = |command: Vec<u8>| {
        let answer = node.http().request("POST", "/apply/far", &[b">10", &command[..]].concat());
        assert_eq!(answer.unwrap().text(), "0");
    };
    for key in keys {
        post(Command::Delete { key: key.as_bytes(), expected: None }.encode());
    }
    post(Command::Put(Put { key: b"new", value: b"value", expected: None, ttl_ms: None }).encode());
    let status = |key| send(&node, &format!("GET /ks/far/kv/{key}"), &[], "").status;
    wait_for("the deletes", PATIENCE, || (keys.map(status) == [404; 3]).then_some(()));
    await_error(&node, "quota");
    assert_eq!(status("new"), 404);
    run(&node, "keyspace quota far --max-bytes 0");
    wait_for("the put", PATIENCE, || (status("new") == 200).then_some(()));
}

#[test]
fn messages_that_append_to_a_full_keyspace_stop_at_the_headroom() {
    // Room for a text that is longer than the headroom.
    let roomy = POSTMAN
        .replace("const 1024", "const 400000")
        .replace("64000", "200000")
        .replace("\") 6)", "\") 10)");
    let node = NodeOptions::new().plugin_module(wat::parse_str(roomy).unwrap()).start();
    run(&node, "keyspace create far --plugin postman --slots 1");
    run(&node, "keyspace grant default --to far");
    ok(&node, "POST /ks/far/apply/t", "+.");
    fill(&node, "far", "POST", "apply");
    for _ in 0..140 {
        apply(&node, "far", &format!(">10+{}", ".".repeat(512)));
    }
    await_error(&node, "quota");
    assert_eq!(ok(&node, "POST /ks/far/query/t", "?").text().len(), 1 + (64 << 10));
}
