//! The calls that manage the cluster's users.

mod nodes;
mod requests;

use raft_kv_tests::{Node, NodeOptions, http::Response};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{PATIENCE, send, signed};

/// In these tests a token is its user's name, with a number if it has several.
const ROOT: &str = "root";

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn hash(token: &str) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(token)))
}

fn writer(token: &str) -> Value {
    json!({"token_hash": hash(token), "roles": {"keyspaces": {"default": {"write": [""]}}}})
}

#[track_caller]
fn answered(route: &str, answer: &Response) -> Value {
    assert_eq!(answer.status, 200, "{route}: {}", answer.text());
    answer.json()
}

/// The answer to a request of `root` that has to succeed.
#[track_caller]
fn ok(node: &Node, route: &str, body: impl ToString) -> Value {
    answered(route, &send(node, ROOT, route, &body.to_string()))
}

fn send_once(node: &Node, key: &str, route: &str, body: impl ToString) -> Response {
    let (method, target) = route.split_once(' ').unwrap();
    let headers = [("authorization", "Bearer root"), ("idempotency-key", key)];
    node.http().request_with_headers(method, target, &headers, body.to_string().as_bytes()).unwrap()
}

/// The same as [`ok`], with an idempotency key.
#[track_caller]
fn once(node: &Node, key: &str, route: &str, body: impl ToString) -> Value {
    answered(route, &send_once(node, key, route, body))
}

#[track_caller]
fn refused(node: &Node, route: &str, body: impl ToString, (status, words): (u16, &str)) {
    let answer = send(node, ROOT, route, &body.to_string());
    let message = answer.error().1;
    assert!(answer.status == status && message.contains(words), "{route}: {}", answer.text());
}

fn add_root(node: &Node) {
    ok(node, "POST /admin/user/root", json!({"token_hash": hash(ROOT), "roles": {"admin": true}}));
}

fn require_users(node: &Node) {
    add_root(node);
    ok(node, "PUT /admin/auth", json!({"required": true}));
}

fn is_known(node: &Node, token: &str) -> bool {
    let status = send(node, token, "GET /whoami", "").status;
    assert!(matches!(status, 200 | 401), "{status}");
    status == 200
}

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().into_iter().flatten().map(|row| row[field].clone()).collect()
}
