//! The runs of the workflow shop, as a node lists them.

use raft_kv_tests::{Cluster, http::encoded};
use serde_json::Value;

use super::books::{Books, Status};

fn get(cluster: &Cluster, target: &str) -> Value {
    let answer = cluster.request(0, "GET", target, "");
    assert_eq!(answer.status, 200, "{target}: {}", answer.text());
    answer.json()
}

/// The keys of the orders whose run has this status, sorted.
pub fn orders_with(cluster: &Cluster, keyspace: &str, status: &str) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), String::new());
    loop {
        let page = get(cluster, &format!("/ks/{keyspace}/workflows?status={status}{after}"));
        let runs = page["runs"].as_array().unwrap().iter();
        keys.extend(runs.map(|run| run["key"].as_str().unwrap().to_owned()));
        let Some(cursor) = page["cursor"].as_str() else { break };
        after = format!("&cursor={}", encoded(cursor.as_bytes()));
    }
    keys.sort();
    keys
}

/// Each order must have one finished run, which recorded each of its stages once.
pub fn assert_each_finished_once(cluster: &Cluster, keyspace: &str, books: &Books) {
    assert_eq!(
        orders_with(cluster, keyspace, "done"),
        Vec::from_iter(books.orders.keys().cloned())
    );
    for (key, order) in &books.orders {
        let expected = match order.status {
            Status::Paid => "reserving charging paid shipped",
            Status::Declined => "reserving charging declined",
            _ => "reserving sold_out",
        };
        assert_eq!(order.history.join(" "), expected, "{key}");
    }
}

/// Whether an order's run took the step that the last version adds.
pub fn is_patched(cluster: &Cluster, order: &str) -> bool {
    let run = get(cluster, &format!("/ks/shop/objects/{order}/workflows/checkout"));
    let mut methods =
        run["steps"].as_array().unwrap().iter().filter_map(|step| step["method"].as_str());
    methods.any(|method| method.ends_with("show"))
}
