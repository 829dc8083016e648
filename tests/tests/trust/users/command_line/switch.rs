//! Writes that are retried while a cluster begins to require authentication.

use raft_kv_tests::Node;

use super::{Caller, node};

/// Adds 100 to a counter, and to a pair of counters in a transaction. Returns the answers.
fn add(node: &Node, token: &str, key: &str) -> [String; 2] {
    let pair = r#"{"operations": [{"increment": {"key": "a", "by": 100}},
        {"increment": {"key": "b", "by": 100}}]}"#;
    [("/kv/count/increment?by=100", ""), ("/kv-atomic", pair)].map(|(path, body)| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", &*bearer), ("idempotency-key", key)];
        let answer = node.http().request_with_headers("POST", path, &headers, body.as_bytes());
        let answer = answer.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.text()
    })
}

#[test]
fn a_retry_across_auth_on_takes_effect_once_and_users_keep_their_own_keys() {
    let node = node();
    let [ada, bob] = ["ada", "bob"]
        .map(|name| Caller::stranger(&node).issue(&format!("user add {name} --write=")));
    let first = add(&node, &ada.token, "before");
    Caller::root(&node);
    assert_eq!(add(&node, &ada.token, "before"), first);
    let counts = || ["count", "a", "b"].map(|key| ada.ok(&format!("get {key}")));
    assert_eq!(counts(), ["100"; 3]);

    let own = add(&node, &ada.token, "after");
    assert_ne!(add(&node, &bob.token, "after"), own);
    assert_eq!(add(&node, &ada.token, "after"), own);
    assert_eq!(counts(), ["300"; 3]);
}
