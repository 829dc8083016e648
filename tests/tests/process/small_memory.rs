//! A node with little memory refuses the load for which it has no room, and works beside larger nodes.

use std::{sync::Barrier, thread};

use raft_kv_tests::{ClusterOptions, Node, NodeOptions, http::Response};

const VALUE_BYTES: usize = 8 << 20;

/// The answers to puts of the largest value that all begin at once.
fn put_at_once(node: &Node, callers: usize, value: &[u8]) -> Vec<Response> {
    let begin = &Barrier::new(callers);
    thread::scope(|scope| {
        let puts = Vec::from_iter((0..callers).map(|caller| {
            let mut http = node.http();
            scope.spawn(move || {
                begin.wait();
                http.request("PUT", &format!("/kv/key{caller}"), value).unwrap()
            })
        }));
        puts.into_iter().map(|put| put.join().unwrap()).collect()
    })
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
