//! A full keyspace and a nearly full disk take the commands that drain them, within bounds.

use std::{fs, thread, time::Instant};

use raft_kv_client::Operation;
use raft_kv_tests::{ClusterOptions, Node, http::Response, shipped_version, wait_for, workspace};
use serde_json::{Value, json};

use crate::requests::{PATIENCE, ok, options, send};

/// A command is a letter, a space, a key and a length of four bytes each. `d` deletes the row, `a` and `c`
/// lengthen it, `s` sets its length, and `r` does that or nothing, at random. `c` has a long answer.
const ROWS: &str = r#"(module
    (@custom "raftkv" "name=rows\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "delete" (func $delete (param i32 i32)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 9)
    (func $is (param i32) (result i32) (i32.eq (i32.load8_u (i32.const 0)) (local.get 0)))
    (func (export "apply") (local $length i32) (loop $again
        (br_if 1 (i64.lt_s (call $next (i32.const 0) (i32.const 10)) (i64.const 0)))
        (local.set $length (i32.load (i32.const 6)))
        (if (call $is (i32.const 100 (;d;))) (then (call $delete (i32.const 2) (i32.const 4)) (br $again)))
        (drop (call $context (i32.const 64) (i32.const 64)))
        (br_if $again (i32.and (call $is (i32.const 114 (;r;)))
            (i32.xor (i32.load (i32.const 96)) (i32.load (i32.const 2)))))
        (if (i32.or (call $is (i32.const 97 (;a;))) (call $is (i32.const 99 (;c;))))
            (then (local.set $length (i32.add (local.get $length)
                (i32.wrap_i64 (call $get (i32.const 2) (i32.const 4) (i32.const 64) (i32.const 524288)))))))
        (call $put (i32.const 2) (i32.const 4) (i32.const 64) (local.get $length))
        (call $respond (i32.const 16) (select (i32.const 32) (i32.const 1) (call $is (i32.const 99))))
        (br $again)))
    (func (export "query") (loop $again
        (br_if $again (i64.ge_s (call $next (i32.const 0) (i32.const 10)) (i64.const 0))))))"#;

const RELEASED: (&str, &str) = ("released", "0.1.2");
const MESSAGES: usize = 10;

fn call(node: &Node, keyspace: &str, command: &Value) -> Response {
    send(node, &format!("POST /ks/{keyspace}/apply/k"), &[], command.to_string())
}

#[track_caller]
fn done(node: &Node, keyspace: &str, command: &Value) -> Value {
    ok(node, &format!("POST /ks/{keyspace}/apply/k"), &command.to_string()).json()
}

/// The answer of `ROWS`, or `None` for lack of room.
fn row(node: &Node, method: u8, key: u32, length: u32) -> Option<String> {
    let command = [&[method, b' '][..], &key.to_le_bytes(), &length.to_le_bytes()].concat();
    let answer = send(node, "POST /ks/rows/apply/k", &[], command);
    assert!([200, 507].contains(&answer.status), "{}", answer.text());
    (answer.status == 200).then(|| answer.text())
}

fn acquire(lock: &str) -> Value {
    json!({"op": "acquire", "lock": lock, "owner": "o", "ttl_ms": 600_000})
}

fn create(node: &Node, keyspace: &str, (plugin, version): (&str, &str)) {
    let new = json!({"keyspace": keyspace, "plugin": plugin, "version": version, "shards": 1});
    ok(node, "POST /admin/keyspace", &new.to_string());
}

/// Puts data into `default`, into `rows`, and into keyspaces with these versions of the queue.
fn fill(node: &Node, queues: &[(&str, &str)]) {
    let released = fs::read(workspace().join("tests/fixtures/queue-0.1.2.wasm")).unwrap();
    let rows = |version| wat::parse_str(ROWS.replace("1.0.0", version)).unwrap();
    for module in [rows("1.0.0"), rows("1.0.1"), released] {
        let upload = send(node, "POST /admin/plugin", &[], module);
        assert_eq!(upload.status, 200, "{}", upload.text());
    }
    for (keyspace, version) in queues {
        create(node, keyspace, ("queue", version));
        for _ in 0..MESSAGES {
            done(node, keyspace, &json!({"op": "send", "body": "x"}));
        }
    }
    create(node, "rows", ("rows", "1.0.0"));
    for key in 0..4 {
        ok(node, &format!("PUT /kv/{key}"), "a long value");
        row(node, b's', key, if key == 0 { 500_000 } else { 10 }).unwrap();
    }
}

fn assert_queues_and_keys_drain(node: &Node, queues: &[(&str, &str)]) {
    for (keyspace, _) in queues.repeat(MESSAGES) {
        assert_eq!(call(node, keyspace, &json!({"op": "send", "body": ""})).status, 507);
        let received = done(node, keyspace, &json!({"op": "receive", "visibility_ms": 600_000}));
        let id = &received["messages"][0]["id"];
        done(
            node,
            keyspace,
            &json!({"op": "extend", "id": id, "delivery": 1, "visibility_ms": 500_000}),
        );
        done(node, keyspace, &json!({"op": "ack", "id": id, "delivery": 1}));
    }
    for (route, body, status) in [
        ("PUT /kv/new", "", 507),
        ("PUT /kv/0", "a longer value", 507),
        ("PUT /kv/0", "short", 200),
        (
            "POST /kv-atomic",
            r#"{"compares": [{"key": "1", "exists": true}], "operations": [{"delete": {"key": "1"}}]}"#,
            200,
        ),
        ("GET /kv/1", "", 404),
    ] {
        let answer = send(node, route, &[], body);
        assert_eq!(answer.status, status, "{route}: {}", answer.text());
    }
    // A put must not overtake a refused one of its key.
    let puts = [("2", "a longer value"), ("2", ""), ("3", "")];
    let batch = async { node.client().await.batch(puts.map(|(k, v)| Operation::put(k, v))).await };
    let results = tokio::runtime::Runtime::new().unwrap().block_on(batch).unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(Result::is_ok)), [false, false, true]);
}

/// Appends that race each other stop at their account, and leave the claims theirs.
fn assert_producers_are_bounded(node: &Node) {
    let repeat = |method, key| (0..200).map_while(|_| row(node, method, key, 512)).count();
    assert_eq!((row(node, b's', 9, 0), row(node, b'a', 1, 513)), (None, None));
    let appended: usize = thread::scope(|scope| {
        let racers = [(); 4].map(|()| scope.spawn(move || repeat(b'a', 1)));
        racers.into_iter().map(|racer| racer.join().unwrap()).sum()
    });
    assert_eq!((appended, repeat(b'c', 2)), (128, 128), "64 KiB each");
    row(node, b's', 2, 10).unwrap();
    assert_eq!(row(node, b'a', 1, 1), None, "the refill goes to the claims");
    row(node, b'c', 3, 512).unwrap();
}

#[test]
fn a_full_keyspace_is_drained_and_its_growth_is_bounded() {
    let node = options().start();
    let version = shipped_version("queue");
    let queues = [RELEASED, ("queue", &version)];
    fill(&node, &queues);
    create(&node, "lock", ("lock", &shipped_version("lock")));
    let token = done(&node, "lock", &acquire("{k}held"))["token"].clone();
    let keyspaces = ["default", "queue", "released", "lock", "rows"];
    for keyspace in keyspaces {
        ok(&node, &format!("POST /admin/keyspace/{keyspace}/quota"), r#"{"max_bytes": 1}"#);
    }
    wait_for("the quotas", PATIENCE, || {
        let full = raft_kv_tests::Metrics::of(&node).sum("raftkv_keyspace_full", &[]);
        (full as usize == keyspaces.len()).then_some(())
    });
    let queue = |command| done(&node, "queue", &command);
    queue(json!({"op": "configure", "max_deliveries": 1}));
    wait_for("dead letters", PATIENCE, || {
        queue(json!({"op": "receive", "visibility_ms": 1}));
        let status = ok(&node, "POST /ks/queue/query/k", r#"{"op": "status"}"#).json();
        (status["dead"] == MESSAGES).then_some(())
    });
    assert_eq!(queue(json!({"op": "redrive"}))["remaining"], 0);
    assert_queues_and_keys_drain(&node, &queues);
    assert_eq!(call(&node, "lock", &acquire("{k}new")).status, 507);
    done(
        &node,
        "lock",
        &json!({"op": "renew", "lock": "{k}held", "token": token, "ttl_ms": 500_000}),
    );
    done(&node, "lock", &json!({"op": "release", "lock": "{k}held", "token": token}));
    assert_producers_are_bounded(&node);
    // These pass only with a trial in which they write nothing.
    let answers = (10..300).filter_map(|key| row(&node, b'r', key, 512 << 10));
    assert_eq!(answers.filter(|answer| !answer.is_empty()).count(), 4, "2 MiB");
}

#[test]
fn a_nearly_full_disk_is_drained_through_every_node_and_its_writes_are_bounded() {
    let mut cluster = ClusterOptions::new().nodes(2).node(options()).start();
    cluster.stop_balancer();
    fill(cluster.node(0), &[RELEASED]);
    cluster.kill(1);
    cluster.node_mut(1).add_env("RAFT_KV_STORAGE_DISK_RESERVE_BYTES", (1_u64 << 50).to_string());
    cluster.restart(1);
    cluster.wait_until_ready();
    let nodes = [cluster.node(0), cluster.node(1)];
    wait_for("the full disk", PATIENCE, || {
        (send(nodes[0], "PUT /kv/probe", &[], "").status == 507).then_some(())
    });
    assert_queues_and_keys_drain(nodes[1], &[RELEASED]);
    let began = Instant::now();
    let overwrites = (0..100).map_while(|n| row(nodes[n % 2], b's', 0, 500_000)).count() as u64;
    let most = 10 + began.elapsed().as_secs() / 30;
    assert!((9..=most).contains(&overwrites), "{overwrites}: 4 MiB, and 16 kB a second");
    for (node, key) in nodes.into_iter().zip(1..) {
        row(node, b'c', key, 100).unwrap();
        row(node, b'd', key, 0).unwrap();
    }
    for (route, body) in [
        ("POST /admin/keyspace/rows/quota", r#"{"max_bytes": 1}"#),
        ("POST /ks/rows/admin/plugin/rows/activate", r#"{"version": "1.0.1"}"#),
        ("POST /ks/rows/admin/plugin/rows/rollback", "{}"),
        ("DELETE /admin/keyspace/rows?force=true", ""),
    ] {
        let answer = ok(nodes[0], route, body).json();
        assert!(route.ends_with("quota") || answer["state"] == "done", "{route}: {answer}");
    }
}
