//! HTTP: conditional writes, writes that take effect once, and commands for any plugin.

use raft_kv_plugin_kv::protocol::{Command, Put, Query, decode_get, decode_put, failure};
use raft_kv_tests::{Node, NodeOptions, http::Response, shared_node};

fn send(node: &Node, request: &str, header: (&str, &str), body: &[u8]) -> Response {
    let (method, target) = request.split_once(' ').unwrap();
    node.http().request_with_headers(method, target, &[header], body).unwrap()
}

#[test]
fn entity_tags_make_reads_and_writes_conditional() {
    let node = shared_node();
    let put = |header: (&str, &str)| send(&node, "PUT /kv/etag", header, b"v");
    let get = |header: (&str, &str)| send(&node, "GET /kv/etag", header, b"");
    let delete = |header: (&str, &str)| send(&node, "DELETE /kv/etag", header, b"");
    assert_eq!(put(("if-match", "*")).error().0, "version_mismatch");
    let created = put(("if-none-match", "*"));
    let first = created.header("etag").unwrap();
    assert_eq!(first, created.json()["version"].to_string());
    assert_eq!(put(("if-none-match", "*")).status, 412);
    assert_eq!(delete(("if-none-match", "*")).status, 412);
    assert_eq!(get(("if-none-match", first)).status, 304);
    assert_eq!(put(("if-match", first)).status, 200);
    assert_eq!(put(("if-match", first)).status, 412);
    assert_eq!(get(("if-match", first)).status, 412);
    assert_eq!(delete(("if-match", first)).status, 412);
    assert_eq!(put(("if-match", "\"1\", \"2\"")).status, 400);
    assert_eq!(send(&node, "POST /kv/etag/increment", ("if-match", first), b"").status, 400);
    let replaced = put(("if-match", "*"));
    let read = get(("if-none-match", first));
    assert_eq!((read.status, read.header("etag")), (200, replaced.header("etag")));
    assert_eq!(read.header("cache-control"), Some("no-store"));
    assert_eq!(delete(("if-match", "*")).json()["existed"], true);
    assert_eq!(delete(("if-match", "*")).status, 412);
}

#[test]
fn if_version_and_if_absent_mirror_the_command_line() {
    let node = shared_node();
    let mut connection = node.http();
    let mut write = |method: &str, query: &str| {
        connection.request(method, &format!("/kv/if-version?{query}"), b"").unwrap()
    };
    let created = write("PUT", "if_absent=true").json();
    assert_eq!(write("PUT", "if_absent=true").status, 412);
    assert_eq!(write("DELETE", "if_version=7").status, 412);
    let query = format!("if_version={}", created["version"].as_str().unwrap());
    assert_eq!(write("PUT", &query).status, 200);
    assert_eq!(write("PUT", &query).status, 412);
}

#[test]
fn a_key_in_the_header_is_incremented() {
    let node = shared_node();
    let answer = send(&node, "POST /kv/increment?by=2", ("raftkv-key", "in-header/.."), b"");
    assert_eq!(answer.json()["value"], "2", "{}", answer.text());
    assert_eq!(node.http().get("/kv/in-header%2F..").unwrap().body, b"2");
}

#[test]
fn a_write_with_an_idempotency_key_takes_effect_once_even_across_a_crash() {
    let mut node = Node::start();
    let token = ("idempotency-key", "order-17");
    let command = Command::Increment { key: b"applied", delta: 1 }.encode();
    let writes: [(&str, &[u8]); 5] = [
        ("PUT /kv/put?if_absent=true", b"v"),
        ("POST /kv/counter/increment", b""),
        ("DELETE /kv/deleted", b""),
        ("POST /kv-atomic", br#"{"operations": [{"increment": {"key": "atomic"}}]}"#),
        ("POST /apply/applied", &command),
    ];
    let send_all = |node: &Node| {
        writes.map(|(request, body)| {
            let answer = send(node, request, token, body);
            assert_eq!(answer.status, 200, "{request}: {}", answer.text());
            answer.body
        })
    };
    node.http().request("PUT", "/kv/deleted", b"v").unwrap();
    let first = send_all(&node);
    assert_eq!(send_all(&node), first);
    node.kill();
    node.restart();
    assert_eq!(send_all(&node), first);
    let other = send(&node, "POST /kv/counter/increment?by=5", token, b"");
    assert_eq!((other.status, other.error().0.as_str()), (422, "idempotency_key_reused"));
    let next = send(&node, "POST /kv/counter/increment", ("idempotency-key", "order-18"), b"");
    assert_eq!(next.json()["value"], "2");
}

#[test]
fn an_operation_with_an_idempotency_key_is_begun_once() {
    let node = NodeOptions::new().shards(1).start();
    let body = br#"{"new_shards": ["shard_0", "half"]}"#;
    let split = || send(&node, "POST /admin/shard/shard_0/split", ("idempotency-key", "s"), body);
    let (first, again) = (split(), split());
    assert_eq!((first.status, again.status), (200, 200), "{} {}", first.text(), again.text());
    assert_eq!(first.json()["id"], again.json()["id"]);
}

#[test]
fn commands_and_queries_reach_the_plugin_as_raw_bytes() {
    let node = shared_node();
    let mut connection = node.http();
    let key = b"raw/\xff".as_slice();
    let put = Command::Put(Put { key, value: b"\0v", expected: Some(0), ttl_ms: None }).encode();
    let applied = connection.request("POST", "/apply/raw/%FF", &put).unwrap();
    assert_eq!(applied.header("content-type"), Some("application/octet-stream"));
    let version = decode_put(&applied.body).unwrap();
    let answer = connection.request("POST", "/query/raw/%FF", &Query::Get { key }.encode());
    let response = answer.unwrap().body;
    let found = decode_get(&response).unwrap().unwrap();
    assert_eq!(found.version, version);
    assert_eq!(&response[found.value], b"\0v");
    let refused = connection.request("POST", "/apply/raw/%FF", &put).unwrap();
    assert_eq!((refused.status, refused.error().0.as_str()), (409, "plugin_error"));
    assert_eq!(refused.json()["error"]["plugin_code"], failure::VERSION_MISMATCH);
}

#[test]
fn an_activation_that_names_no_shards_is_for_all() {
    let node = NodeOptions::new().shards(2).default_plugin().start();
    let mut connection = node.http();
    let status = connection.get("/status").unwrap().json();
    let plugin = &status["shards"][0]["plugin"];
    let target = format!("/admin/plugin/{}/activate", plugin["name"].as_str().unwrap());
    let body = format!(r#"{{"version": {}, "fuel": 200000000}}"#, plugin["version"]);
    let answer = connection.request("POST", &target, body.as_bytes()).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}
