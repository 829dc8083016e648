//! Roles on prefixes, and the ways round them that must not work.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use raft_kv_client::{Error, Operation};
use raft_kv_plugin_kv::protocol;
use raft_kv_proto::{
    message,
    v1::{self, operation::Operation as Wire, operation_result::Result as Outcome},
};
use raft_kv_tests::{ClusterOptions, Node, grpc};
use tonic::{Code, Status};

use super::{Users, client, routes::KEYS, send, signed};

#[track_caller]
fn assert_denied<T: Debug>(result: Result<T, Error>, words: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, Error::PermissionDenied { .. }), "{error:?}");
    assert!(error.to_string().contains(words) && !error.may_have_taken_effect(), "{error}");
}

fn code<T>(result: Result<T, Status>) -> Code {
    result.err().map_or(Code::Ok, |status| status.code())
}

/// The outcome of each gRPC method for the key `b`.
async fn grpc_codes(node: &Node, token: &str) -> Vec<(&'static str, Code)> {
    let mut kv = grpc::kv(node.channel().await);
    let mut machine = grpc::state_machine(node.channel().await);
    let mut objects = v1::objects_client::ObjectsClient::new(node.channel().await);
    let call = message!(v1::CallObjectRequest { key: "b".into(), method: "method".into() });
    let show = message!(v1::ShowObjectRequest { key: "b".into() });
    let (list, describe) =
        (v1::ListObjectsRequest::default(), v1::DescribeObjectsRequest::default());
    let mut workflows = v1::workflows_client::WorkflowsClient::new(node.channel().await);
    let mut run = v1::RunId::default();
    (run.key, run.name) = ("b".into(), "run".into());
    let (mut end, mut cancel) = (v1::WaitForRunRequest::default(), v1::CancelRunRequest::default());
    (end.run, cancel.run) = (Some(run.clone()), Some(run.clone()));
    let (runs, held) = (v1::ListRunsRequest::default(), v1::RetryHeldRunsRequest::default());
    let mut steps = v1::ShowRunFromRequest::default();
    steps.run = Some(run.clone());
    let mut live = v1::live_client::LiveClient::new(node.channel().await);
    let mut queries = v1::SubscribeRequest::default();
    queries.queries.push(v1::LiveQuery::default());
    let key = || Bytes::from("b");
    let mut transactions = v1::transactions_client::TransactionsClient::new(node.channel().await);
    let (mut all, mut one) = (v1::TransactRequest::default(), v1::TransactionCall::default());
    (one.key, one.action) = (key(), Some(v1::transaction_call::Action::Command(key())));
    all.calls.push(one);
    let exact = transactions.transact_exact(signed(token, all.clone())).await;
    let put = message!(v1::PutRequest { key: key() });
    let get = message!(v1::GetRequest { key: key() });
    let delete = message!(v1::DeleteRequest { key: key() });
    let increment = message!(v1::IncrementRequest { key: key() });
    let scan = message!(v1::ScanRequest { prefix: key() });
    let apply = message!(v1::ApplyRequest { key: key() });
    let query = message!(v1::QueryRequest { key: key() });
    let watch = message!(v1::WatchRequest { key: key() });
    let topic = message!(v1::WatchTopicRequest { topic: key() });
    let wait = message!(v1::WaitRequest { key: key() });
    let operations = vec![message!(v1::Operation { operation: Some(Wire::Put(put.clone())) })];
    let atomic = message!(v1::AtomicRequest { operations: operations.clone() });
    let batch = kv.batch(signed(token, message!(v1::BatchRequest { operations }))).await.unwrap();
    let batch = match batch.into_inner().results.remove(0).result {
        Some(Outcome::Error(error)) => Code::from(error.code),
        _ => Code::Ok,
    };
    let pipeline = match client(node, token).await.get("b").await {
        Err(Error::PermissionDenied { .. }) => Code::PermissionDenied,
        _ => Code::Ok,
    };
    vec![
        ("/raftkv.v1.Kv/Put", code(kv.put(signed(token, put)).await)),
        ("/raftkv.v1.Kv/Get", code(kv.get(signed(token, get)).await)),
        ("/raftkv.v1.Kv/Delete", code(kv.delete(signed(token, delete)).await)),
        ("/raftkv.v1.Kv/Increment", code(kv.increment(signed(token, increment)).await)),
        ("/raftkv.v1.Kv/Atomic", code(kv.atomic(signed(token, atomic)).await)),
        ("/raftkv.v1.Kv/Scan", code(kv.scan(signed(token, scan)).await)),
        ("/raftkv.v1.Kv/Batch", batch),
        ("/raftkv.v1.StateMachine/Apply", code(machine.apply(signed(token, apply)).await)),
        ("/raftkv.v1.StateMachine/Query", code(machine.query(signed(token, query)).await)),
        ("/raftkv.v1.StateMachine/Pipeline", pipeline),
        ("/raftkv.v1.Kv/Watch", code(kv.watch(signed(token, watch)).await)),
        ("/raftkv.v1.StateMachine/Watch", code(machine.watch(signed(token, topic)).await)),
        ("/raftkv.v1.StateMachine/Wait", code(machine.wait(signed(token, wait)).await)),
        ("/raftkv.v1.Transactions/Transact", code(transactions.transact(signed(token, all)).await)),
        ("/raftkv.v1.Transactions/TransactExact", code(exact)),
        ("/raftkv.v1.Live/Subscribe", code(live.subscribe(signed(token, queries)).await)),
        ("/raftkv.v1.Workflows/List", code(workflows.list(signed(token, runs)).await)),
        ("/raftkv.v1.Workflows/Retry", code(workflows.retry(signed(token, run.clone())).await)),
        ("/raftkv.v1.Workflows/RetryHeld", code(workflows.retry_held(signed(token, held)).await)),
        ("/raftkv.v1.Workflows/ShowFrom", code(workflows.show_from(signed(token, steps)).await)),
        ("/raftkv.v1.Workflows/Show", code(workflows.show(signed(token, run)).await)),
        ("/raftkv.v1.Workflows/Wait", code(workflows.wait(signed(token, end)).await)),
        ("/raftkv.v1.Workflows/Cancel", code(workflows.cancel(signed(token, cancel)).await)),
        ("/raftkv.v1.Objects/Call", code(objects.call(signed(token, call)).await)),
        ("/raftkv.v1.Objects/List", code(objects.list(signed(token, list)).await)),
        ("/raftkv.v1.Objects/Show", code(objects.show(signed(token, show)).await)),
        ("/raftkv.v1.Objects/Describe", code(objects.describe(signed(token, describe)).await)),
    ]
}

/// Sends a request for the key `b` to each route of [`KEYS`], and returns the routes that deny it.
/// `subscribes` is only for a user whose live query is denied, since an accepted one would never end.
pub(super) async fn denied_routes(
    node: &Node,
    token: &str,
    subscribes: bool,
) -> BTreeSet<&'static str> {
    let codes = grpc_codes(node, token).await.into_iter();
    let mut tried =
        BTreeMap::from_iter(codes.map(|(route, code)| (route, code == Code::PermissionDenied)));
    for route in KEYS.into_iter().filter(|route| !route.starts_with('/')) {
        let body = match route {
            "POST /kv-atomic" => r#"{"operations":[{"get":{"key":"b"}}]}"#,
            "POST /transact" => r#"{"calls":[{"key":"b","method":"method"}]}"#,
            "POST /batch" => "GET /kv/b 0",
            "POST /live" if subscribes => r#"{"queries":[{"id":"1","key":"b","method":"m"}]}"#,
            _ => "",
        };
        // The body of a watch never ends.
        let target = route
            .replace("{key}", "b")
            .replace(['{', '}'], "")
            .replace("GET /watch", "HEAD /watch?key=b");
        let answer = send(node, token, &target, body);
        let status = if route == "POST /batch" {
            crate::batches::statuses(&answer)[0]
        } else {
            answer.status
        };
        tried.insert(route, status == 403);
    }
    assert!(tried.keys().eq(&BTreeSet::from(KEYS)), "{tried:?}");
    tried.into_iter().filter_map(|(route, is_denied)| is_denied.then_some(route)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_with_keys_refuses_a_key_outside_the_users_prefixes() {
    let users = Users::new();
    let alice = users.edit("add alice --write a/");
    let node = users.node().start();
    assert_eq!(denied_routes(&node, &alice, true).await, BTreeSet::from(KEYS));
    assert_eq!(denied_routes(&node, &users.root, false).await, BTreeSet::new());
    let denied = users.metric(&node, r#"raftkv_operation_errors_total{cause="permission_denied"}"#);
    assert_eq!(denied, KEYS.len() as f64);
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_plugin_calls_and_cursors_do_not_lead_to_the_keys_of_others() {
    let users = Users::new();
    let alice = users.edit("add alice --write a/ --read r/");
    let node = users.node().start();
    let (root, alice) = (client(&node, &users.root).await, client(&node, &alice).await);
    for key in ["0{t}", "a/{t}", "b/{t}", "r/{t}"] {
        root.put(key, "old").await.unwrap();
    }
    // Only the first key routes an atomic batch, and all of these are in its slot.
    let atomic = || alice.atomic().if_exists("a/{t}").put("a/{t}", "new");
    assert_denied(atomic().get("b/{t}").send().await, "read on the key \"b/{t}\"");
    assert_denied(atomic().if_exists("b/{t}").send().await, "read on the key \"b/{t}\"");
    assert_denied(atomic().put("r/{t}", "new").send().await, "write on the key \"r/{t}\"");
    assert_denied(atomic().delete("r/{t}").send().await, "write");
    assert_denied(atomic().increment("r/{t}", 0).send().await, "write");
    assert_eq!(root.get("a/{t}").await.unwrap().unwrap(), "old");
    atomic().if_exists("r/{t}").get("r/{t}").send().await.unwrap();

    let query = protocol::Query::Get { key: b"b/{t}" }.encode();
    let command = protocol::Command::Delete { key: b"b/{t}", expected: None }.encode();
    assert!(root.query("a/{t}", query.clone()).await.unwrap().ends_with(b"old"));
    assert_denied(alice.query("a/{t}", query).await, "read on all keys");
    assert_denied(alice.apply("a/{t}", command).await, "write on all keys");

    for prefix in ["", "a", "b/"] {
        assert_denied(alice.scan(prefix).collect().await, "read on all keys with prefix");
    }
    for (cursor, pairs) in [("0", 1), ("a/{t}", 0), ("b/", 0)] {
        assert_eq!(alice.scan("a/").after(cursor).collect().await.unwrap().len(), pairs);
    }

    let batch = [Operation::put("a/1", "1"), Operation::delete("b/{t}"), Operation::get("r/{t}")];
    let mut results = alice.batch(batch).await.unwrap();
    assert_denied(results.remove(1), "user alice lacks the role write");
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(root.get("b/{t}").await.unwrap().unwrap(), "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_belongs_to_one_user_on_every_node() {
    let users = Users::new();
    let [alice, bob] = ["add alice --write n", "add bob --write n"].map(|words| users.edit(words));
    let mut cluster = ClusterOptions::new().node(users.node()).create();
    cluster.launch_all();
    (0..3).for_each(|place| cluster.node_mut(place).wait_until_ready());

    let not_after_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64 + 600_000;
    let increment = async |place: usize, token: &str, sequence: u64| {
        let once =
            Some(message!(v1::Once { session: 7, sequence, not_after_ms, acked_below: sequence }));
        let request =
            signed(token, message!(v1::IncrementRequest { key: "n".into(), delta: 1, once }));
        let mut kv = grpc::kv(cluster.node(place).channel().await);
        kv.increment(request).await.unwrap().into_inner().value
    };
    assert_eq!(increment(0, &alice, 1).await, 1);
    // Bob neither gets Alice's answer, nor acknowledges it.
    assert_eq!(increment(1, &bob, 1).await, 2);
    assert_eq!(increment(1, &bob, 9).await, 3);
    assert_eq!(increment(2, &alice, 1).await, 1);

    for (place, token, value) in [(0, &alice, "4"), (1, &bob, "5"), (2, &alice, "4")] {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str()), ("idempotency-key", "same")];
        let mut http = cluster.node(place).http();
        let answer = http.request_with_headers("POST", "/kv/n/increment", &headers, b"").unwrap();
        assert_eq!(answer.json()["value"], value);
    }
    // The library takes its token to the leader, whichever node it was given.
    for place in 0..3 {
        client(cluster.node(place), &alice).await.put("n", "0").await.unwrap();
    }
}
