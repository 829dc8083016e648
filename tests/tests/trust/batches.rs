//! `POST /batch`: each call has the answer, the rights and the limits that it would have alone.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, http::Response};

use crate::users::Users;

/// The answers in the order of their calls, each from its status on.
pub(crate) fn answers(batch: &Response) -> Vec<String> {
    let text = batch.text();
    assert_eq!(batch.status, 200, "{text}");
    let (mut found, mut rest) = (BTreeMap::new(), &*text);
    while let Some((line, after)) = rest.split_once('\n') {
        let (place, head) = line.split_once(' ').unwrap();
        let body;
        (body, rest) = after.split_at(head.split([' ', '\t']).nth(1).unwrap().parse().unwrap());
        assert_eq!(found.insert(place.parse::<usize>().unwrap(), format!("{head}\n{body}")), None);
    }
    assert!(rest.is_empty() && found.keys().copied().eq(0..found.len()), "{text}");
    found.into_values().collect()
}

pub(crate) fn statuses(batch: &Response) -> Vec<u16> {
    answers(batch).iter().map(|answer| answer[..3].parse().unwrap()).collect()
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn batch(node: &Node, calls: &str) -> Response {
    node.http().request("POST", "/batch", calls.as_bytes()).unwrap()
}

#[test]
fn each_call_has_its_own_answer_and_takes_effect_once() {
    let node = options().start();
    assert_eq!(node.http().get("/healthz").unwrap().header("raftkv-batch"), Some("128"));
    let long = "é\n".repeat(3000);
    let writes = format!(
        "\u{feff}POST /kv/n/increment 0\tIdempotency-Key: a\r\n\r\nPOST /kv/n/increment?once=7.1.1 0\n\
         PUT /kv/?once=7.2.1 9000\traftkv-key:long\n{long}PUT /kv/none 1\tif-match:*\nv\n\
         GET /kv/none 0\nGET /kv/n?what=1 0"
    );
    let first = batch(&node, &writes);
    assert_eq!(statuses(&first), [200, 200, 200, 412, 404, 400]);
    assert_eq!(answers(&batch(&node, &writes)), answers(&first));
    let alone = node.http().request("POST", "/kv/n/increment?once=7.1.1", b"").unwrap();
    assert!(answers(&first)[1].ends_with(&alone.text()));

    let tag = node.http().get("/kv/n").unwrap().header("etag").unwrap().to_owned();
    let mut connection = node.http();
    for _ in 0..4 {
        let reads = "GET /kv/n 0\nGET /kv/long 0\n".repeat(64);
        let read = answers(&connection.request("POST", "/batch", reads.as_bytes()).unwrap());
        assert_eq!(read.len(), 128);
        for pair in read.chunks(2) {
            assert!(
                pair[0].contains(&format!("\tetag:{tag}")) && pair[0].ends_with("\n2"),
                "{pair:?}"
            );
            assert!(pair[1].ends_with(&long));
        }
    }
}

#[test]
fn a_malformed_batch_runs_none_of_its_calls() {
    let node = options().start();
    for (rest, words) in [
        ("GET /kv/a", "call 1: it must begin with a line"),
        ("HEAD /kv/a 0", "call 1: it must begin with a line"),
        ("GET kv/a 0", "call 1: it must begin with a line"),
        ("GET /kv/\x01 0", "call 1: its target or a header is malformed"),
        ("GET /kv/\0 0", "call 1: its head cannot be read: line 1: the text has a NUL"),
        ("PUT /kv/a 18446744073709551615\nv", "the batch ends after 1"),
        ("GET /kv/a 0\traftkv-keyspace:other", "only these headers"),
        (&"GET /kv/a 0\n".repeat(128), "1 to 128 calls"),
        (&" ".repeat(1 << 20), "the limit is 1048576 bytes"),
    ] {
        let (code, message) = batch(&node, &format!("PUT /kv/a 1\nv{rest}")).error();
        assert!(code == "invalid_argument" && message.contains(words), "{words}: {message}");
    }
    let with_id = [("idempotency-key", "a")];
    let answer = node.http().request_with_headers("POST", "/batch", &with_id, b"PUT /kv/a 0");
    assert_eq!([answer.unwrap().status, batch(&node, "").status], [400; 2]);
    assert_eq!(node.http().get("/kv/a").unwrap().status, 404);
}

#[test]
fn calls_stay_within_the_keyspace_and_the_roles_of_their_batch() {
    let users = Users::new();
    let [boss, alice] = ["add boss --admin", "add alice --write a/"].map(|words| users.edit(words));
    let node = users.node().start();
    let send = |token: &str, target, body: &str| {
        let headers = [("authorization", &*format!("Bearer {token}"))];
        node.http().request_with_headers("POST", target, &headers, body.as_bytes()).unwrap()
    };
    assert_eq!(send(&boss, "/admin/keyspace", r#"{"keyspace":"other","shards":1}"#).status, 200);
    assert_eq!(statuses(&send(&alice, "/batch", "PUT /kv/a/1 0\nPUT /kv/b 0")), [200, 403]);
    assert_eq!(statuses(&send(&boss, "/ks/other/batch", "GET /kv/a/1 0")), [404]);
    assert_eq!(send(&alice, "/ks/other/batch", "GET /kv/a/1 0").status, 403);
    let others = "GET /ks/other/kv/a/1 0\nGET /status 0\nDELETE /admin/keyspace/other 0\n\
                  GET /watch?key=a/1 0\nPOST /query/a?wait=1s 0\nPOST /batch 0\n\
                  POST /raftkv.v1.Raft/Order 0\nPOST /v3/kv/range 0";
    let refused = answers(&send(&alice, "/batch", others));
    assert_eq!(refused.iter().filter(|one| one.contains("send this call alone")).count(), 8);
}

#[test]
fn each_call_counts_against_its_callers_limits() {
    for (limit, bound) in
        [("requests-per-second = 10", "(caller-requests)"), ("streams = 1", "(caller-streams)")]
    {
        let node = options().config(&format!("[caller-limits]\n{limit}\n")).start();
        let found = answers(&batch(&node, &format!("PUT /kv/a 1000\n{:1000}", 1).repeat(128)));
        assert!(found.iter().any(|one| one.starts_with("200")), "{found:?}");
        assert!(found.iter().any(|one| one.contains("\tretry-after:") && one.contains(bound)));
    }
}

#[test]
fn all_bytes_of_a_batch_and_of_its_answers_are_charged() {
    let start = || options().config("[caller-limits]\nbytes-per-second = 5000\n").start();
    for calls in ["nonsense", "PUT /kv/a 0\nPUT /kv/b 0\n"] {
        let node = start();
        let padded = batch(&node, &format!("{calls}{}", "\n".repeat(1_000_000)));
        assert!(calls == "nonsense" || statuses(&padded) == [200; 2]);
        assert!(batch(&node, "GET /kv/a 0").text().contains("(caller-bytes)"), "{calls}");
    }
    let node = start();
    assert_eq!(node.http().request("PUT", "/kv/a", &[b'v'; 4000]).unwrap().status, 200);
    assert!(statuses(&batch(&node, &"GET /kv/a?stale=true 0\n".repeat(128))).contains(&200));
    let after = batch(&node, &"GET /kv/a?stale=true 0\n".repeat(128));
    assert!(after.text().contains("(caller-bytes)"));
}

#[test]
fn a_call_that_waits_holds_no_answer_back() {
    let node = options().config("[limits]\nrequest-timeout = \"1h\"\n");
    let mut cluster = ClusterOptions::new().nodes(2).node(node).start();
    cluster.kill(1);
    let calls = "PUT /kv/a 0\nGET /kv/b?stale=true 0\nPUT /kv/c 0";
    let mut socket = TcpStream::connect(cluster.node(0).address()).unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let head =
        format!("POST /batch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}", calls.len());
    write!(socket, "{head}\r\n\r\n{calls}").unwrap();
    assert!(BufReader::new(socket).lines().any(|line| line.unwrap().contains("1 404 ")));
}
