//! Three nodes: which of them have a change, and what a recovery keeps.

use raft_kv_tests::{ClusterOptions, cli, wait_for};

use super::*;

const ALL: [&str; 3] = ["node1", "node2", "node3"];

/// The nodes that have confirmed, and the others.
fn reached(answer: &Value) -> Value {
    let confirmation = &answer["confirmation"];
    json!([confirmation["confirmed"], column(&confirmation["unconfirmed"], "node_id")])
}

fn lagging(node: &Node) -> Vec<Value> {
    let cluster = ok(node, "GET /admin/cluster", "");
    let faults = cluster["faults"].as_array().into_iter().flatten();
    let stale = faults.filter(|fault| fault["kind"] == "stale_access");
    stale.map(|fault| fault["node_id"].clone()).collect()
}

fn wait_for_lag(node: &Node, expected: &[&str]) {
    let gauge = format!("\nraftkv_auth_unconfirmed_nodes {}\n", expected.len());
    wait_for("the nodes that lag", PATIENCE, || {
        let is_counted = send(node, ROOT, "GET /metrics", "").text().contains(&gauge);
        (is_counted && lagging(node) == expected).then_some(())
    });
}

fn wait_until_confirmed(node: &Node) {
    wait_for("all confirmations", PATIENCE, || {
        let answer = send(node, ROOT, "GET /admin/auth", "");
        (answer.status == 200 && reached(&answer.json()) == json!([ALL, []])).then_some(())
    });
    wait_for_lag(node, &[]);
}

#[test]
fn a_revocation_names_the_node_that_it_has_not_reached_until_that_has_it() {
    let cluster = ClusterOptions::new().node(options()).proxies().start();
    cluster.wait_for_connections();
    let (first, third) = (cluster.node(0), cluster.node(2));
    let added = ok(first, "POST /admin/user/shop", writer("shop"));
    assert_eq!(added["confirmation"]["open"], json!(ALL));
    require_users(first);
    let rotated = ok(first, "POST /admin/user/shop/token", json!({"token_hash": hash("shop2")}));
    assert_eq!(reached(&rotated), json!([ALL, []]));
    assert_eq!(rotated["confirmation"]["open"], json!([]));
    for node in (0..3).map(|place| cluster.node(place)) {
        assert_eq!(["shop", "shop2"].map(|token| is_known(node, token)), [false, true]);
    }

    cluster.isolate(2);
    wait_for("a leader of meta", PATIENCE, || {
        (ok(first, "GET /admin/user", "")["may_be_stale"] == false).then_some(())
    });
    let removed = ok(first, "DELETE /admin/user/shop", "");
    assert_eq!(reached(&removed), json!([["node1", "node2"], ["node3"]]));
    assert_ne!(removed["confirmation"]["unconfirmed"][0]["reason"], "");
    assert_eq!([first, third].map(|node| is_known(node, "shop2")), [false, true]);
    wait_for_lag(cluster.node(1), &["node3"]);
    let status = cli::run(&first.endpoint(), ["--token", ROOT, "status"]).text();
    assert!(status.contains("node3 has not confirmed the last change of users"), "{status}");
    let stale = ok(third, "GET /admin/user", "");
    assert_eq!(column(&stale["users"], "name"), json!(["root", "shop"]));
    assert_eq!(stale["may_be_stale"], true);

    cluster.heal();
    wait_until_confirmed(first);
    assert!(!is_known(third, "shop2"));
    let again = ok(first, "DELETE /admin/user/shop", "");
    assert_eq!((reached(&again), &again["changed"]), (json!([ALL, []]), &json!(false)));
}

#[test]
fn with_a_node_down_a_revoked_grant_names_it_and_requiring_users_takes_force() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.wait_for_connections();
    let grant = |method, name| format!("{method} /admin/keyspace/default/grants/endpoint/{name}");
    for name in ["pay", "mail", "push"] {
        assert_eq!(ok(cluster.node(0), &grant("PUT", name), "").get("confirmation"), None);
    }
    assert_eq!(reached(&ok(cluster.node(0), &grant("DELETE", "pay"), "")), json!([ALL, []]));
    cluster.node_mut(2).stop();
    let first = cluster.node(0);
    let revoked = once(first, "revoke", &grant("DELETE", "mail"), "");
    assert_eq!(reached(&revoked), json!([["node1", "node2"], ["node3"]]));
    wait_for_lag(first, &["node3"]);

    let (asked, forced) = (json!({"required": true}), json!({"required": true, "force": true}));
    refused(first, "PUT /admin/auth", &forced, (409, "needs an admin"));
    add_root(first);
    refused(first, "PUT /admin/auth", asked, (409, "node node3 might go on serving anyone"));
    assert!(is_known(first, ""));
    assert_eq!(reached(&ok(first, "PUT /admin/auth", forced))[1], json!(["node3"]));
    assert!(!is_known(first, ""));
    // An idempotency key is its user's own, so the revocation that is repeated below has one user.
    let revoked = once(first, "as root", &grant("DELETE", "push"), "");
    assert_eq!(reached(&revoked), json!([["node1", "node2"], ["node3"]]));

    cluster.restart(2);
    wait_until_confirmed(cluster.node(0));
    assert!(!is_known(cluster.node(2), ""));
    let again = once(cluster.node(0), "as root", &grant("DELETE", "push"), "");
    assert_eq!(reached(&again), json!([ALL, []]));
}

#[test]
fn a_recovery_warns_also_if_the_survivor_has_never_heard_of_users() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.node_mut(2).stop();
    let report = cli::offline("recover", cluster.node(2).data_dir(), &[]).text();
    assert!(report.contains("and so is such an `auth on`"), "{report}");
}

#[test]
fn a_recovery_keeps_the_users_and_says_that_revocations_may_be_lost() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    cluster.wait_for_connections();
    require_users(cluster.node(0));
    for name in ["early", "late"] {
        ok(cluster.node(0), &format!("POST /admin/user/{name}"), writer(name));
    }
    assert_eq!(reached(&ok(cluster.node(0), "DELETE /admin/user/early", "")), json!([ALL, []]));
    cluster.node_mut(2).stop();
    once(cluster.node(0), "remove", "DELETE /admin/user/late", "");
    (0..2).for_each(|place| cluster.kill(place));

    let recover = |words: &[&str]| cli::offline("recover", cluster.node(2).data_dir(), words);
    assert_eq!(recover(&["--output", "json"]).json()[0]["may_lack_revocations"], true);
    let report = recover(&["--confirm"]).text();
    assert!(report.contains("Revocations that no survivor has confirmed are lost"), "{report}");
    cluster.restart(2);
    let node = cluster.node(2);
    wait_for("the new cluster", PATIENCE, || {
        let is_up = node.is_listening() && send(node, ROOT, "GET /admin/auth", "").status == 200;
        is_up.then_some(())
    });
    assert_eq!(["", "early", "late"].map(|token| is_known(node, token)), [false, false, true]);
    assert_eq!(reached(&ok(node, "DELETE /admin/user/late", "")), json!([["node3"], []]));
    assert_eq!(ok(node, "GET /admin/user", "")["removed"], json!(["early", "late"]));
}
