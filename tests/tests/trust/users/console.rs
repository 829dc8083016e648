//! The console's unauthenticated requests, and its requests about the current user.

use raft_kv_tests::{NodeOptions, cli, wait_for};
use serde_json::json;

use super::{PATIENCE, Users, send};

#[test]
fn the_console_is_open_and_a_user_learns_its_own_roles_and_reads_only_its_own_plugin_log() {
    let users = Users::new();
    let shop = users.edit("add shop --write orders/ --read prices/ --read orders/old/");
    let owner = users.edit("add owner --keyspace jobs --admin --home jobs");
    let node = users.node().start();
    for (route, status) in [("GET /console/", 200), ("GET /console/x", 404), ("PUT /console/", 401)]
    {
        assert_eq!(send(&node, "", route, "").status, status, "{route}");
    }
    let roles = json!({"read": ["orders/", "prices/"], "write": ["orders/"], "backup": false, "admin": false});
    assert_eq!(
        send(&node, &shop, "GET /whoami", "").json(),
        json!({"user": "shop", "node": "node1", "source": "file", "expires_unix_ms": null,
               "home": "default", "monitor": false, "backup": false, "admin": false,
               "keyspaces": {"default": roles}})
    );
    let me = send(&node, &owner, "GET /whoami", "").json();
    let all = json!({"read": [""], "write": [""], "backup": true, "admin": true});
    assert_eq!((&me["keyspaces"], &me["admin"]), (&json!({"jobs": all}), &json!(false)));

    let created = send(&node, &users.root, "POST /admin/keyspace", r#"{"keyspace": "jobs"}"#);
    assert_eq!(created.status, 200, "{}", created.text());
    assert_eq!(send(&node, &owner, "GET /admin/plugin-log", "").status, 200);
    assert_eq!(send(&node, &owner, "GET /ks/default/admin/plugin-log", "").status, 403);
    for (user, status) in [(&owner, 200), (&shop, 403)] {
        assert_eq!(send(&node, user, "GET /ks/jobs/slots", "").status, status);
    }
    for (method, call, own) in
        [("GET", "", 200), ("POST", "/0-1/retry", 404), ("DELETE", "/0-1", 404)]
    {
        for (keyspace, status) in [("jobs", own), ("default", 403)] {
            let route = format!("{method} /ks/{keyspace}/outbox{call}");
            assert_eq!(send(&node, &owner, &route, "").status, status, "{route}");
        }
    }
    for (method, call, body) in [("GET", "", ""), ("POST", "/retry", "{}"), ("POST", "/drop", "{}")]
    {
        for (keyspace, status) in [("jobs", 400), ("default", 403)] {
            let route = format!("{method} /ks/{keyspace}/admin/timer{call}");
            assert_eq!(send(&node, &owner, &route, body).status, status, "{route}");
        }
    }
}

#[test]
fn an_operation_names_its_user_only_to_that_user_and_to_the_clusters_admins() {
    let users = Users::new();
    let ann = users.edit("add ann --keyspace default --admin");
    let other = users.edit("add other --keyspace jobs --admin");
    let mut node = users.node().start();
    let keyspace = send(&node, &ann, "GET /admin/keyspace/default", "").json();
    let terms = json!({"version": keyspace["plugin"]["version"], "fuel": 50_000_000}).to_string();
    let begun = send(&node, &ann, "POST /admin/plugin/kv/activate", &terms);
    assert_eq!(begun.status, 200, "{}", begun.text());
    let by_root = cli::run(&node.endpoint(), ["--token", &users.root, "keyspace", "create", "a"]);
    assert_eq!(by_root.code, 0, "{}", by_root.stderr);
    node.kill();
    node.restart();
    wait_for("both names", PATIENCE, || {
        let list = cli::run(&node.endpoint(), ["--token", &users.root, "operation", "list"]).text();
        (list.contains("user ann") && list.contains("user root")).then_some(())
    });
    let one = format!("GET /admin/operation/{}", begun.json()["id"]);
    for (token, may_know) in [(&users.root, true), (&ann, true), (&other, false)] {
        for route in [one.as_str(), "GET /admin/operation", "GET /admin/cluster"] {
            let text = send(&node, token, route, "").text();
            assert!(text.contains(r#""reason":"user""#), "{text}");
            assert_eq!(text.contains(r#""user":"ann""#), may_know, "{text}");
        }
    }
}

/// Panics with its command as the message.
const TELLING: &str = r#"(module
    (@custom "raftkv" "name=telling\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "abort" (func $abort (param i32 i32)))
    (memory (export "memory") 1)
    (func (export "apply") (local $bytes i32)
        (local.set $bytes (i32.wrap_i64 (call $next (i32.const 0) (i32.const 4096))))
        (if (i32.lt_s (local.get $bytes) (i32.const 0)) (then (return)))
        (call $abort (i32.const 0) (local.get $bytes)))
    (func (export "query")))"#;

#[test]
fn only_an_admin_of_its_keyspace_reads_the_text_of_a_fault() {
    let users = Users::new();
    let owner = users.edit("add owner --keyspace default --admin");
    let other = users.edit("add other --keyspace jobs --admin");
    let watcher = users.edit("add watcher --monitor");
    let options = NodeOptions::new().shards(1).plugin_module(wat::parse_str(TELLING).unwrap());
    let node = options.arg("--auth-file").arg(users.file()).start();
    assert_eq!(send(&node, &users.root, "POST /apply/k", "alice@example.com").status, 500);
    for (token, may_read) in
        [(&users.root, true), (&owner, true), (&other, false), (&watcher, false)]
    {
        let activity = wait_for("the fault to be counted", PATIENCE, || {
            let text = send(&node, token, "GET /admin/activity", "").text();
            text.contains(r#""faults":1"#).then_some(text)
        });
        assert_eq!(activity.contains("alice@example.com"), may_read, "{activity}");
    }
}
