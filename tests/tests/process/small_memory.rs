//! A node with little memory refuses the load for which it has no room, and works beside larger nodes.

use std::{sync::Barrier, thread};

use raft_kv_client::NewKeyspace;
use raft_kv_proto::{
    message, slot_of,
    v1::{self, operation::Operation as Wire, operation_result::Result as Outcome},
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, grpc, http::Response};

const VALUE_BYTES: usize = 8 << 20;

/// The answers to requests that all begin at once. Each caller's number ends its target.
fn at_once(node: &Node, callers: usize, [method, target]: [&str; 2], body: &[u8]) -> Vec<Response> {
    let begin = &Barrier::new(callers);
    thread::scope(|scope| {
        let calls = Vec::from_iter((0..callers).map(|caller| {
            let mut http = node.http();
            scope.spawn(move || {
                begin.wait();
                http.request(method, &format!("{target}{caller}"), body).unwrap()
            })
        }));
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    })
}

fn put_at_once(node: &Node, callers: usize, value: &[u8]) -> Vec<Response> {
    at_once(node, callers, ["PUT", "/kv/key"], value)
}

fn is_refused_by(answer: &Response, bound: &str) -> bool {
    answer.status == 429 && answer.text().contains(&format!("({bound})"))
}

#[test]
fn real_memory_refuses_what_the_other_bounds_admit_but_never_a_single_request() {
    // The node is above its mark as soon as it holds a few values, and no other bound on bytes is reached.
    let settings = "[server]\nmemory-bytes = \"64MiB\"\nmax-incoming-bytes = \"1GiB\"\n\
        [limits]\nrequest-timeout-ms = 120000\nnode-request-bytes = \"1GiB\"\nanswer-bytes = \"1GiB\"\n\
        [raft]\nproposal-bytes = \"1GiB\"\n";
    let node = NodeOptions::new().shards(1).config(settings).start();
    let value = vec![0xff; VALUE_BYTES];
    let assert_some_refused = |answers: Vec<Response>| {
        assert!(answers.iter().any(|answer| is_refused_by(answer, "node-memory-bytes")));
        for answer in &answers {
            assert!(matches!(answer.status, 200 | 429), "{}", answer.text());
        }
    };

    assert_some_refused(put_at_once(&node, 40, &value));
    for key in ["/kv/a", "/kv/b"] {
        assert_eq!(node.http().request("PUT", key, value.as_slice()).unwrap().status, 200);
    }
    assert!(node.http().get("/kv/a").unwrap().body == value);
    assert_some_refused(at_once(&node, 16, ["GET", "/kv?limit=1"], b""));
    let page = node.http().get("/kv").unwrap();
    assert!(page.status == 200 && page.body.len() > 2 * VALUE_BYTES, "{}", page.status);
}

#[test]
fn the_largest_pages_of_many_scans_fit_into_one_gibibyte() {
    let settings = "[server]\nmemory-bytes = \"1GiB\"\n[limits]\nrequest-timeout-ms = 120000\n";
    let node = NodeOptions::new().shards(1).config(settings).start();
    let puts = put_at_once(&node, 2, &vec![0xff; VALUE_BYTES]);
    assert!(puts.iter().all(|put| put.status == 200));

    let answers = at_once(&node, 32, ["GET", "/kv?limit=1"], b"");
    let is_refused = |answer: &Response| {
        is_refused_by(answer, "answer-bytes") || is_refused_by(answer, "node-memory-bytes")
    };
    let is_whole = |answer: &Response| answer.status == 200 && answer.body.len() > 2 * VALUE_BYTES;
    assert!(answers.iter().all(|answer| is_refused(answer) || is_whole(answer)));
    assert!(is_whole(&node.http().get("/kv").unwrap()));
    let peak = node.peak_resident_bytes() >> 20;
    assert!(peak < 1024, "the node took {peak} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_values_of_many_callers_fit_into_one_gibibyte() {
    let mut cluster = ClusterOptions::new().nodes(3).node(NodeOptions::new().shards(4)).create();
    for (place, memory) in ["1GiB", "1GiB", "8GiB"].into_iter().enumerate() {
        cluster.node_mut(place).add_env("RAFT_KV_SERVER_MEMORY_BYTES", memory);
    }
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.wait_for_connections();
    let value = vec![7; VALUE_BYTES];

    let mut answers = put_at_once(cluster.node(0), 120, &value);
    let is_refused = |answer: &Response| answer.status == 429 && answer.text().contains("-bytes)");
    assert!(answers.iter().any(is_refused), "no bound on memory was reached");
    // The large node admits more than the small ones would.
    answers.extend(put_at_once(cluster.node(2), 16, &value));
    for answer in &answers {
        // On a busy machine a put can also wait until its deadline.
        assert!(matches!(answer.status, 200 | 429 | 503 | 504), "{}", answer.text());
    }

    cluster.client().await.put("last", value.clone()).await.unwrap();
    cluster.assert_replicas_identical().await;
    for place in 0..2 {
        let node = cluster.node(place);
        assert!(node.http().get("/kv/last").unwrap().body == value, "node {place}");
        let peak = node.peak_resident_bytes() >> 20;
        assert!(peak < 1024, "node {place} took {peak} MiB");
    }
}

/// Sends one batch to the keyspace `wide`, without retries. No operation may fail.
async fn run_whole(node: &Node, operations: [Wire; 8]) -> Vec<Outcome> {
    let operations =
        operations.map(|wire| message!(v1::Operation { operation: Some(wire) })).into();
    let mut request = tonic::Request::new(message!(v1::BatchRequest { operations }));
    request.metadata_mut().insert("raftkv-keyspace", "wide".parse().unwrap());
    let answer = grpc::kv(node.channel().await).batch(request).await.unwrap().into_inner();
    let outcomes = answer.results.into_iter().map(|result| match result.result.unwrap() {
        Outcome::Error(error) => panic!("{}", error.message),
        outcome => outcome,
    });
    outcomes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_of_one_gibibyte_serves_the_largest_batches_whole() {
    let settings = "[server]\nmemory-bytes = \"1GiB\"\n[limits]\nrequest-timeout-ms = 120000\n";
    let node = NodeOptions::new().default_plugin().shards(1).config(settings).start();
    let client = node.client().await;
    client.admin().create_keyspace(NewKeyspace::new("wide").slots(8).shards(8)).await.unwrap();
    let keys: [String; 8] = std::array::from_fn(|slot| {
        let mut keys = (0..10_000).map(|number| format!("key{number}"));
        keys.find(|key| slot_of(key.as_bytes(), 8) as usize == slot).unwrap()
    });
    // With their keys or their versions, eight of these nearly fill a request or an answer.
    let value = vec![7_u8; VALUE_BYTES - 16];

    let put =
        |key: String| message!(v1::PutRequest { key: key.into(), value: value.clone().into() });
    assert_eq!(run_whole(&node, keys.clone().map(put).map(Wire::Put)).await.len(), 8);

    let get = |_| Wire::Get(message!(v1::GetRequest { key: keys[0].clone().into() }));
    let found = run_whole(&node, std::array::from_fn(get)).await;
    let is_whole = |outcome: &&Outcome| matches!(outcome, Outcome::Get(got) if got.value == value);
    assert_eq!(found.iter().filter(is_whole).count(), 8);
}
