//! Grants: their commands, their effect on messages, and their end.

use raft_kv_tests::{ClusterOptions, Node, cli, wait_for};
use serde_json::{Value, json};

use super::{CREATE, WITHIN, ok, options, refused, send, upload};

#[track_caller]
fn run(node: &Node, line: &str, code: i32) -> String {
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, code, "{line}: {}", ran.stderr);
    ran.text() + &ran.stderr
}

fn grants_of(node: &Node, keyspace: &str) -> Value {
    let grants = ok(node, &format!("GET /admin/keyspace/{keyspace}/grants"), "");
    json!([grants["keyspaces"], grants["endpoints"]])
}

#[test]
fn grants_end_with_either_keyspace_and_are_in_no_backup() {
    let node = options().start();
    let backup = node.folder().join("backup").display().to_string();
    for (line, code, words) in [
        ("keyspace create shop", 0, ""),
        ("keyspace grants shop", 0, "shop has no grants"),
        ("keyspace grant shop --to stock", 1, "no keyspace stock"),
        ("keyspace grant stock --to shop", 1, "no keyspace stock"),
        ("keyspace grant shop", 2, "--endpoint"),
        ("keyspace grant shop --to default --endpoint pay", 2, "cannot be used with"),
        ("keyspace grant shop --to shop", 2, "needs no grant"),
        ("keyspace grant shop --endpoint pay/charges", 2, "name has 1 to 64"),
        ("keyspace grant shop --endpoint pay", 0, "shop may call endpoint pay"),
        ("keyspace grant shop --endpoint pay", 0, "shop may call endpoint pay"),
        ("keyspace revoke shop --endpoint pay", 0, "no grants"),
        ("keyspace revoke shop --endpoint pay", 1, "no grant of keyspace shop for pay"),
        ("keyspace grant shop --to default", 0, "shop may send to keyspace default"),
        ("keyspace grant default --to shop", 0, ""),
        ("keyspace quota default --max-rate 0", 0, ""),
        ("keyspace grants default --output json", 0, r#""keyspaces":["shop"]"#),
        (&*format!("--keyspace shop backup create {backup}"), 0, ""),
        ("keyspace delete shop", 0, ""),
        (&*format!("--keyspace shop restore {backup}"), 0, ""),
        ("keyspace grants shop", 0, "no grants"),
        ("keyspace grants default", 0, "no grants"),
    ] {
        let said = run(&node, line, code);
        assert!(said.contains(words), "{line}: {said}");
    }
    refused(&node, "PUT /admin/keyspace/shop/grants/host/pay", "", (400, "endpoint"));
    // A late retry does not undo a revocation.
    for (method, key, left) in [("PUT", "1", 1), ("DELETE", "2", 0), ("PUT", "1", 0)] {
        let call = format!("{method} /admin/keyspace/shop/grants/endpoint/pay");
        let answer = send(&node, &call, &[("idempotency-key", key)], b"").json();
        assert_eq!(answer["endpoints"].as_array().unwrap().len(), left, "{call}");
    }
}

#[test]
fn a_message_waits_for_a_grant_that_outlives_restarts_and_reaches_new_nodes() {
    let mut cluster = ClusterOptions::new().nodes(1).node(options()).start();
    let node = cluster.node(0);
    upload(node, &wat::parse_str(include_str!("../../../fixtures/relay.wat")).unwrap());
    for name in ["shop", "stock"] {
        ok(node, CREATE, json!({"keyspace": name, "plugin": "relay"}));
    }
    let inbox = || send(node, "POST /ks/stock/query/inbox", &[], b"?").text();
    for arrived in 0..2 {
        if arrived > 0 {
            ok(node, "DELETE /admin/keyspace/shop/grants/keyspace/stock", "");
        }
        assert_eq!(send(node, "POST /ks/shop/apply/cart", &[], b"stock").status, 200);
        wait_for("the reason", WITHIN, || {
            ok(node, "GET /ks/shop/outbox", "").to_string().find("grant")
        });
        assert_eq!(inbox().len(), arrived);
        ok(node, "PUT /admin/keyspace/shop/grants/keyspace/stock", "");
        wait_for("the outbox to drain", WITHIN, || {
            (ok(node, "GET /ks/shop/outbox", "")["messages"] == json!([])).then_some(())
        });
        assert_eq!(inbox().len(), arrived + 1);
    }
    cluster.kill(0);
    cluster.restart(0);
    cluster.wait_until_ready();
    let joined = cluster.join(0);
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    ok(cluster.node(joined), "PUT /admin/keyspace/shop/grants/endpoint/pay", "");
    for place in [0, joined] {
        assert_eq!(grants_of(cluster.node(place), "shop"), json!([["stock"], ["pay"]]));
    }
}
