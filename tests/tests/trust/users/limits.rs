//! Limits per user, and joins into a cluster with users.

use super::*;

#[test]
fn users_at_one_address_have_allowances_of_their_own() {
    let users = Users::new();
    let [alice, bob] = ["alice", "bob"].map(|name| users.edit(&format!("add {name} --write k")));
    let limits = "[caller-limits]\nbytes-per-second = 100\n\
                  [user-limits.bob]\nbytes-per-second = 200\n\
                  [user-limits.root]\nbytes-per-second = 0\n";
    let node = users.node().config(limits).start();
    let value = "v".repeat(100_000);
    for (token, words) in
        [(&alice, "user alice is at its limit of 100"), (&bob, "user bob is at its limit of 200")]
    {
        assert!(send(&node, token, "PUT /kv/k", &value).status < 300);
        let (_, message) = send(&node, token, "GET /kv/k", "").error();
        assert!(message.starts_with(words), "{message}");
    }
    for _ in 0..3 {
        assert_eq!(send(&node, &users.root, "GET /kv/k", "").text(), value);
    }
    for caller in ["(user)", "bob"] {
        let series =
            format!("raftkv_caller_refusals_total{{bound=\"caller-bytes\",caller=\"{caller}\"}}");
        assert_eq!(users.metric(&node, &series), 1.0);
    }
}

#[test]
fn a_node_joins_a_cluster_with_users_only_with_a_token_from_an_administrator() {
    let users = Users::new();
    let writer = users.edit("add writer --write k");
    let first = users.node().start();
    let options = NodeOptions::new().default_plugin().arg("--node-id").arg("node2");
    let mut second = options.arg("--join").arg(first.address().to_string()).create();
    second.launch();
    assert_eq!(second.wait_until_ended(PATIENCE).code(), Some(2));
    assert!(second.stderr().contains("requires a join token"));

    let route = "POST /admin/node/node2/token";
    assert_eq!(send(&first, &writer, route, "").status, 403);
    let made = send(&first, &users.root, route, "").json();
    let token = made["token"].as_str().unwrap();
    second.add_env("RAFT_KV_JOIN_TOKEN", token);
    second.restart();
    assert!(!first.stderr().contains(token));
}
