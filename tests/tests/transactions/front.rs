//! Transactions and atomic batches over HTTP and gRPC.

use std::time::Duration;

use raft_kv_client::{AtomicOutcome, Error, Outcome};
use raft_kv_proto::{
    CALL_METADATA,
    v1::{self, transaction_call::Action, transactions_client::TransactionsClient},
};
use raft_kv_tests::{
    Node, NodeOptions, cli,
    http::Response,
    wait_for,
    web::{WebFile, token},
};
use serde_json::{Value, json};
use tonic::Code;

use crate::fixture::{SLOTS, key_in, post, run};

const MIRROR: &str = include_str!("../../fixtures/mirror.wat");

fn two_shards() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(2).arg("--slots").arg(SLOTS.to_string())
}

fn post_with(node: &Node, target: &str, header: (&str, &str), body: &Value) -> Response {
    let body = body.to_string();
    node.http().request_with_headers("POST", target, &[header], body.as_bytes()).unwrap()
}

#[track_caller]
fn assert_fails(answer: &Response, status: u16, call: Option<u64>, words: &str) {
    let found = (answer.status, answer.json()["error"]["call"].as_u64());
    assert!(found == (status, call) && answer.error().1.contains(words), "{}", answer.text());
}

/// An atomic batch with this operation on each key.
fn each(operation: &str, keys: &[&String]) -> Value {
    json!({"operations": Vec::from_iter(keys.iter().map(|key| json!({operation: {"key": key}})))})
}

#[track_caller]
fn values(answer: &Response) -> Value {
    assert_eq!(answer.json()["held"], true, "{}", answer.text());
    answer.json()["results"].as_array().unwrap().iter().map(|one| one["value"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_atomic_batch_over_shards_keeps_the_positions_of_its_request() {
    let node = two_shards().start();
    let client = node.client().await;
    let [low, near, high] = &[1, 2, 15].map(|slot| key_in(slot, "k"));
    let batch =
        client.atomic().if_absent(near).increment(high, 7).put(low, "text").increment(high, 1);
    let AtomicOutcome::Held(done) = batch.send().await.unwrap() else { panic!() };
    let [Outcome::Increment(7, _), Outcome::Put(version), Outcome::Increment(8, _)] = done[..]
    else {
        panic!("{done:?}")
    };
    let batch = client.atomic().if_exists(high).if_exists(low).if_absent(low).delete(high);
    assert_eq!(batch.send().await.unwrap(), AtomicOutcome::Failed { compare: 2, version });
    let batch = client.atomic().if_exists(low).if_absent(high).delete(low);
    assert!(matches!(batch.send().await.unwrap(), AtomicOutcome::Failed { compare: 1, .. }));
    match client.atomic().delete(high).put(near, "no").increment(low, 1).send().await {
        Err(Error::Plugin { message, .. }) if message.starts_with("operation 2: ") => {}
        other => panic!("{other:?}"),
    }
    let read = |keys: &[&String]| values(&post(&node, "/kv-atomic", &each("get", keys)));
    assert_eq!(read(&[high, near, low]), json!(["8", null, "text"]));
    assert_eq!(read(&[near, low]), json!([null, "text"]));
    assert_eq!(read(&[high, low].repeat(200)), json!(["8", "text"].repeat(200)));

    let once = |body| post_with(&node, "/kv-atomic", ("idempotency-key", "a"), &body);
    for _ in 0..2 {
        assert_eq!(values(&once(each("increment", &[near, high]))), json!(["1", "9"]));
    }
    assert_fails(&once(each("delete", &[low, high])), 422, None, "another write");

    run(&node, "keyspace create wide --slots 256");
    let keys = Vec::from_iter((0..1000).map(|number| number.to_string()));
    let wide = post(&node, "/ks/wide/kv-atomic", &each("increment", &Vec::from_iter(&keys)));
    assert_fails(&wide, 400, None, "at most 128");
    assert_eq!(node.http().get("/ks/wide/kv").unwrap().json()["pairs"], json!([]));
}

#[test]
fn a_full_keyspace_takes_reads_and_deletes_over_shards() {
    let node = two_shards().start();
    let [low, high] = &[0, 15].map(|slot| key_in(slot, "k"));
    let atomic = |operation, keys: &[&String]| post(&node, "/kv-atomic", &each(operation, keys));
    assert_eq!(values(&atomic("increment", &[low, high])), json!(["1", "1"]));
    assert_eq!(node.http().request("PUT", "/kv/filler", &[7; 10_000]).unwrap().status, 200);
    run(&node, "keyspace quota default --max-bytes 1000");
    let others = [1, 14].map(|slot| key_in(slot, "k"));
    let is_full = || (atomic("increment", &others.each_ref()).status == 507).then_some(());
    wait_for("the quota", Duration::from_secs(60), is_full);
    assert_eq!(values(&atomic("get", &[low, high])), json!(["1", "1"]));
    assert_eq!(atomic("delete", &[low, high]).json()["held"], true);
    assert_eq!(values(&atomic("get", &[low, high].repeat(100))), json!(vec![Value::Null; 200]));
}

#[test]
fn each_key_requires_its_role_and_end_users_are_refused() {
    let (folder, web) = (tempfile::tempdir().unwrap(), WebFile::open_to("default", ""));
    let file = folder.path().join("users.toml");
    let [_, alice] = ["add root --admin", "add alice --write a/ --read r/"].map(|words| {
        let command = ["user", "--auth-file", file.to_str().unwrap()];
        cli::run("http://127.0.0.1:1", command.into_iter().chain(words.split(' '))).text()
    });
    let node = two_shards().arg("--auth-file").arg(&file).arg("--web-file").arg(web.path()).start();
    let send = |token: &str, target, body: &Value| {
        post_with(&node, target, ("authorization", &format!("Bearer {}", token.trim())), body)
    };
    let atomic = |operation, keys: &[&String]| send(&alice, "/kv-atomic", &each(operation, keys));
    let low = &key_in(0, "a/");
    let [own, readable, foreign] = &["a/", "r/", "b/"].map(|prefix| key_in(15, prefix));
    assert_eq!(values(&atomic("increment", &[low, own])), json!(["1", "1"]));
    for (operation, key) in [("increment", readable), ("delete", readable), ("get", foreign)] {
        assert_fails(&atomic(operation, &[low, own, key]), 403, None, key);
    }
    assert_eq!(values(&atomic("get", &[low, own, readable])), json!(["1", "1", null]));
    let opaque = json!({"calls": [{"key": own, "query": format!("\x10{foreign}")}]});
    assert_fails(&send(&alice, "/transact", &opaque), 403, Some(0), "alice");
    assert_fails(&send(&token("ada", 600), "/transact", &opaque), 403, None, "an end user");
}

#[tokio::test(flavor = "multi_thread")]
async fn methods_commands_and_queries_commit_together_or_name_the_call_that_failed() {
    let node = two_shards().plugin_module(wat::parse_str(MIRROR).unwrap()).start();
    let [low, high] = &[0, 15].map(|slot| key_in(slot, "k"));
    let body = json!({"calls": [
        {"key": high, "method": "say", "arguments": {"n": u64::MAX}, "keyspace": "default"},
        {"key": low, "command_base64": "/w=="},
        {"key": low, "query": "", "expect": "1"},
    ]});
    let results = json!({"results": [
        {"response": r#"1      say {"n":18446744073709551615}"#},
        {"response_base64": "MSAgICAgIP8="},
        {"response": "1"},
    ]});
    let once = || post_with(&node, "/transact", ("idempotency-key", "a"), &body).json();
    assert_eq!(once(), results);
    assert_http_refusals(&node, low, high);
    assert_grpc(&node, low, high).await;
    let counts =
        json!({"calls": [{"key": low, "method": "count"}, {"key": high, "method": "count"}]});
    let saved = format!("\u{feff}{counts}\r\n");
    let answer = node.http().request("POST", "/ks/default/transact", saved.as_bytes()).unwrap();
    assert_eq!(answer.json(), json!({"results": [2, 1]}));

    for (version, removed) in [("0.2.0", "say"), ("0.3.0", "raftkv.interface")] {
        let module = wat::parse_str(MIRROR.replace("0.1.0", version).replace(removed, "gone"));
        let upload = node.http().request("POST", "/admin/plugin", &module.unwrap()).unwrap();
        assert_eq!(upload.status, 200, "{}", upload.text());
        run(&node, &format!("plugin activate mirror {version} --force --allow-breaking"));
        assert_eq!(once(), results, "without {removed}");
    }
    assert_fails(&post(&node, "/transact", &counts), 409, Some(0), "has no objects");
}

fn assert_http_refusals(node: &Node, low: &str, high: &str) {
    let write = json!({"key": high, "method": "say"});
    let transact = |calls: Value| post(node, "/transact", &json!({"calls": calls}));
    for (call, status, words) in [
        (json!({"key": low, "command": "!"}), 409, "refused the command"),
        (json!({"key": low, "command": "", "expect": "7"}), 409, "expect"),
        (json!({"key": low, "command": "10", "expect": "2      1"}), 409, "expect"),
        (json!({"key": low, "method": "say", "keyspace": "other"}), 400, "one keyspace"),
        (json!({"key": low, "method": "$show"}), 400, "name of a method"),
        (json!({"key": low, "command": "", "query": ""}), 400, "one of"),
        (json!({"key": low, "command": "", "arguments": {}}), 400, "one of"),
        (json!({"key": low, "query_base64": "%"}), 400, "not base64"),
        (json!({"key": "", "command": ""}), 400, "key is empty"),
    ] {
        assert_fails(&transact(json!([write, call])), status, Some(1), words);
    }
    let large = json!({"key": low, "command": "x".repeat(4 << 20)});
    for (calls, words) in [
        (json!([]), "no calls"),
        (json!(vec![&write; 129]), "129 calls"),
        (json!([large, large]), "bytes"),
        (json!([write, {"keys": low}]), "calls[1]"),
    ] {
        assert_fails(&transact(calls), 400, None, words);
    }
}

/// Commits one command on `low`.
async fn assert_grpc(node: &Node, low: &str, high: &str) {
    let mut client = TransactionsClient::new(node.channel().await);
    let request = |second| {
        let mut request = v1::TransactRequest::default();
        for (key, action) in [(low, Some(Action::Method("say".into()))), (high, second)] {
            let mut call = v1::TransactionCall::default();
            (call.key, call.action) = (key.to_owned().into(), action);
            request.calls.push(call);
        }
        request
    };
    let refused = Some(Action::Command("!".into()));
    for (action, code) in [(refused, Code::FailedPrecondition), (None, Code::InvalidArgument)] {
        let status = client.transact(request(action)).await.unwrap_err();
        assert_eq!(status.code(), code, "{status:?}");
        assert_eq!(status.metadata().get(CALL_METADATA).unwrap(), "1");
    }
    let answer = client.transact(request(Some(Action::Query("".into())))).await.unwrap();
    assert_eq!(answer.into_inner().results, ["2      say ", "1"]);
}
